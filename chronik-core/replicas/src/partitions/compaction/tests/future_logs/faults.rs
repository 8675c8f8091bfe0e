//! Compactions while one of the two logs fails, is damaged, or has segments that do not fit.

use super::*;

impl Node {
    async fn with_history_and(second: Option<SecondEngine>) -> Self {
        let node = Self::with_history().await;
        node.set("one", second).await;
        node.wait_until_equal().await;
        node
    }

    async fn wait_for_failure(&self, text: &str) {
        wait_until(|| self.report().failures.iter().any(|failure| failure.why.contains(text))).await;
    }
}

#[tokio::test]
async fn a_copy_that_has_fallen_behind_is_still_flagged() {
    let node = Node::with_history_and(moving()).await;
    let copy = node.disks.log("two").await.expect("it exists");
    // No further attempt can open it.
    node.two.reads_of_values.store(true, Ordering::Relaxed);
    node.two.is_gone.store(true, Ordering::Relaxed);
    node.log.put("a").await;
    node.wait_for_failure("").await;
    assert!(!is_flagged(&*copy).await);
    node.compact_three_times().await;
    assert!(is_flagged(&*copy).await);
}

#[tokio::test]
async fn a_copy_that_has_lost_a_replacement_keeps_its_flag() {
    let node = Node::with_history_and(moving()).await;
    let copy = node.disks.log("two").await.expect("it exists");
    node.two.loses_replacements.store(true, Ordering::Relaxed);
    // No further attempt can open it.
    node.two.reads_of_values.store(true, Ordering::Relaxed);
    node.log.compact(node.request().await.expect("it is due")).await;
    node.wait_for_failure("").await;
    assert!(is_flagged(&*copy).await);
}

#[tokio::test]
async fn a_copy_is_not_truncated_while_the_serving_log_is_damaged() {
    let node = Node::with_history_and(moving()).await;
    let copy = node.disks.log("two").await.expect("it exists");
    let before = batches_of(&*copy).await;
    node.two.loses_replacements.store(true, Ordering::Relaxed);
    node.log.partition.health.damage_list().serve();
    node.log.partition.health.report_unreadable(Offset(copy.state().end.0 - 1));
    node.compact_three_times().await;
    node.wait_for_failure("before the damage of the serving log is repaired").await;
    assert_eq!(batches_of(&*copy).await, before);
}

#[tokio::test]
async fn a_shadow_is_not_clean_before_its_first_replacement_is_compared() {
    let node = Node::with_history_and(shadowed()).await;
    node.two.holds_replacements.store(true, Ordering::Relaxed);
    node.compact_three_times().await;
    wait_until(|| node.report().phases["comparing"] == 1).await;
    node.two.holds_replacements.store(false, Ordering::Relaxed);
    node.wait_until_equal().await;
}

#[tokio::test]
async fn a_shadow_that_is_killed_in_a_replacement_must_keep_its_offsets() {
    for loses_records in [false, true] {
        let node = Node::with_history_and(shadowed()).await;
        node.two.holds_replacements.store(true, Ordering::Relaxed);
        node.compact_three_times().await;
        wait_until(|| node.report().phases["comparing"] == 1).await;
        if loses_records {
            let shadow = node.disks.log("two").await.expect("it exists");
            Pending::start(|done| shadow.truncate_suffix(Offset(3), done)).await.expect("truncated");
        }
        node.two.survives_process.store(true, Ordering::Relaxed);
        node.set("one", Shadow::parse("two,kill,1").map(SecondEngine::Shadow)).await;
        if loses_records {
            node.wait_for_failure("after its restart, it lacks the records from offset 3").await;
        } else {
            node.wait_until_equal().await;
            assert!(node.report().failures.is_empty(), "{:?}", node.report());
        }
        node.two.holds_replacements.store(false, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn the_bytes_that_are_compared_after_a_kill_are_reported() {
    let node = Node::with_history_and(shadowed()).await;
    let log_bytes = node.report().compared_bytes;
    assert!(log_bytes > 0);
    node.two.survives_process.store(true, Ordering::Relaxed);
    node.set("one", Shadow::parse("two,kill,1").map(SecondEngine::Shadow)).await;
    node.wait_until_equal().await;
    assert_eq!(node.report().compared_bytes, 2 * log_bytes);
}

#[tokio::test]
async fn segments_of_a_copy_are_not_merged_without_a_limit() {
    let keys: Vec<char> = ('A'..='Z').chain('a'..='z').collect();
    // A segment takes three batches.
    let wanted = |second| Assignment { segment_bytes: 2 * SEGMENT_BYTES, ..wanted("one", second) };
    let node = Node::start(Disks::new(), wanted(None)).await;
    node.log.put(&String::from_iter(&keys[..2])).await;
    node.log.put(&String::from_iter(&keys[2..])).await;
    assert!(node.log.table.assign(vec![wanted(moving())]).await.is_empty());
    node.wait_until_equal().await;
    let copy = node.disks.log("two").await.expect("it exists");
    let segments = || copy.segmented().expect("it has segments").segments();
    // One filler will take the place of the two batches at each border of the copy.
    for segment in &segments()[1..] {
        let border = usize::try_from(segment.base.0).expect("it is small");
        node.log.put(&String::from_iter(keys.iter().skip(border - 1).take(2))).await;
    }
    node.log.compact(node.request().await.expect("it is due")).await;
    node.wait_until_repeated().await;
    // The limit is three segments. It counts the bytes of batches, without what the memory engine adds to each.
    let stored = batches_of(&*copy).await;
    for segment in segments() {
        let headers =
            stored.iter().map(|it| &it.header).filter(|it| (segment.base..segment.end).contains(&it.base_offset));
        let bytes: usize = headers.map(|header| header.size_bytes()).sum();
        assert!(bytes as u64 <= 3 * 2 * SEGMENT_BYTES, "{segment:?} has batches of {bytes} bytes");
    }
}

#[tokio::test]
async fn a_failed_compaction_does_not_delay_that_in_the_next_engine() {
    let node = Node::with_history_and(moving()).await;
    let chosen = node.request().await.expect("it is due");
    let failure = CompactError::Log(WalError::Full);
    node.log.compactions.record_failure(&chosen.partition, &failure, node.log.clock.now().monotonic);
    assert!(node.choose().await.is_none());
    node.move_to("two").await;
    assert!(node.choose().await.is_some());
    assert_eq!(node.log.blocker(), None);
}

#[tokio::test]
async fn a_move_does_not_begin_again_after_the_engines_are_closed() {
    let node = Node::with_history_and(moving()).await;
    node.log.table.shut_down().await.expect("closed");
    node.set("two", moving()).await;
    assert_eq!(node.report().of, None);
}
