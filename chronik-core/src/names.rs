//! Rules for topic names, topic ids and the cluster id.

use crate::ids::TopicId;

/// Maximum length of a topic name. With a partition number it must still fit into a file name of 255 bytes (Kafka's
/// limit).
pub const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The topic that stores the offsets of consumer groups.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The topic that stores the state of transaction coordinators.
pub const TRANSACTION_STATE: &str = "__transaction_state";
/// The topic that stores the state of share coordinators.
pub const SHARE_GROUP_STATE: &str = "__share_group_state";
/// The topic that stores the schema registry. A topic of a user may have this name: see [`is_registry`].
pub const SCHEMAS: &str = "__chronik_schemas";
/// The name under which tools see the metadata log. Topics cannot use it.
pub const CLUSTER_METADATA: &str = "__cluster_metadata";

/// Why a topic name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadTopicName {
    #[error("a topic name must not be empty")]
    Empty,
    #[error("a topic name must not be \".\" or \"..\"")]
    Dots,
    #[error("a topic name has at most 249 characters, this one has {0}")]
    TooLong(usize),
    #[error("a topic name holds only letters and digits of ASCII, '.', '_' and '-'")]
    BadCharacter,
}

/// Checks a topic name by Kafka's rules (`[a-zA-Z0-9._-]`, at most 249 characters, not `.` or `..`).
pub fn check_topic_name(name: &str) -> Result<(), BadTopicName> {
    if name.is_empty() {
        return Err(BadTopicName::Empty);
    }
    if name == "." || name == ".." {
        return Err(BadTopicName::Dots);
    }
    if name.len() > TOPIC_NAME_BYTES_MAX {
        return Err(BadTopicName::TooLong(name.chars().count()));
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')) {
        return Err(BadTopicName::BadCharacter);
    }
    Ok(())
}

/// The name of a topic in metrics. Two topics with the same key would share their metrics, so the second one is
/// refused.
pub fn collision_key(name: &str) -> String {
    name.replace('.', "_")
}

/// Whether this is one of Kafka's internal topics, which clients can exclude from their requests. The topic of the schema registry
/// is internal, too, but its name does not show that.
pub fn is_internal(name: &str) -> bool {
    matches!(name, CONSUMER_OFFSETS | TRANSACTION_STATE | SHARE_GROUP_STATE)
}

/// How the id of the registry's topic begins.
const REGISTRY_ID_PREFIX: [u8; 7] = *b"schemas";

/// Whether this topic stores the schema registry. Earlier releases let users create a topic with its name. Such a topic has a
/// random id, and stays an ordinary topic.
pub fn is_registry(name: &str, id: TopicId) -> bool {
    id.0.starts_with(&REGISTRY_ID_PREFIX) && name == SCHEMAS
}

/// Whether no records of this topic can be given up safely.
pub fn is_indispensable(topic: &str, id: TopicId) -> bool {
    topic == TRANSACTION_STATE || is_registry(topic, id)
}

/// Makes an id for the registry's topic from a random one.
pub fn registry_id(mut random: TopicId) -> TopicId {
    random.0[..REGISTRY_ID_PREFIX.len()].copy_from_slice(&REGISTRY_ID_PREFIX);
    random
}

/// Whether random bytes can be used as a topic id. Reserved ids are excluded, and so are ids whose text begins with a
/// dash, which command-line tools would treat as an option. Kafka has the same rules.
pub fn is_usable_topic_id(id: TopicId) -> bool {
    let reserved = id.0[..15].iter().all(|&byte| byte == 0) && id.0[15] <= 1;
    !reserved && !base64url(&id.0).starts_with('-')
}

/// A topic id in the format of Kafka's tools.
pub fn topic_id_text(id: TopicId) -> String {
    base64url(&id.0)
}

/// Creates a cluster id from 16 random bytes: 22 characters that Kafka's tools can parse as a UUID.
pub fn cluster_id_text(random: [u8; 16]) -> String {
    base64url(&random)
}

/// RFC 4648 §5, without padding.
fn base64url(bytes: &[u8; 16]) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let bits = u128::from_be_bytes(*bytes);
    // 128 bits are 21 digits of six bits, and a last digit with two bits and four zeros.
    (0..22u32)
        .map(|digit| {
            let six = if digit < 21 { bits >> (122 - 6 * digit) } else { bits << 4 };
            char::from(ALPHABET[(six & 0x3f) as usize])
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafkas_rules() {
        for good in ["a", "orders", "a.b_c-D9", &"x".repeat(249)] {
            assert_eq!(check_topic_name(good), Ok(()), "{good}");
        }
        assert_eq!(check_topic_name(""), Err(BadTopicName::Empty));
        assert_eq!(check_topic_name(".."), Err(BadTopicName::Dots));
        assert_eq!(check_topic_name(&"x".repeat(250)), Err(BadTopicName::TooLong(250)));
        for bad in ["../x", "a/b", "a\0", "ä", "a b"] {
            assert_eq!(check_topic_name(bad), Err(BadTopicName::BadCharacter), "{bad}");
        }
    }

    #[test]
    fn ids_have_kafkas_text_format() {
        assert_eq!(topic_id_text(TopicId::NONE), "AAAAAAAAAAAAAAAAAAAAAA");
        assert_eq!(topic_id_text(TopicId::METADATA), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(topic_id_text(TopicId([0xff; 16])), "_____________________w");
        // The output of `printf 'chronik is a log' | base64`.
        assert_eq!(topic_id_text(TopicId(*b"chronik is a log")), "Y2hyb25payBpcyBhIGxvZw");
    }

    #[test]
    fn reserved_ids_and_ids_that_look_like_options_are_not_used() {
        assert!(!is_usable_topic_id(TopicId::NONE));
        assert!(!is_usable_topic_id(TopicId::METADATA));
        assert!(!is_usable_topic_id(TopicId([0xf8; 16])), "the text begins with a dash");
        assert!(is_usable_topic_id(TopicId(*b"0123456789abcdef")));
    }
}
