//! A client that sends no change twice. The second request could fail because the first has succeeded, or overwrite what somebody
//! else has changed between the two.

use crate::{Client, ClientError, To};
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::*;
use chronik_wire::operations::{LogOutUser, Operation, RevokeUsers, Undo};
use std::time::Duration;

/// The requests that change something, as far as such a client sends them.
const CHANGING: [i16; 11] = [
    alter_client_quotas::AlterClientQuotasRequest::KEY,
    alter_user_scram_credentials::AlterUserScramCredentialsRequest::KEY,
    create_acls::CreateAclsRequest::KEY,
    create_partitions::CreatePartitionsRequest::KEY,
    create_topics::CreateTopicsRequest::KEY,
    delete_acls::DeleteAclsRequest::KEY,
    delete_topics::DeleteTopicsRequest::KEY,
    incremental_alter_configs::IncrementalAlterConfigsRequest::KEY,
    offset_commit::OffsetCommitRequest::KEY,
    produce::ProduceRequest::KEY,
    share_group_offsets::AlterShareGroupOffsetsRequest::KEY,
];

/// The changes that a client has sent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Changes {
    are_sent_once: bool,
    sent: u64,
}

impl Changes {
    pub fn count(&mut self, api_key: i16) {
        self.sent += u64::from(CHANGING.contains(&api_key));
    }

    /// Whether an attempt that began in the state `before` may be repeated.
    pub fn may_repeat_since(self, before: Self) -> bool {
        !self.are_sent_once || self.sent == before.sent
    }

    /// Operations share one API, so their names tell the changes from the reports.
    pub fn sends_once(self, operation: &str) -> bool {
        self.are_sent_once && [Undo::NAME, LogOutUser::NAME, RevokeUsers::NAME].contains(&operation)
    }
}

impl Client {
    /// Repeats no attempt that has sent a change of topics, offsets, ACLs, users or quotas. An idempotent producer still sends
    /// its batches again, since brokers store them once.
    pub fn without_repeats(mut self) -> Self {
        self.changes.are_sent_once = true;
        self
    }

    /// Whether a client [`Client::without_repeats`] has sent such a change, or records.
    pub fn has_sent_change(&self) -> bool {
        self.changes.sent > 0
    }

    /// Sends a change whose API does not show that it is one.
    pub(crate) fn ask_once<R: Request>(
        &mut self,
        to: To,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, ClientError> {
        let pending = self.send(to, request, 0, wait)?;
        self.changes.sent += 1;
        self.receive(pending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_wire::operations::ListKept;

    #[test]
    fn operations_that_change_something_are_sent_once() {
        let changes = Changes { are_sent_once: true, sent: 0 };
        assert_eq!(
            [Undo::NAME, LogOutUser::NAME, ListKept::NAME].map(|it| changes.sends_once(it)),
            [true, true, false]
        );
    }
}
