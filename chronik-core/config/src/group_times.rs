//! The settings that consumer groups, share groups and streams groups have in common.

use super::units::Millis;
use super::validate::Conflict;

/// A default, and the limits for the values of single groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounded {
    pub min: i64,
    pub default: i64,
    pub max: i64,
}

impl Bounded {
    pub(super) fn times(min: Millis, default: Millis, max: Millis) -> Self {
        Self { min: min.0, default: default.0, max: max.0 }
    }

    /// `name` is the key of the default in its section.
    pub(super) fn conflicts(self, section: &str, name: &str, found: &mut Vec<Conflict>) {
        let Self { min, default, max } = self;
        let [key, min_key, max_key] = ["", "min_", "max_"].map(|limit| format!("groups.{section}.{limit}{name}"));
        let shown = |value| if name.ends_with("_ms") { Millis(value).to_string() } else { value.to_string() };
        if min > max {
            let what = format!("is more than {max_key}: no value would be right");
            found.push(Conflict::new(&[&min_key, &max_key], what, format!("Lower it, or raise {max_key}.")));
        } else if default < min {
            let what = format!("is less than {min_key}, which is {}", shown(min));
            found.push(Conflict::new(&[&key, &min_key], what, format!("Raise it, or lower {min_key}.")));
        } else if default > max {
            let what = format!("is more than {max_key}, which is {}", shown(max));
            found.push(Conflict::new(&[&key, &max_key], what, format!("Lower it, or raise {max_key}.")));
        }
    }
}

/// The times of a type of groups, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupTimes {
    pub session_timeout: Bounded,
    pub heartbeat_interval: Bounded,
    pub assignment_interval: Bounded,
}

impl GroupTimes {
    pub(super) fn conflicts(self, section: &str, found: &mut Vec<Conflict>) {
        self.session_timeout.conflicts(section, "session_timeout_ms", found);
        self.heartbeat_interval.conflicts(section, "heartbeat_interval_ms", found);
        self.assignment_interval.conflicts(section, "assignment_interval_ms", found);
        if self.heartbeat_interval.default >= self.session_timeout.default {
            let [heartbeat, session] =
                ["heartbeat_interval_ms", "session_timeout_ms"].map(|key| format!("groups.{section}.{key}"));
            let what = format!("is not less than {session}: every member would be removed");
            found.push(Conflict::new(&[&heartbeat, &session], what, "Lower it, or raise the time-out."));
        }
    }
}

/// Declares a section that begins with the common settings.
macro_rules! group_section {
    ($(#[doc = $doc:literal])* pub struct $name:ident { $($own:tt)* }) => {
        $crate::setting::section! {
            $(#[doc = $doc])*
            pub struct $name {
                /// After this time without a heartbeat, a member is removed from its group. Kafka's default.
                session_timeout_ms: Millis = Millis::seconds(45), 1..=I32_MAX;
                /// The shortest session time-out that a group may have. Kafka's default.
                min_session_timeout_ms: Millis = Millis::seconds(45), 1..=I32_MAX;
                /// The longest session time-out that a group may have. Kafka's default.
                max_session_timeout_ms: Millis = Millis::seconds(60), 1..=I32_MAX;
                /// How often members send heartbeats. They learn of a new assignment with the next one. Kafka's default.
                heartbeat_interval_ms: Millis = Millis::seconds(5), 1..=I32_MAX;
                /// The shortest heartbeat interval that a group may have. Kafka's default.
                min_heartbeat_interval_ms: Millis = Millis::seconds(5), 1..=I32_MAX;
                /// The longest heartbeat interval that a group may have. Kafka's default.
                max_heartbeat_interval_ms: Millis = Millis::seconds(15), 1..=I32_MAX;
                /// The shortest time between two computations of a group's assignment. Members that join together then cause one.
                /// Kafka's default.
                assignment_interval_ms: Millis = Millis::seconds(1), 0..=I32_MAX;
                /// The shortest assignment interval that a group may have. Kafka's default.
                min_assignment_interval_ms: Millis = Millis(0), 0..=I32_MAX;
                /// The longest assignment interval that a group may have. Kafka's default.
                max_assignment_interval_ms: Millis = Millis::seconds(15), 0..=I32_MAX;
                $($own)*
            }
        }

        impl $name {
            pub fn times(&self) -> $crate::GroupTimes {
                use $crate::Bounded;
                $crate::GroupTimes {
                    session_timeout: Bounded::times(self.min_session_timeout_ms, self.session_timeout_ms, self.max_session_timeout_ms),
                    heartbeat_interval: Bounded::times(
                        self.min_heartbeat_interval_ms,
                        self.heartbeat_interval_ms,
                        self.max_heartbeat_interval_ms,
                    ),
                    assignment_interval: Bounded::times(
                        self.min_assignment_interval_ms,
                        self.assignment_interval_ms,
                        self.max_assignment_interval_ms,
                    ),
                }
            }
        }
    };
}

pub(super) use group_section;
