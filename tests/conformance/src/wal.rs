//! The rules for storage engines, from the contract in [`chronik_base::wal`].
//!
//! ```ignore
//! crate::wal_suite!(MyStore::new());
//! ```
//!
//! creates a test for each rule. A [`Store`] is the location where an engine keeps its logs. Rules start engines on it,
//! and if the store supports it, check its state after a killed process or a power failure. Rules about durability
//! apply according to the engine's [`chronik_base::wal::Capabilities`].

mod append;
mod change;
mod directory;
mod driver;
pub mod expect;
mod lifecycle;
mod model;
mod read;
mod replace;
mod survive;
mod together;

pub use directory::copy_tree_in_use;
pub use directory::{Directory, StartIn, copy_tree};
pub use driver::{Log, everything, id, run_of};
pub use model::{Model, Rng};

use chronik_base::wal::WalEngine;
use futures::future::BoxFuture;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

/// The location where an engine keeps its logs.
pub trait Store: Send + Sync {
    /// Starts an engine on the store. Earlier engines on it are closed.
    fn start(&self) -> Arc<dyn WalEngine>;

    /// A store in the state that it would have if its process were killed now. `None` if this is not supported.
    fn after_kill(&self) -> Option<Box<dyn Store>> {
        None
    }

    /// A store in the state that it would have after a power failure now. `None` if this is not supported.
    fn after_power_cut(&self) -> Option<Box<dyn Store>> {
        None
    }
}

/// A sentence of the contract and its test.
#[derive(Clone, Copy)]
pub struct Rule {
    pub name: &'static str,
    pub says: &'static str,
    pub check: for<'a> fn(&'a dyn Store) -> BoxFuture<'a, ()>,
}

/// Declares rules: a name with a number, the sentence, and the test.
macro_rules! declare_rules {
    ($($name:ident: $says:literal, |$store:ident| $check:block)*) => {
        pub(super) const RULES: &[super::Rule] = &[$(super::Rule {
            name: stringify!($name),
            says: $says,
            check: |$store| Box::pin(async move { $check }),
        }),*];
    };
}
use declare_rules;

/// Returns all rules in the order of their numbers.
pub fn rules() -> impl Iterator<Item = &'static Rule> {
    [lifecycle::RULES, append::RULES, read::RULES, change::RULES, replace::RULES, survive::RULES, together::RULES]
        .into_iter()
        .flatten()
}

/// The deadline for a rule. It is longer than any rule takes on a slow machine, so a call did not complete.
const TIME_LIMIT: Duration = Duration::from_secs(120);

/// Checks a rule. Panics with its sentence if the engine breaks it.
pub fn check(name: &str, store: impl FnOnce() -> Box<dyn Store> + Send + 'static) {
    let rule = rules().find(|rule| rule.name == name).unwrap_or_else(|| panic!("there is no rule {name}"));
    let (verdict, wait) = mpsc::channel();
    let judge = thread::Builder::new().name(name.into()).spawn(move || {
        let store = store();
        futures::executor::block_on((rule.check)(&*store));
        let _nobody_waits_any_more = verdict.send(());
    });
    let judge = judge.unwrap_or_else(|error| panic!("no thread for the test: {error}"));
    match wait.recv_timeout(TIME_LIMIT) {
        Ok(()) => {}
        Err(mpsc::RecvTimeoutError::Disconnected) => {
            let _already_printed = judge.join();
            panic!("broken: {}", rule.says);
        }
        Err(mpsc::RecvTimeoutError::Timeout) => panic!("a call did not complete: {}", rule.says),
    }
}

/// Creates a test for each rule of the storage contract. The expression creates the store for a test.
#[macro_export]
macro_rules! wal_suite {
    ($store:expr) => {
        $crate::wal_suite!(@ $store,
            e01_missing_log e02_create_twice e03_create_if_missing e04_open_is_shared e05_list_is_ordered
            e06_delete_is_for_good e07_delete_of_missing e08_closed_engine e09_usage e10_capabilities
            e11_close_waits_for_appends e12_set_aside
            a01_new_log_is_empty a02_readable_before_written a03_completes_when_written a04_out_of_order
            a05_gaps a06_fenced a07_empty_range a08_too_large a09_refusal_changes_nothing a10_bytes_come_back
            a11_write_carries_all a12_every_done_once a13_state_follows
            r01_at_the_end r02_out_of_range r03_middle_of_a_run r04_max_bytes r05_upto r06_from_every_offset
            r07_timestamps r08_old_and_new r09_timestamps_from
            c01_truncate_suffix c02_truncate_suffix_places c03_epoch_after_truncation c04_truncate_to_start
            c05_truncate_prefix c06_truncate_prefix_places c07_epoch_before_start c08_reset c09_call_order
            c10_values c11_values_all_or_none c12_segments c13_retention c14_sync_cut_off c15_any_history
            g01_replace g02_replace_refused g03_replace_changed g04_replace_beside_readers g05_replace_survives
            s01_reopen s02_reopen_changed s03_reopen_engine s04_killed s05_power_cut s06_durable_end_stays
            s07_any_history_reopened
            t01_concurrent_appends t02_readers_beside_writers t03_syncs_shared t04_closed_log t05_sync_writes
        );
    };
    (@ $store:expr, $($rule:ident)*) => {
        $(#[test]
        fn $rule() {
            $crate::wal::check(stringify!($rule), || Box::new($store));
        })*

        #[test]
        fn all_rules_are_included() {
            let run = [$(stringify!($rule)),*];
            let all: Vec<_> = $crate::wal::rules().map(|rule| rule.name).collect();
            assert_eq!(run.as_slice(), all.as_slice());
        }
    };
}
