//! RemoveRaftVoter (key 81). Removes a voter from the metadata quorum (KIP-853).

use crate::wire::{Str, Uuid};

message! {
    pub struct RemoveRaftVoterRequest flexible 0;
    cluster_id: Option<Str> [since(0).null(0)];
    voter_id: i32 [since(0)];
    voter_directory_id: Uuid [since(0)];
}

pub type RemoveRaftVoterResponse = super::add_raft_voter::AddRaftVoterResponse;

api!(RemoveRaftVoterRequest => RemoveRaftVoterResponse, key 81, versions 0..=0);
