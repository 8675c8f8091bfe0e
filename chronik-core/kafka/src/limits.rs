//! Names the configured limit behind an error code of a coordinator. Most of their responses have no field for a
//! message.

use chronik_config::Config;
use chronik_proto_kafka::ErrorCode;

/// Logs a warning if a limit has caused the error. Returns the code.
pub(crate) fn with_warning(config: &Config, code: ErrorCode) -> ErrorCode {
    if let Some(why) = exceeded(config, code) {
        tracing::warn!("a client was refused: {why}; correct the client, or change the limit");
    }
    code
}

/// The key and the value of the limit that causes this error.
fn exceeded(config: &Config, code: ErrorCode) -> Option<String> {
    let groups = &config.groups;
    Some(match code {
        ErrorCode::GROUP_MAX_SIZE_REACHED => format!(
            "its group is full: groups.max_size is {} for classic groups, and groups.consumer.max_size is {} for those of the \
             new protocol; groups.share.max_size is {}, and groups.streams.max_size is {}",
            groups.max_size, groups.consumer.max_size, groups.share.max_size, groups.streams.max_size
        ),
        ErrorCode::SHARE_SESSION_LIMIT_REACHED => format!(
            "share groups have reached groups.share.max_sessions ({}) or groups.share.max_partitions ({}) on this broker",
            groups.share.max_sessions, groups.share.max_partitions
        ),
        ErrorCode::INVALID_SESSION_TIMEOUT => format!(
            "its session.timeout.ms is not from groups.min_session_timeout_ms ({}) to groups.max_session_timeout_ms ({})",
            groups.min_session_timeout_ms.0, groups.max_session_timeout_ms.0
        ),
        ErrorCode::OFFSET_METADATA_TOO_LARGE => format!(
            "the metadata of an offset is longer than groups.offset_metadata_bytes ({})",
            groups.offset_metadata_bytes.as_u64()
        ),
        ErrorCode::INVALID_TRANSACTION_TIMEOUT => format!(
            "its transaction.timeout.ms is not from 1 to transactions.max_timeout_ms ({})",
            config.transactions.max_timeout_ms.0
        ),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_is_named_with_its_value() {
        let mut config = Config::default();
        (config.groups.max_size, config.groups.consumer.max_size) = (7, 8);
        for (code, words) in [
            (
                ErrorCode::GROUP_MAX_SIZE_REACHED,
                "groups.max_size is 7 for classic groups, and groups.consumer.max_size is 8",
            ),
            (ErrorCode::INVALID_SESSION_TIMEOUT, "groups.min_session_timeout_ms (6000)"),
            (ErrorCode::OFFSET_METADATA_TOO_LARGE, "groups.offset_metadata_bytes (4096)"),
            (ErrorCode::INVALID_TRANSACTION_TIMEOUT, "transactions.max_timeout_ms (900000)"),
        ] {
            assert!(exceeded(&config, code).is_some_and(|why| why.contains(words)), "{code}");
        }
        assert_eq!(exceeded(&config, ErrorCode::NONE), None);
    }
}
