//! A single broker whose metadata is older than its logs.

use super::*;
use crate::metadata::backup::{EPOCHS_SKIPPED, PRODUCER_IDS_SKIPPED};

#[test]
fn numbers_are_skipped_only_if_a_log_is_ahead_or_the_metadata_is_suspected() {
    for (ahead_by, is_suspected, skips) in [(0, false, false), (0, true, true), (1, false, true), (50_000, false, true)]
    {
        let mut cluster = Cluster::of(&[1]);
        let topic = cluster.topic("t", &[&[1], &[1]], &[]);
        let logs = [0, 1].map(|partition| LogId { topic, partition });
        let (epoch, next_id) = (cluster.state(logs[0]).leader_epoch.0, cluster.image.next_producer_id());
        let last_epochs = BTreeMap::from([(logs[0], LeaderEpoch(epoch + ahead_by))]);
        assert_eq!(cluster.carry_out(skip_lost_numbers(&cluster.image, &last_epochs, is_suspected)), skips);
        let wanted = if skips { [epoch + ahead_by + EPOCHS_SKIPPED, epoch + EPOCHS_SKIPPED] } else { [epoch; 2] };
        assert_eq!(logs.map(|log| cluster.state(log).leader_epoch.0), wanted);
        assert_eq!(cluster.image.next_producer_id() - next_id, if skips { PRODUCER_IDS_SKIPPED } else { 0 });
    }
}
