//! The configurations of tiered storage, and the rules between them. They are Kafka's.

use super::{InvalidConfig, TopicConfig, Value};
use crate::metadata::Image;
use crate::names;
use crate::partition::mirrored::State;
use crate::partition::retention::Retention;

pub const REMOTE_ENABLE: &str = "remote.storage.enable";

/// The effective values for a topic with a remote tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tiering {
    /// The limits of the local log. They only remove records that are uploaded.
    pub local: Retention,
    /// See [`crate::remote::plan::due`].
    pub lag: Retention,
    pub uploads: bool,
}

impl Tiering {
    pub(super) fn resolve(read: impl Fn(&str) -> Value) -> Option<Self> {
        // The value `inherits` stands for that of `other`.
        let limits = |prefix: &str, inherits: i64, other: Retention| {
            let [ms, bytes] = ["ms", "bytes"].map(|unit| read(&format!("{prefix}.{unit}")).as_i64());
            Retention {
                age_ms_max: if ms == inherits { other.age_ms_max } else { Some(ms).filter(|ms| *ms >= 0) },
                bytes_max: if bytes == inherits { other.bytes_max } else { u64::try_from(bytes).ok() },
            }
        };
        read(REMOTE_ENABLE).as_bool().then(|| {
            let local = limits("local.retention", -2, limits("retention", -1, Retention::default()));
            let uploads = !read("remote.log.copy.disable").as_bool();
            Self { local, lag: limits("remote.copy.lag", -1, local), uploads }
        })
    }
}

fn conflict(why: impl Into<String>) -> Result<(), InvalidConfig> {
    Err(InvalidConfig::Conflict(why.into()))
}

/// Checks the configuration of a new or changed topic.
pub fn check_tiering(image: &Image, name: &str, config: &TopicConfig) -> Result<(), InvalidConfig> {
    let was_enabled = image.topic(name).is_some_and(|topic| topic.config.tiering.is_some());
    let keeps_way_back = image.topic(name).and_then(|it| it.mirror_state()).is_some_and(State::keeps_way_back);
    match (&config.tiering, was_enabled) {
        (None, true) if keeps_way_back => conflict(
            "remote.storage.enable=false deletes records that a return to the topic's source needs. Run `chronik mirror finish` \
             first, or only stop uploads with remote.log.copy.disable=true.",
        ),
        (None, true) if !config.deletes_remote_on_disable => conflict(
            "remote.storage.enable=false deletes the records that are only in the object store. To do that, also set \
             remote.log.delete.on.disable=true. To keep them and only stop uploads, set remote.log.copy.disable=true instead.",
        ),
        (None, _) => Ok(()),
        (Some(_), false) if !image.defaults().has_remote_store => conflict(
            "Tiered Storage functionality is disabled in the broker. Set remote.url in the configuration of all nodes.",
        ),
        (Some(_), _) if names::is_internal(name) => {
            conflict(format!("{REMOTE_ENABLE} cannot be set for the internal topic {name}."))
        }
        (Some(tiering), _) => check_limits(tiering, config.retention()),
    }
}

fn check_limits(Tiering { local, lag, uploads }: &Tiering, total: Retention) -> Result<(), InvalidConfig> {
    let all = [total, *local, *lag];
    let ages = all.map(|limits| limits.age_ms_max.map(i64::unsigned_abs));
    for (unit, [total, local, lag]) in [("bytes", all.map(|limits| limits.bytes_max)), ("ms", ages)] {
        let limits =
            [("local.retention", local, "retention", total), ("remote.copy.lag", lag, "local.retention", local)];
        for (name, value, other, limit) in limits {
            if let Some(limit) = limit.filter(|limit| value.is_none_or(|value| value > *limit)) {
                return Err(InvalidConfig::BadValue {
                    name: format!("{name}.{unit}"),
                    value: value.map_or("-1".into(), |value| value.to_string()),
                    why: format!("it exceeds {other}.{unit}, which is {limit}. Change both together"),
                });
            }
        }
        if !uploads && local != total {
            return conflict(format!(
                "With remote.log.copy.disable=true new records stay on local disks. Set local.retention.{unit} to -2, or to the \
                 value of retention.{unit}."
            ));
        }
    }
    Ok(())
}
