//! Quarantined logs: they stay on disk, but the engine does not use them.

use bytes::Bytes;
use chronik_base::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_base::payload::Payload;
use chronik_base::pending::Pending;
use chronik_base::time::Timestamp;
use chronik_base::wal::quarantine::{Cursor, Name};
use chronik_base::wal::{EngineError, OpenMode, OpenOptions, Run, Wal, WalEngine};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use futures::executor::block_on;
use std::path::Path;
use std::sync::Arc;

const LOG: LogId = LogId { topic: TopicId([9; 16]), partition: 3 };
const NEW: OpenOptions = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };

fn fill(log: &Arc<dyn Wal>, text: &'static str) {
    let run = Run {
        base: Offset(0),
        next_offset: Offset(1),
        epoch: LeaderEpoch(0),
        max_timestamp: Timestamp(1),
        bytes: Payload::from(Bytes::from_static(text.as_bytes())),
    };
    let appended = Pending::start(|done| log.append(run, done).expect("ordered"));
    log.write_queued();
    block_on(appended).expect("written");
    block_on(Pending::start(|done| log.sync(Offset(1), done))).expect("durable");
}

fn directories(home: &Path) -> Vec<String> {
    let mut names: Vec<_> = std::fs::read_dir(home)
        .expect("the directory exists")
        .map(|entry| entry.expect("an entry"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| entry.file_name().into_string().expect("a name"))
        // Directories that are being deleted have a number.
        .filter(|name| !name.ends_with(".deleted"))
        .collect();
    names.sort();
    names
}

fn holds(home: &Path, directory: &str, text: &str) -> bool {
    let segment = home.join(directory).join("00000000000000000000.log");
    let bytes = std::fs::read(segment).expect("a segment");
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

#[test]
fn a_log_that_was_set_aside_can_be_created_again_and_its_latest_copy_is_kept() {
    let home = tempfile::tempdir().expect("a directory");
    let start = || SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    let (name, aside) = (LOG.to_string(), format!("{LOG}.damaged"));
    let engine = start();
    assert!(matches!(block_on(engine.set_aside(LOG)), Err(EngineError::NotFound(LOG))));
    for text in ["the first log", "the second log"] {
        let log = block_on(engine.open(LOG, NEW)).expect("it is new");
        fill(&log, text);
        block_on(engine.set_aside(LOG)).expect("set aside");
        assert_eq!(block_on(engine.list()).expect("a list"), []);
        assert_eq!(directories(home.path()), [&*aside]);
        assert!(holds(home.path(), &aside, text));
    }
    let log = block_on(engine.open(LOG, NEW)).expect("it is new again");
    assert_eq!(log.state().end, Offset(0));
    fill(&log, "the third log");
    block_on(engine.close()).expect("closed");
    drop((log, engine));

    let engine = start();
    assert_eq!(block_on(engine.list()).expect("a list"), [LOG], "a log that was set aside must not be listed");
    assert_eq!(directories(home.path()), [&*name, &*aside]);
    assert!(holds(home.path(), &name, "the third log") && holds(home.path(), &aside, "the second log"));
    block_on(engine.delete(LOG)).expect("deleted");
    assert_eq!(directories(home.path()), Vec::<String>::new(), "the copy that was set aside must be deleted too");
}

#[test]
fn deleting_a_log_removes_its_copy_that_was_set_aside() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    let log = block_on(engine.open(LOG, NEW)).expect("it is new");
    fill(&log, "a log");
    block_on(engine.set_aside(LOG)).expect("set aside");
    assert!(matches!(block_on(engine.delete(LOG)), Err(EngineError::NotFound(LOG))));
    assert_eq!(directories(home.path()), Vec::<String>::new());
}

/// Three runs, of which the one with this text gets a wrong bit, and a damaged control file.
fn damaged_log(engine: &SegmentEngine, home: &Path, text: &[u8]) {
    let log = block_on(engine.open(LOG, NEW)).expect("it is new");
    for (base, bytes) in (0..).zip(["first", "second", "third"]) {
        let (epoch, max_timestamp, bytes) = (LeaderEpoch(4), Timestamp(1), Bytes::from(bytes).into());
        let run = Run { base: Offset(base), next_offset: Offset(base + 1), epoch, max_timestamp, bytes };
        log.append(run, chronik_base::pending::Done::ignored()).expect("ordered");
    }
    block_on(Pending::start(|done| log.close(done))).expect("closed");
    let segment = home.join(format!("{LOG}/00000000000000000000.log"));
    let mut bytes = std::fs::read(&segment).expect("a segment");
    let at = bytes.windows(text.len()).position(|window| window == text).expect("it has the text");
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).expect("written");
    std::fs::write(segment.with_file_name("control"), "damaged").expect("written");
}

#[test]
fn quarantined_logs_are_never_replaced_and_show_their_intact_runs() {
    let home = tempfile::tempdir().expect("a directory");
    let start = || SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    let names = [0, 1].map(|number| Name { log: LOG, number });
    let engine = start();
    for (name, text) in names.into_iter().zip([&b"second"[..], b"third"]) {
        damaged_log(&engine, home.path(), text);
        assert_eq!(block_on(engine.quarantine().expect("it has them").add(LOG)).expect("set aside"), name);
    }
    assert!(matches!(block_on(engine.delete_moved(LOG)), Err(EngineError::NotFound(LOG))));
    block_on(engine.close()).expect("closed");
    drop(engine);

    let engine = start();
    let store = engine.quarantine().expect("it has them");
    assert_eq!(block_on(store.names()).expect("listed"), names);
    let summaries = names.map(|name| block_on(store.summary(name)).expect("readable"));
    let ends = summaries.map(|it| (it.offsets.end, it.last_epoch, it.has_unknown_end));
    assert_eq!(ends, [(Offset(3), Some(LeaderEpoch(4)), false), (Offset(2), Some(LeaderEpoch(4)), true)]);
    let mut cursor = Cursor::default();
    for (from, damaged_to, runs) in [(0, None, "first"), (1, Some(Offset(2)), "third"), (3, None, "")] {
        let portion = block_on(store.read(names[0], Offset(from), cursor)).expect("readable");
        assert_eq!((portion.damaged_to, &portion.runs[..]), (damaged_to, runs.as_bytes()));
        cursor = portion.next;
    }
    block_on(store.discard(names[0])).expect("deleted");
    assert_eq!(block_on(store.names()).expect("listed"), [names[1]]);
}

#[test]
fn a_start_deletes_only_the_folders_that_the_engine_has_renamed() {
    let home = tempfile::tempdir().expect("a directory");
    let folders = ["photos.deleted".to_owned(), format!("{LOG}.deleted"), format!("{LOG}.7.deleted")];
    let folders = folders.map(|name| home.path().join(name));
    folders.iter().for_each(|folder| std::fs::create_dir(folder).expect("created"));
    let engine = SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    let began = std::time::Instant::now();
    while folders[2].exists() {
        assert!(began.elapsed().as_secs() < 60, "an unfinished deletion is repeated");
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    block_on(engine.close()).expect("closed");
    assert!(folders[0].exists() && folders[1].exists());
}
