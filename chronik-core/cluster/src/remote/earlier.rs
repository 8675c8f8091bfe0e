//! Copies the state of the cluster to an object of its own, so that a restore can go back to it
//! ([`chronik_core::remote::earlier`]).

use super::RemoteError;
use super::objects::Objects;
use bytes::Bytes;
use chronik_core::remote::earlier::{Earlier, outdated};
use chronik_core::remote::{keys, seal};
use futures_util::{StreamExt, stream};
use std::time::Duration;

/// The objects of a state that are read at the same time. It has about a hundred, and consumers need the other requests.
const READS_MAX: usize = 8;

/// The objects of a state, each with its key.
pub(super) type State = Vec<(String, Bytes)>;

impl Objects {
    /// The earlier states, in ascending order.
    pub async fn earlier_states(&self) -> Result<Vec<Earlier>, RemoteError> {
        let mut all: Vec<_> = self.keys(keys::EARLIER).await?.iter().filter_map(|key| Earlier::parse(key)).collect();
        all.sort_unstable();
        Ok(all)
    }

    /// Makes these objects show the store as it was then: with that state, and without the manifests of later generations.
    pub async fn go_back_to(&mut self, state: Earlier) -> Result<(), RemoteError> {
        self.earlier = Some((state.generation, self.sealed(&state.key(), None).await?));
        Ok(())
    }

    /// Keeps the present state as one of this generation, unless the last kept one has the same content.
    pub async fn keep_state(&self, generation: u32) -> Result<(), RemoteError> {
        let mut state = State::new();
        let mut others = self.keys(keys::STATE).await?;
        others.retain(|key| key.starts_with(keys::OFFSETS) || key.starts_with(keys::SHARES) || key == keys::SCHEMAS);
        let all = stream::iter([keys::METADATA.to_owned()].into_iter().chain(others));
        let reads = all.map(|key| async move {
            let content = self.get(&key, None).await;
            (key, content)
        });
        for (key, content) in reads.buffered(READS_MAX).collect::<Vec<_>>().await {
            match content {
                Err(why) if why.is_missing() && state.is_empty() => return Ok(()),
                Err(why) if why.is_missing() => {}
                content => state.push((key, content?)),
            }
        }
        let content = seal(&state);
        if let Some(last) = self.earlier_states().await?.pop().filter(|last| last.generation == generation) {
            match self.get(&last.key(), None).await {
                Ok(kept) if kept == content => return Ok(()),
                Err(why) if !why.is_loss() => return Err(why),
                _ => {}
            }
        }
        self.put(&Earlier { generation, time: self.runtime.wall() }.key(), content).await
    }

    /// Keeps the present state if the last kept one is older than `every`, and deletes outdated ones.
    pub(super) async fn keep_state_if_due(&self, generation: u32, every: Duration) -> Result<(), RemoteError> {
        let all = self.earlier_states().await?;
        let age = |last: &Earlier| Duration::from_millis(self.runtime.wall().0.abs_diff(last.time.0));
        if all.last().is_none_or(|last| age(last) >= every) {
            self.keep_state(generation).await?;
        }
        self.delete(&outdated(&all).iter().map(Earlier::key).collect::<Vec<_>>()).await
    }
}
