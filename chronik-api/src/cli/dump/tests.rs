//! Tests with files of the segment engine: complete, truncated and damaged.

use super::*;
use chronik_core::batch::{Builder, EndMarker, RecordOut};
use chronik_core::ids::{LeaderEpoch, ProducerId};
use chronik_core::pending::Pending;
use chronik_core::time::Timestamp;
use chronik_core::wal::{OpenMode, OpenOptions, Run, WalEngine};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};

const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 2 };

/// A data directory with one log of `batches` batches of two records each, synced.
async fn data_with(batches: i64) -> tempfile::TempDir {
    data_in_format(batches, 1).await
}

async fn data_in_format(batches: i64, format: i16) -> tempfile::TempDir {
    let data = tempfile::tempdir().expect("a temporary directory");
    let options = SegmentOptions { format, table_from_bytes: 1, ..SegmentOptions::default() };
    let engine = SegmentEngine::start(data.path().to_owned(), options).expect("it starts");
    let options = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
    let log = engine.open(LOG, options).await.expect("it opens");
    for index in 0..batches {
        let mut builder = Builder::new(Timestamp(1_000 + index));
        for value in ["first", "second"] {
            let headers: &[(&[u8], Option<&[u8]>)] = &[(b"n", Some(b"\xff"))];
            builder.push(&RecordOut { timestamp: None, key: None, value: Some(value.as_bytes()), headers });
        }
        let mut batch = builder.build();
        batch.header.base_offset = Offset(index * 2);
        let run = Run {
            base: Offset(index * 2),
            next_offset: Offset(index * 2 + 2),
            epoch: LeaderEpoch(4),
            max_timestamp: batch.header.max_timestamp,
            bytes: batch.to_payload(),
        };
        let appended = Pending::start(|done| log.append(run, done).expect("there is room"));
        log.write_queued();
        appended.await.expect("written");
        Pending::start(|done| log.sync(Offset(index * 2 + 2), done)).await.expect("durable");
        // Waits for the change of the format, too.
        Pending::start(|done| log.meta_put(Vec::new(), done)).await.expect("stored");
    }
    engine.close().await.expect("it closes");
    data
}

/// The output of a dump of the log, and how each segment ended.
fn dumped(data: &tempfile::TempDir, records: bool, json: bool) -> (String, Vec<End>) {
    let (log, dir) = logs_in(data.path()).expect("readable").remove(0);
    assert_eq!(log, LOG);
    let mut show = Show { out: Vec::new(), records, json };
    let mut ends = Vec::new();
    for segment in Segment::of_log(&dir).expect("readable") {
        let mut frames = segment.frames(log).expect("readable");
        while let Some(frame) = frames.next().expect("readable") {
            show.frame(&frame).expect("memory takes it");
        }
        ends.push(frames.end().expect("readable"));
    }
    (String::from_utf8(show.out).expect("text"), ends)
}

fn segment_file(data: &tempfile::TempDir) -> PathBuf {
    let (_, dir) = logs_in(data.path()).expect("readable").remove(0);
    Segment::of_log(&dir).expect("readable").remove(0).path
}

fn first_frame_bytes(path: &Path) -> usize {
    let mut frames = Segment::at(path).expect("a segment").frames(LOG).expect("readable");
    frames.next().expect("readable").expect("one").header.span(0).end() as usize
}

#[tokio::test]
async fn batches_and_records_are_shown_with_their_offsets() {
    let data = data_with(3).await;
    let (text, ends) = dumped(&data, true, false);
    assert!(text.contains("  4–5  records 2  epoch 4  none  bytes "), "{text}");
    assert!(text.contains("      5  time 1002  key null  value \"second\"  n=0xff"), "{text}");
    assert!(matches!(ends[..], [End::Clean | End::Reserved { .. }]), "{ends:?}");
    let (lines, _) = dumped(&data, true, true);
    let last: serde_json::Value = serde_json::from_str(lines.lines().last().expect("three")).expect("JSON");
    assert_eq!((&last["base_offset"], &last["records"][1]["value"]), (&json!(4), &json!("second")));
}

#[tokio::test]
async fn a_truncated_end_is_distinguished_from_damage() {
    let data = data_with(3).await;
    let path = segment_file(&data);
    let whole = std::fs::read(&path).expect("readable");
    let frame_bytes = first_frame_bytes(&path);
    std::fs::write(&path, &whole[..frame_bytes * 3 - 10]).expect("written");
    let (text, ends) = dumped(&data, false, false);
    assert_eq!(text.lines().count(), 2);
    assert!(matches!(ends[..], [End::Unfinished { .. }]), "{ends:?}");

    let mut damaged = whole.clone();
    damaged[frame_bytes + 20] ^= 1;
    std::fs::write(&path, &damaged).expect("written");
    let (text, ends) = dumped(&data, false, false);
    assert_eq!(text.lines().count(), 1);
    let (position, witness) = (frame_bytes as u64, frame_bytes as u64 * 2);
    assert_eq!(ends, [End::Damaged { position, witness }]);

    let mut damaged = whole;
    damaged[frame_bytes * 2 - 1] ^= 1;
    std::fs::write(&path, &damaged).expect("written");
    let (text, _) = dumped(&data, false, false);
    assert!(text.contains("DAMAGED at byte"), "{text}");
}

#[tokio::test]
async fn both_formats_show_the_same_records_and_a_damaged_slot_is_found() {
    let (first, second) = (data_with(70).await, data_in_format(70, 2).await);
    let (text, ends) = dumped(&second, true, false);
    assert_eq!((text, ends), dumped(&first, true, false));
    let path = segment_file(&second);
    let mut bytes = std::fs::read(&path).expect("readable");
    let table = bytes.windows(4).rposition(|magic| magic == b"cRn2").expect("the last slot") - 4 * 64;
    bytes[table + 64 + 20] ^= 1;
    std::fs::write(&path, &bytes).expect("written");
    let (text, ends) = dumped(&second, false, false);
    assert_eq!(text.lines().count(), 66);
    assert_eq!(ends, [End::Damaged { position: table as u64 + 64, witness: table as u64 + 128 }]);
}

#[test]
fn the_log_id_is_parsed_from_the_directory_name() {
    assert_eq!(log_named(&LOG.to_string()), Some(LOG));
    assert_eq!(log_named("orders-0"), None);
    assert_eq!(Segment::at(Path::new("/tmp/17.log")), None);
}

#[tokio::test]
async fn the_freed_space_of_deleted_records_is_no_damage() {
    let data = data_with(3).await;
    let path = segment_file(&data);
    let mut bytes = std::fs::read(&path).expect("readable");
    let frame_bytes = first_frame_bytes(&path);
    bytes[..frame_bytes + 10].fill(0);
    std::fs::write(&path, &bytes).expect("written");
    let (text, ends) = dumped(&data, false, false);
    assert!(text.starts_with("  4–5") && text.lines().count() == 1, "{text}");
    assert!(matches!(ends[..], [End::Clean | End::Reserved { .. }]), "{ends:?}");
}

#[test]
fn a_marker_is_printed_with_its_outcome() {
    for (commits, json, expected) in [(false, false, "abort marker"), (true, true, r#""marker":"commit""#)] {
        let batch = EndMarker { commits, coordinator_epoch: 0 }.to_batch(ProducerId(7), 0, Timestamp(1));
        let mut show = show::Show { out: Vec::<u8>::new(), records: false, json };
        show.batch(0, LeaderEpoch(0), &batch).expect("printed");
        let out = String::from_utf8_lossy(&show.out);
        assert!(out.contains(expected), "{out}");
    }
}

#[test]
fn removed_records_are_printed_and_discarded_by_log() {
    use chronik_core::partition::removed::{DIRECTORY, RemovedRange, encode};
    use chronik_node::assemble::state_files::StateFileDirectory;
    use chronik_replicas::engines::removed_files::RemovedFiles;

    let data = tempfile::tempdir().expect("a temporary directory");
    let files = StateFileDirectory(data.path().to_owned());
    let path = data.path().join(DIRECTORY);
    assert_eq!(files.list().expect("listed"), []);
    let mut builder = Builder::new(Timestamp(1));
    builder.push(&RecordOut { value: Some(b"paid"), ..RecordOut::default() });
    let mut content = encode(&builder.build().to_payload().to_bytes());
    let kept = RemovedRange {
        log: LOG,
        epoch: LeaderEpoch(4),
        from: Offset(0),
        upto: Offset(1),
        is_kept: true,
        has_markers: false,
    };
    let lost = RemovedRange { log: LogId { partition: 3, ..LOG }, is_kept: false, ..kept };
    files.write(&lost.file_name(), &[]).expect("written");
    let args = DumpArgs { path: path.clone(), records: true, from: 0, max_batches: None, log: None, json: false };
    for is_intact in [true, false] {
        files.write(&kept.file_name(), &content).expect("written");
        let Ok(Some(found)) = removed::files_at(&path, None) else { panic!("the directory has files") };
        let mut out = Vec::new();
        assert_eq!(removed::dump(&args, &found, &mut out).is_ok(), is_intact);
        let out = String::from_utf8_lossy(&out);
        assert!(out.contains("value \"paid\"") && out.contains("3, removed offsets 0 to 0, NOT KEPT"), "{out}");
        content[8] ^= 1;
    }
    std::fs::write(path.join(kept.file_name() + ".new"), b"unfinished").expect("written");
    let discard = |path, dry_run| {
        removed::discard(&removed::DiscardArgs { path, dry_run, log: Some(LOG.to_string()), json: false })
    };
    assert!(discard(data.path().to_owned(), false).is_err());
    assert!(discard(path.clone(), true).is_ok() && path.join(kept.file_name()).exists());
    assert!(discard(path, false).is_ok());
    assert_eq!(files.list().expect("listed"), [(lost.file_name(), 0)]);
}
