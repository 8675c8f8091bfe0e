//! The only intact in-sync copy returns after an election has stopped waiting for it. It must save the records that it
//! removes.

use super::case::Crash;
use super::files::{Directory, JOURNALS};
use super::operator::{REMEDIES_WORK, STATUS_IS_TRUE};
use super::workload::{LogKind, NOTHING_LOST};
use super::{MAJORITY_WITHIN, Run};
use crate::check::{Violation, violation};
use crate::keyed::keyed_records;
use bytes::Bytes;
use chronik_config::Config;
use chronik_core::ids::NodeId;
use chronik_core::partition::removed::{self, RemovedRange};
use chronik_core::problems::Kind;
use chronik_core::repair::in_words;
use chronik_storage_segment::disk::Disk;

pub const DISCARDED: &str = "remedy: removed records read and discarded";

impl Run {
    pub(super) async fn return_late(&self, crash: Crash) -> Result<(), Violation> {
        let [first, second, behind] = self.replicas;
        let intact = if self.faulty() == first { second } else { first };
        self.stop(behind).await?;
        self.write_last_batches(&[first, second]).await?;
        self.crash(first, crash);
        self.crash(second, crash);
        self.inject();
        // The logs may lose committed records now, and with them the sequence numbers of the producers.
        self.simulation.rules.borrow_mut().ignore_logs();
        self.restart_producers();
        self.simulation.start(self.faulty());
        self.simulation.start(behind);
        let returning = async {
            self.sleep(MAJORITY_WITHIN + Config::default().cluster.log_comparison_timeout_ms.duration()).await;
            self.simulation.start(intact);
        };
        futures::future::join(returning, self.write_to(LogKind::Plain, true)).await.1?;
        let is_in_sync = |log| self.state(log).is_some_and(|state| state.isr.len() == 3);
        self.until(REMEDIES_WORK, || self.all_logs().into_iter().all(is_in_sync)).await?;
        self.replicas.into_iter().try_for_each(|node| self.take_removed_records(node))
    }

    /// Reads and discards the files, as the status says. The logs must still have all other records.
    fn take_removed_records(&self, node: NodeId) -> Result<(), Violation> {
        let (disks, problems) = (self.disks(node), self.problems(node));
        let files = disks.of_records().flat_map(|disk| disk.files().into_iter().map(move |path| (disk.clone(), path)));
        for (disk, path) in files {
            let Some(range) = path.file_name().and_then(|name| RemovedRange::of_file(name.to_str()?)) else { continue };
            let offsets = in_words(&[range.offsets()]);
            let file = self.case.file;
            let has_records = file.directory == Directory::Replica && file.suffix == ".log";
            if !has_records && !JOURNALS.contains(&file.suffix) {
                return violation(
                    NOTHING_LOST,
                    format!("n{node} removes {offsets}, and the faulty file has no records"),
                );
            }
            let mut reports = problems.iter().filter(|problem| problem.kind == Kind::RecordsRemoved);
            if !reports.any(|it| it.what.contains(&offsets) && it.todo.contains(&range.log.to_string())) {
                return violation(STATUS_IS_TRUE, format!("it does not name {path:?}. {}", self.status_text()));
            }
            let content = disk.file(&path).filter(|content| removed::check(content).is_ok());
            let batches = content.map(|content| Bytes::from(content).split_off(removed::HEADER_BYTES));
            let Some(records) = batches.and_then(|batches| keyed_records(&batches.into())) else {
                return violation(NOTHING_LOST, format!("{path:?} of n{node} cannot be read"));
            };
            self.expect_no_more(range, &records);
            disk.remove_file(&path).expect("it was listed");
            self.simulation.rules.borrow_mut().count(DISCARDED);
        }
        Ok(())
    }
}
