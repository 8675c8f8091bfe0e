//! Remembers the last decision of the authorizer for each connection: most producers write to the same topic again and again,
//! and looking up hundreds of rules takes about one percent of a small request.

use chronik_core::metadata::Position;
use chronik_core::security::acl::OperationSet;
use chronik_runtime::identity::Identity;
use chronik_runtime::lock;
use std::sync::{Arc, Mutex};

/// What the client of a connection may do with the topic that it has used last.
#[derive(Debug, Default)]
pub struct LastTopic(Mutex<Option<Decision>>);

#[derive(Debug)]
struct Decision {
    /// Rules change only with the metadata.
    position: Position,
    identity: Arc<Identity>,
    topic: String,
    authorized: OperationSet,
}

impl LastTopic {
    /// Returns the last decision if it still applies. Otherwise calls `decide`.
    pub fn authorized(
        &self,
        position: Position,
        identity: &Arc<Identity>,
        topic: &str,
        decide: impl FnOnce() -> OperationSet,
    ) -> OperationSet {
        let mut last = lock(&self.0);
        if let Some(last) = &*last
            && last.position == position
            && Arc::ptr_eq(&last.identity, identity)
            && last.topic == topic
        {
            return last.authorized;
        }
        let authorized = decide();
        let mut name = last.take().map(|last| last.topic).unwrap_or_default();
        name.clear();
        name.push_str(topic);
        *last = Some(Decision { position, identity: identity.clone(), topic: name, authorized });
        authorized
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::{LeaderEpoch, Offset};

    #[test]
    fn a_decision_applies_to_its_topic_client_and_metadata_only() {
        let last = LastTopic::default();
        let at = |next| Position { next: Offset(next), epoch: LeaderEpoch(1) };
        let (one, other) = (Arc::new(Identity::anonymous()), Arc::new(Identity::anonymous()));
        let is_decided = |next, identity: &Arc<Identity>, topic: &str| {
            let mut is_decided = false;
            last.authorized(at(next), identity, topic, || {
                is_decided = true;
                OperationSet::NONE
            });
            is_decided
        };
        assert!(is_decided(1, &one, "a") && !is_decided(1, &one, "a"));
        assert!(is_decided(2, &one, "a"), "the rules may have changed");
        assert!(is_decided(2, &one, "b") && is_decided(2, &one, "a"));
        assert!(is_decided(2, &other, "a"), "the client has logged in again");
        assert!(!is_decided(2, &other, "a"));
    }
}
