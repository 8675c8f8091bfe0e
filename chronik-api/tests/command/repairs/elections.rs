//! Elections after a crash of all nodes.

use super::{NO_SCRUB, healthy, place, shorten, spoil};
use crate::isolation::nodes::Nodes;
use std::fs;

#[tokio::test]
async fn a_damaged_last_batch_makes_no_intact_replica_truncate() {
    let mut nodes = Nodes::new(3);
    // A journal would restore the batch.
    nodes.configure(&format!("{NO_SCRUB}\nstorage.segment.sync_journal_bytes = 0"), None);
    nodes.start_all();
    nodes.run("topic create t --partitions 1", "");
    healthy(&nodes);
    let preferred = nodes.partition(1, "t").await.replica_nodes[0] as usize;
    let mut written = String::new();
    for (record, change) in [spoil, shorten].into_iter().enumerate() {
        let line = format!("record-{record:02}\n");
        nodes.run("produce t", &line);
        written += &line;
        nodes.ids().for_each(|node| nodes.process(node).signal(rustix::process::Signal::KILL));
        nodes.wait("all nodes have ended", || nodes.ids().all(|node| nodes.process(node).has_ended()));
        change(place(&nodes, preferred, record));
        // A stored high watermark would protect the record, too. The nodes may not have written one yet.
        nodes.ids().for_each(|node| _ = fs::remove_file(nodes.path(node, "data/watermarks.json")));
        nodes.start_all();
        healthy(&nodes);
        assert_eq!(nodes.records("t"), written);
    }
}
