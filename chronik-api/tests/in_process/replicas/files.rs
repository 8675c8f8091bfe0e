//! A follower that lacks sealed segments receives them as files.

use super::*;
use chronik_core::ids::ProducerId;
use chronik_core::replication::FilePart;
use chronik_core::time::Timestamp;

/// Two segments of about 1 MiB are sealed, and the third has the rest.
const BATCHES: i32 = 25;
const ALONE: Facts<'static> = Facts { epoch: 0, leader: 1, in_sync: &[1], in_sync_min: 1 };

/// Node 2 has the first `shared` batches of its leader, and no session with it.
async fn behind(home: &std::path::Path, shared: i32) -> Cluster {
    let mut cluster = Cluster::new(2);
    for node in [1, 2] {
        let options = SegmentOptions {
            transfer_from_bytes: 1,
            transfer_runs_below_bytes: u64::MAX,
            format: 2,
            ..SegmentOptions::default()
        };
        let engine = SegmentEngine::start(home.join(node.to_string()), options).expect("starts");
        cluster.start(node, Arc::new(engine));
    }
    cluster.connect_all();
    cluster.tell(&[1, 2], ALONE).await;
    let (leader, value) = (cluster.replica(1), vec![7; 100_000]);
    for sequence in 0..BATCHES {
        if sequence == shared {
            cluster.reaches(2, shared.into()).await;
            cluster.network.cut(NodeId(1), NodeId(2));
        }
        // Each segment has its own producer.
        let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId((sequence / 10).into()), 0, sequence % 10);
        builder.push(&RecordOut { value: Some(&value), ..RecordOut::default() });
        let appended = leader.append(CheckedBatch::trusted(builder.build()), Acks::All, cluster.clock.now());
        leader.write();
        appended.expect("it leads").1.expect("requested").await.expect("answered").expect("stored");
    }
    cluster
}

/// Connects the nodes, and returns the bases of the segments that were sent as files. `change` may change each part.
async fn catch_up(cluster: &Cluster, change: fn(&mut FilePart)) -> Vec<i64> {
    let bases = Arc::new(Mutex::new(Vec::new()));
    let seen = bases.clone();
    *cluster.network.tap.lock().expect("no panic") = Some(Box::new(move |message| {
        if let Message::FilePart(part) = message {
            seen.lock().expect("no panic").extend((part.position == 0).then_some(part.file.base.0));
            change(part);
        }
    }));
    cluster.connect_all();
    cluster.reaches(2, BATCHES.into()).await;
    assert!(cluster.bytes(2).await == cluster.bytes(1).await);
    bases.lock().expect("no panic").clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn sealed_segments_are_sent_as_files_with_the_state_of_their_producers() {
    for (shared, files) in [(0, [0, 10].as_slice()), (3, &[10])] {
        let home = tempfile::tempdir().expect("a directory");
        let mut cluster = behind(home.path(), shared).await;
        assert_eq!(catch_up(&cluster, |_| ()).await, files, "after {shared} batches");
        let file = |node| std::fs::read(home.path().join(format!("{node}/{LOG}/{:020}.log", 10))).expect("it exists");
        assert!(file(1) == file(2));

        cluster.tell(&[1, 2], Facts { epoch: 1, leader: 2, in_sync: &[2], ..ALONE }).await;
        let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId(1), 0, 9);
        builder.push(&RecordOut::default());
        let again = cluster.replica(2).append(CheckedBatch::trusted(builder.build()), Acks::None, cluster.clock.now());
        let (info, _) = again.expect("it leads");
        assert_eq!((info.found, info.base_offset), (chronik_core::driver::Found::Duplicate, Offset(19)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_is_deleted_and_its_batches_are_sent() {
    let home = tempfile::tempdir().expect("a directory");
    let cluster = behind(home.path(), 0).await;
    let damage = |part: &mut FilePart| {
        if (part.file.base, part.position) == (Offset::ZERO, 0) {
            let mut bytes = part.bytes.to_vec();
            bytes[500_000] ^= 1;
            part.bytes = bytes.into();
        }
    };
    assert_eq!(catch_up(&cluster, damage).await, [0, 10], "each file is sent once");
    let files = std::fs::read_dir(home.path().join(format!("2/{LOG}"))).expect("it exists");
    let names: Vec<_> = files.map(|file| file.expect("listed").file_name().display().to_string()).collect();
    assert!(!names.iter().any(|name| name.ends_with(".replacement")), "{names:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_stay_below_the_rate_limits() {
    // The first second is a burst.
    const RATE: u64 = 1 << 20;
    for (side, node) in [("leader", 1), ("follower", 2)] {
        let home = tempfile::tempdir().expect("a directory");
        let mut cluster = behind(home.path(), 0).await;
        cluster.throttled.insert(node);
        cluster.limit(node, side, Some(RATE));
        cluster.tell(&[1, 2], ALONE).await;
        let began = std::time::Instant::now();
        assert_eq!(catch_up(&cluster, |_| ()).await, [0, 10]);
        assert!(began.elapsed() > Duration::from_secs(1), "{side}: 2.5 MB took {:?}", began.elapsed());
    }
}
