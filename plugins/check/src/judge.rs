//! Checks one rule in this process.

use crate::rules::{Check, rules};
use crate::step::Step;
use crate::subject::expect_large_stores;
use crate::system_calls;
use crate::trial::{KEPT, SKIPPED, calls_file};
use crate::{Again, Subject};
use chronik_conformance::wal;
use chronik_plugin_host::{keep_recent_calls, record_calls};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// The deadline for a rule. It is longer than any rule takes on a slow machine.
const PATIENCE: Duration = Duration::from_secs(300);

/// The rules that sync often, and depend neither on a sync's effect nor on its duration. Their syncs are skipped.
const WITHOUT_SYNCS: &str = "p06 c15 g01 g02 g03 g05 s07 n01 n02 n03 n04 b01 k10 d01 d02 d04 d06 d10 d12";

/// So many steps of a history are shown.
const STEPS_SHOWN: usize = 10;

/// What the rule has done to the store that it examines. The panic hook reads it, on any thread.
static SITUATION: Mutex<String> = Mutex::new(String::new());

/// Sets the text that follows the message if the rule is broken from now on.
pub(crate) fn situation(text: &str) {
    text.clone_into(&mut SITUATION.lock().unwrap_or_else(PoisonError::into_inner));
}

/// The calls of the last steps, one in each line.
pub(crate) fn steps_in_words(steps: &[Step]) -> String {
    let hidden = steps.len().saturating_sub(STEPS_SHOWN);
    let first =
        if hidden == 0 { "engine_start, log_open(log 1)".to_owned() } else { format!("{hidden} earlier steps") };
    let calls = std::iter::once(first).chain(steps[hidden..].iter().map(Step::call));
    calls.map(|call| format!("  {call}")).collect::<Vec<_>>().join("\n")
}

/// The plug-in to check, and how to start this program again.
#[derive(Clone, Debug)]
pub struct Judge {
    pub subject: Subject,
    pub again: Again,
}

/// Why a rule says nothing about an engine. A rule panics with it.
struct Skipped(String);

/// Ends the check of a rule that cannot be applied to this engine.
pub(crate) fn skip(why: String) -> ! {
    std::panic::panic_any(Skipped(why))
}

/// Checks one rule. Returns the line to print to standard output, or `None` if the rule is broken; the panic hook has then
/// printed the reason to standard error, one line for each panic.
pub fn one(subject: &Subject, again: &Again, name: &str) -> Option<String> {
    let Some(rule) = rules().into_iter().chain([crate::upgrade::RULE]).find(|rule| rule.name == name) else {
        eprintln!("there is no rule {name}");
        return None;
    };
    if let Err(why) = record_calls(&calls_file(&std::env::temp_dir(), std::process::id())) {
        eprintln!("the plug-in's calls cannot be recorded: {why}");
        return None;
    }
    std::panic::set_hook(Box::new(|why| {
        if !why.payload().is::<Skipped>() {
            keep_recent_calls();
            let situation = std::mem::take(&mut *SITUATION.lock().unwrap_or_else(PoisonError::into_inner));
            eprintln!("{}\n{situation}", why.payload_as_str().unwrap_or("it panics"));
        }
    }));
    if WITHOUT_SYNCS.split(' ').any(|number| number == rule.number()) {
        system_calls::skip_syncs();
    }
    if name.starts_with('n') {
        expect_large_stores();
    }
    match rule.check {
        Check::Suite => {
            let subject = subject.clone();
            let kept = catch_unwind(AssertUnwindSafe(|| wal::check(name, move || Box::new(subject.store())))).is_ok();
            kept.then(|| KEPT.to_owned())
        }
        Check::Own(check) => {
            let judge = Judge { subject: subject.clone(), again: again.clone() };
            let (verdict, wait) = channel();
            let checking = thread::Builder::new().name(name.to_owned()).spawn(move || {
                let line = match catch_unwind(AssertUnwindSafe(|| check(&judge))) {
                    Ok(()) => Some(KEPT.to_owned()),
                    Err(why) => why.downcast::<Skipped>().ok().map(|why| format!("{SKIPPED}{}\n", why.0)),
                };
                let _nobody_waits_any_more = verdict.send(line);
            });
            checking.inspect_err(|why| eprintln!("no thread for the rule: {why}")).ok()?;
            let answer = wait.recv_timeout(PATIENCE);
            if answer == Err(RecvTimeoutError::Timeout) {
                let situation = SITUATION.lock().unwrap_or_else(PoisonError::into_inner);
                eprintln!("the rule has not ended within {PATIENCE:?}\n{situation}");
            }
            answer.ok().flatten()
        }
    }
}
