//! The quota for changes of the metadata (KIP-599): created and deleted partitions per second.
//!
//! The controller counts them when it decides a request. Clients whose versions know the error
//! `THROTTLING_QUOTA_EXCEEDED` get it for what exceeds the quota. Requests of older clients are carried out, and their
//! connections pause.

use super::{Client, Limit};
use chronik_core::metadata::controller::Decision;
use chronik_core::quota::Tokens;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::error_codes::KafkaError;
use chronik_runtime::lock;
use std::sync::Arc;
use std::time::Duration;

/// The quota that applies to a request.
pub struct MutationQuota {
    pub(super) client: Client,
    pub(super) limit: Arc<Limit<Tokens>>,
    /// Whether what exceeds the quota is refused.
    pub(super) strict: bool,
}

/// Why a part of a request was refused.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum LimitedError<E> {
    #[error("The throttling quota has been exceeded.")]
    QuotaExceeded,
    #[error("{0}")]
    Refused(E),
}

impl<E: KafkaError> KafkaError for LimitedError<E> {
    fn code(&self) -> ErrorCode {
        match self {
            LimitedError::QuotaExceeded => ErrorCode::THROTTLING_QUOTA_EXCEEDED,
            LimitedError::Refused(why) => why.code(),
        }
    }
}

impl MutationQuota {
    /// Counts partitions. Returns `false` if they must not be changed.
    fn take(&self, partitions: usize) -> bool {
        let (now, wanted, limit) = (self.client.now(), partitions as f64, self.limit.per_second);
        let (taken, pause) = {
            let mut tokens = lock(&self.limit.used);
            if self.strict {
                let taken = tokens.take(now, wanted, limit);
                (taken.is_ok(), taken.err().unwrap_or(Duration::ZERO))
            } else {
                (true, tokens.take_all(now, wanted, limit))
            }
        };
        self.client.pause(now, pause, |metrics| &metrics.throttled.controller_mutation);
        taken
    }
}

/// Decides a request whose parts succeed or fail on their own, within a quota.
///
/// `decide` returns a result for each of the parts that it gets, and `partitions` how many partitions a successful one
/// changes. What exceeds the quota is left out of the decision.
pub fn decide_within<P: Clone, T, E>(
    quota: Option<&MutationQuota>,
    parts: &[P],
    mut decide: impl FnMut(&[P]) -> Decision<Vec<Result<T, E>>>,
    partitions: impl Fn(&P, &T) -> usize,
) -> Decision<Vec<Result<T, LimitedError<E>>>> {
    let mut decision = decide(parts);
    let mut taken = vec![true; parts.len()];
    if let Some(quota) = quota {
        for ((part, result), taken) in parts.iter().zip(&decision.reply).zip(&mut taken) {
            *taken = result.as_ref().map_or(true, |done| quota.take(partitions(part, done)));
        }
    }
    if taken.contains(&false) {
        let left: Vec<P> =
            parts.iter().zip(&taken).filter(|(_, taken)| **taken).map(|(part, _)| part.clone()).collect();
        decision = decide(&left);
    }
    let mut decided = decision.reply.into_iter();
    let result = |taken: bool| {
        let result = if taken { decided.next() } else { None };
        result.map_or(Err(LimitedError::QuotaExceeded), |result| result.map_err(LimitedError::Refused))
    };
    Decision::new(decision.records, taken.into_iter().map(result).collect())
}
