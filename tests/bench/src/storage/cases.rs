//! The cases, and those of them that the first table shows.

use super::work::Work;
use super::{KEPT, RATE, RECOVERY, THROUGHPUT, WRITTEN};
use crate::comparison::decision::Column;
use crate::runner::{CaseGroup, Figure};
use crate::transports::bytes as size;

/// Sizes of batches: one small record, some, many, and the maximum of a busy producer.
const APPEND_BYTES: [usize; 4] = [200, 4 << 10, 64 << 10, 1 << 20];
/// Sizes of reads: those of a consumer, and of a large fetch.
const READ_BYTES: [usize; 2] = [64 << 10, 1 << 20];
/// Size of the batches of many callers.
const SHARED_BYTES: usize = 4 << 10;
/// Further sizes with many callers and syncs. With its header, a batch of 64 KiB is too large for the journal of `segment`.
const FULL_BYTES: [usize; 5] = [16 << 10, 60 << 10, 64 << 10, 256 << 10, 1 << 20];
/// Size of the batches for space and recovery: the default of the Java producer.
pub const BATCH_BYTES: usize = 16 << 10;

pub struct Case {
    pub group: CaseGroup,
    pub work: Work,
    /// The columns of the first table that it fills.
    pub columns: Vec<Column>,
}

/// A quick run has only the cases of the first table.
pub fn all(is_quick: bool, logs: usize, callers: usize) -> Vec<Case> {
    let mut cases = Vec::new();
    let mut add = |name: String, about: String, work: Work, columns: &[(&str, Figure)], is_in_table: bool| {
        let column = |(title, figure): &(&str, Figure)| Column {
            title: if title.is_empty() { name.clone() } else { (*title).to_owned() },
            case: name.clone(),
            figure: figure.name.to_owned(),
        };
        let columns = columns.iter().filter(|_| is_in_table).map(column).collect();
        if is_in_table || !is_quick {
            cases.push(Case { group: CaseGroup::of(name, about), work, columns });
        }
    };
    for bytes in APPEND_BYTES {
        let about = format!("Batches of {}, one after the other, each waited for until it is written.", size(bytes));
        add(format!("append {}", size(bytes)), about, Work::Append { bytes }, &[("", THROUGHPUT)], bytes == 64 << 10);
    }
    for bytes in APPEND_BYTES {
        let about = format!("A batch of {} and a sync, one after the other, each waited for.", size(bytes));
        let name = format!("append and sync {}", size(bytes));
        add(name, about, Work::AppendAndSync { bytes }, &[("", RATE)], bytes == 4 << 10);
    }
    let mut shared = vec![(logs, true), (1, true), (logs, false)];
    shared.dedup();
    for (at, (logs, syncs)) in shared.into_iter().enumerate() {
        let (verb, until) = if syncs { ("append and sync", "synced") } else { ("append", "written") };
        let whither = if logs == 1 { "one log".to_owned() } else { format!("{logs} logs") };
        let about = format!(
            "{callers} threads append batches of {} to {whither}. Each waits until its batch is {until}.",
            size(SHARED_BYTES)
        );
        let work = Work::Callers { callers, logs, bytes: SHARED_BYTES, syncs };
        add(format!("{verb}, {callers} callers, {whither}"), about, work, &[("", RATE)], at == 0);
    }
    for bytes in FULL_BYTES {
        let name = format!("append and sync {}, {callers} callers", size(bytes));
        let about = format!(
            "{callers} threads append batches of {} to {logs} log(s). Each waits until its batch is synced.",
            size(bytes)
        );
        add(name, about, Work::Callers { callers, logs, bytes, syncs: true }, &[], false);
    }
    for bytes in READ_BYTES {
        let about = format!(
            "A log of 64 MiB, which has just been written, in reads of {} at most, again and again.",
            size(bytes)
        );
        add(format!("read {}", size(bytes)), about, Work::Read { bytes }, &[("", THROUGHPUT)], bytes == 1 << 20);
    }
    let (recovered_bytes, stored_bytes) = if is_quick { (32 << 20, 8 << 20) } else { (256 << 20, 32 << 20) };
    let about = format!(
        "{} are appended to {logs} logs in batches of {}, and the first half is synced. The process is killed. A new one starts the \
         engine, opens all logs and reads the last batch of each. The files are in the page cache.",
        size(recovered_bytes),
        size(BATCH_BYTES)
    );
    let work = Work::Fill { logs, batches: recovered_bytes / BATCH_BYTES };
    add("recovery after a kill".into(), about, work, &[("", RECOVERY)], true);
    let about = format!(
        "{} of random bytes are appended to one log in batches of {}, each is synced, and the engine is closed. All that the disk \
         writes meanwhile counts, also for the file system's journal and for other processes. The blocks of all files count as kept.",
        size(stored_bytes),
        size(BATCH_BYTES)
    );
    let work = Work::Store { batches: stored_bytes / BATCH_BYTES };
    add("space".into(), about, work, &[("bytes written", WRITTEN), ("bytes kept", KEPT)], true);
    cases
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_run_has_the_same_first_table() {
        let titles = |is_quick| -> Vec<String> {
            all(is_quick, 100, 16).into_iter().flat_map(|case| case.columns).map(|column| column.title).collect()
        };
        assert_eq!(titles(true), titles(false));
        assert_eq!(titles(true)[2], "append and sync, 16 callers, 100 logs");
        assert_eq!([all(true, 100, 16).len(), all(false, 100, 16).len(), all(false, 1, 16).len()], [6, 20, 19]);
    }
}
