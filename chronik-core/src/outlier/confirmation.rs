//! When a leader may assume that it has not been replaced.
//!
//! The log of a replaced leader lacks the latest records. An error that it derives from that log may be wrong, and clients do not retry
//! it: librdkafka's producer ends after a wrong sequence number, and a consumer resets its position. So a leader gives such errors only
//! while the controller or all its in-sync followers confirm it. A wrong doubt only costs a retry. So doubts begin at once, unlike a
//! [`super::release`].

use crate::partition::replicas::Replicas;
use crate::time::Monotonic;
use std::time::Duration;

/// [`Confirmation::look`] is called twice a second. A longer gap than this is a pause of the process.
const LOOK_GAP_MAX: Duration = Duration::from_millis(800);
/// How long a node needs to learn what it has missed: its silent sessions end, it ceases to be the controller without a majority,
/// and it applies the latest metadata.
const CATCH_UP: Duration = Duration::from_secs(4);
/// A node applies no metadata while it writes earlier metadata. During a longer write than this, and for [`CATCH_UP`] after it,
/// the controller confirms no leader of this node. Its in-sync followers still do.
const METADATA_WRITE_MAX: Duration = LOOK_GAP_MAX;

/// What the other replicas of a partition show about its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followers {
    /// No other replica can be elected.
    NoSuccessor,
    /// There are in-sync followers, and each has a stream. A follower ends it when it gets another leader, or is silent.
    AllFollow,
    Unknown,
}

impl Followers {
    /// `has_successor_out_of_sync`: another replica is eligible, or the topic allows unclean elections.
    pub fn of(replicas: &Replicas, has_successor_out_of_sync: bool) -> Self {
        let mut in_sync = replicas.followers().filter(|(node, ..)| !replicas.is_catching_up(*node)).peekable();
        if in_sync.peek().is_none() {
            return if has_successor_out_of_sync { Self::Unknown } else { Self::NoSuccessor };
        }
        if in_sync.all(|(.., has_stream)| has_stream) { Self::AllFollow } else { Self::Unknown }
    }
}

/// The state of the leader's node.
#[derive(Clone, Copy, Debug)]
pub struct Standing {
    pub is_controller: bool,
    /// A fault may keep it from applying metadata, although its heartbeats are answered.
    pub is_impaired: bool,
    /// `cluster.session_timeout_ms`
    pub session: Duration,
}

/// What a node has seen of the controller, of its own pauses, and of its writes of metadata.
#[derive(Clone, Copy, Debug, Default)]
pub struct Confirmation {
    /// When the last heartbeat was sent that another node has answered. The answer may have waited during a pause.
    heartbeat_sent_at: Option<Monotonic>,
    fenced_at: Option<Monotonic>,
    looked_at: Option<Monotonic>,
    /// The end of the last pause.
    resumed_at: Option<Monotonic>,
    writes_metadata_since: Option<Monotonic>,
    slow_write_ended_at: Option<Monotonic>,
}

impl Confirmation {
    /// The controller on another node has answered a heartbeat.
    pub fn answered(&mut self, sent_at: Monotonic, is_fenced: bool, now: Monotonic) {
        self.heartbeat_sent_at = Some(sent_at);
        if is_fenced {
            self.fenced_at = Some(now);
        }
    }

    /// Records that the process runs.
    pub fn look(&mut self, now: Monotonic) {
        if self.has_missed_look(now) {
            self.resumed_at = Some(now);
        }
        self.looked_at = Some(now);
    }

    pub fn metadata_write_begins(&mut self, now: Monotonic) {
        self.writes_metadata_since = Some(now);
    }

    pub fn metadata_write_ends(&mut self, now: Monotonic) {
        if self.has_slow_write(now) {
            self.slow_write_ended_at = Some(now);
        }
        self.writes_metadata_since = None;
    }

    pub fn writes_metadata_since(&self) -> Option<Monotonic> {
        self.writes_metadata_since
    }

    fn has_slow_write(&self, now: Monotonic) -> bool {
        self.writes_metadata_since.is_some_and(|since| since + METADATA_WRITE_MAX < now)
    }

    fn has_missed_look(&self, now: Monotonic) -> bool {
        self.looked_at.is_some_and(|at| at + LOOK_GAP_MAX < now)
    }

    /// Whether this node still leads a partition whose leader it is in its own metadata.
    pub fn confirms(&self, node: Standing, followers: Followers, now: Monotonic) -> bool {
        let is_within = |time: Option<Monotonic>, span| time.is_some_and(|at| now < at + span);
        // After a pause, the streams and the controller's role are still those from before it.
        let was_paused = self.has_missed_look(now) || is_within(self.resumed_at, CATCH_UP);
        // A broker may be unfenced before it has applied the loss of its partitions.
        let has_session = is_within(self.heartbeat_sent_at, node.session) && !is_within(self.fenced_at, CATCH_UP);
        // The controller also takes partitions from a broker that it does not fence, for example because of a full disk.
        let has_late_metadata =
            node.is_impaired || self.has_slow_write(now) || is_within(self.slow_write_ended_at, CATCH_UP);
        let by_controller = !has_late_metadata && (has_session || (node.is_controller && !was_paused));
        match followers {
            Followers::NoSuccessor => true,
            Followers::AllFollow => by_controller || !was_paused,
            Followers::Unknown => by_controller,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: Standing = Standing { is_controller: false, is_impaired: false, session: Duration::from_secs(2) };
    const CONTROLLER: Standing = Standing { is_controller: true, ..BROKER };

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    #[test]
    fn the_controller_confirms_for_a_session_after_the_heartbeat_was_sent() {
        let mut seen = Confirmation::default();
        assert!(!seen.confirms(BROKER, Followers::Unknown, at(0)));
        seen.answered(at(1_000), false, at(2_500));
        assert!(seen.confirms(BROKER, Followers::Unknown, at(2_999)));
        assert!(!seen.confirms(Standing { is_impaired: true, ..BROKER }, Followers::Unknown, at(2_999)));
        assert!(!seen.confirms(BROKER, Followers::Unknown, at(3_000)));
        assert!(seen.confirms(BROKER, Followers::AllFollow, at(3_000)), "the followers are enough");
    }

    #[test]
    fn heartbeats_confirm_nothing_during_and_soon_after_a_slow_write_of_metadata() {
        let mut seen = Confirmation::default();
        let confirms = |seen: &mut Confirmation, ms| {
            seen.answered(at(ms), false, at(ms));
            seen.confirms(BROKER, Followers::Unknown, at(ms))
        };
        seen.metadata_write_begins(at(0));
        seen.metadata_write_ends(at(800));
        assert!(confirms(&mut seen, 900));
        seen.metadata_write_begins(at(1_000));
        assert!(confirms(&mut seen, 1_800));
        assert!(!confirms(&mut seen, 1_801));
        assert!(seen.confirms(BROKER, Followers::AllFollow, at(1_801)), "the followers are enough");
        seen.metadata_write_ends(at(4_000));
        assert!(!confirms(&mut seen, 7_999));
        assert!(confirms(&mut seen, 8_000));
    }

    #[test]
    fn a_broker_that_was_fenced_must_catch_up_first() {
        let mut seen = Confirmation::default();
        seen.answered(at(0), true, at(0));
        seen.answered(at(3_000), false, at(3_000));
        assert!(!seen.confirms(BROKER, Followers::Unknown, at(3_999)));
        assert!(seen.confirms(BROKER, Followers::Unknown, at(4_000)));
    }

    #[test]
    fn streams_and_the_own_role_confirm_nothing_soon_after_a_pause() {
        for (node, followers) in [(BROKER, Followers::AllFollow), (CONTROLLER, Followers::Unknown)] {
            let mut seen = Confirmation::default();
            seen.look(at(0));
            assert!(seen.confirms(node, followers, at(500)));
            assert!(!seen.confirms(node, followers, at(6_000)), "the request comes before the next look");
            assert!(seen.confirms(node, Followers::NoSuccessor, at(6_000)));
            for ms in (6_000..=10_000).step_by(500) {
                seen.look(at(ms));
                assert_eq!(seen.confirms(node, followers, at(ms)), ms == 10_000, "{ms}");
            }
        }
    }

    #[test]
    fn a_new_heartbeat_confirms_a_leader_after_a_pause() {
        let mut seen = Confirmation::default();
        seen.look(at(0));
        seen.look(at(1_500));
        seen.answered(at(1_500), false, at(1_510));
        assert!(seen.confirms(BROKER, Followers::AllFollow, at(1_520)));
    }
}
