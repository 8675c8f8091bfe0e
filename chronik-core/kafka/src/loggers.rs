//! Log levels as Kafka's tools see them: resources of the kind BROKER_LOGGER, named by a broker's id.
//!
//! Each broker has its own, and keeps them until it ends. So the broker that is asked answers, and not the controller.

use crate::handler::Call;
use chronik_proto_kafka::api::describe_configs::DescribeConfigsResourceResult;
use chronik_proto_kafka::api::incremental_alter_configs::{AlterableConfig, IncrementalAlterConfigsRequest};
use chronik_proto_kafka::{Decoder, ErrorCode, Request, Str, decode_request};
use chronik_runtime::log_levels::{self, LOGGERS, ROOT};
use tracing::level_filters::LevelFilter;

/// Kafka's number for this kind of resource.
pub const BROKER_LOGGER: i8 = 8;
/// Kafka's number for "set at run time for a logger".
const DYNAMIC_BROKER_LOGGER: i8 = 6;
/// Kafka's names, each with the level that it means here.
const LEVELS: [(&str, LevelFilter); 7] = [
    ("OFF", LevelFilter::OFF),
    ("FATAL", LevelFilter::ERROR),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];

type LoggerError = (ErrorCode, String);

/// Whether a request that the controller serves otherwise is about log levels alone.
pub(crate) fn concerns_only_loggers(key: i16, version: i16, body: &Decoder) -> bool {
    key == IncrementalAlterConfigsRequest::KEY
        && decode_request::<IncrementalAlterConfigsRequest>(&mut body.clone(), version).is_ok_and(|request| {
            !request.resources.is_empty()
                && request.resources.iter().all(|resource| resource.resource_type == BROKER_LOGGER)
        })
}

/// A resource's name must be the id of the broker that is asked.
pub(crate) fn check_own_id(call: &Call, name: &str, or: &str) -> Result<(), LoggerError> {
    let own = call.broker.node.0;
    match name.parse::<i32>() {
        Ok(id) if id == own => Ok(()),
        Ok(id) => {
            Err((ErrorCode::INVALID_REQUEST, format!("Unexpected broker id, expected {own}{or} but received {id}")))
        }
        Err(_) => Err((ErrorCode::INVALID_REQUEST, format!("Broker id must be an integer, but it is: {name}"))),
    }
}

/// All loggers with their levels.
pub fn describe() -> Vec<DescribeConfigsResourceResult> {
    let all = log_levels::of_process().map(log_levels::LogLevels::all).unwrap_or_default();
    let row = |(logger, level): (&'static str, LevelFilter)| DescribeConfigsResourceResult {
        name: Str::from_static(logger),
        value: Some(level.to_string().to_ascii_uppercase().into()),
        config_source: DYNAMIC_BROKER_LOGGER,
        ..DescribeConfigsResourceResult::default()
    };
    all.into_iter().map(row).collect()
}

/// Sets and removes levels, all of them or none.
pub fn alter(call: &Call, broker: &str, configs: &[AlterableConfig], validate_only: bool) -> Result<(), LoggerError> {
    check_own_id(call, broker, "")?;
    let changes = configs.iter().map(change).collect::<Result<Vec<_>, _>>()?;
    if validate_only {
        return Ok(());
    }
    let levels = log_levels::of_process();
    let none = || "this broker runs inside another program, which has the log".to_owned();
    let done = levels.ok_or_else(none).and_then(|levels| levels.set(&changes));
    done.map_err(|why| (ErrorCode::INVALID_REQUEST, format!("Log levels cannot be changed: {why}")))?;
    let words = changes.iter().map(|(logger, level)| match level {
        Some(level) => format!("{logger} = {level}"),
        None => format!("{logger} as the part above it"),
    });
    tracing::info!("log levels were changed by a client: {}", words.collect::<Vec<_>>().join(", "));
    Ok(())
}

/// A logger with its new level; `None` removes it.
fn change(config: &AlterableConfig) -> Result<(&'static str, Option<LevelFilter>), LoggerError> {
    let name = &*config.name;
    let invalid = |words: String| (ErrorCode::INVALID_CONFIG, words);
    let operation = match config.config_operation {
        0 | 1 => config.config_operation,
        2 | 3 => {
            let word = if config.config_operation == 2 { "APPEND" } else { "SUBTRACT" };
            let words = format!("{word} operation is not allowed for the BROKER_LOGGER resource");
            return Err((ErrorCode::INVALID_REQUEST, words));
        }
        number => return Err((ErrorCode::INVALID_REQUEST, format!("Unknown operations type {number}"))),
    };
    let known = LOGGERS.into_iter().find(|logger| *logger == name);
    let logger =
        known.ok_or_else(|| invalid(format!("Logger {name} does not exist! There are: {}", LOGGERS.join(", "))))?;
    if operation == 1 {
        return match logger {
            ROOT => {
                let words = "Removing the log level of the root logger is not allowed";
                Err((ErrorCode::INVALID_REQUEST, words.to_owned()))
            }
            _ => Ok((logger, None)),
        };
    }
    let wanted = config.value.as_deref().unwrap_or_default();
    let level = LEVELS.iter().find(|(word, _)| *word == wanted).map(|(_, level)| *level);
    let names = LEVELS.map(|(word, _)| word).join(", ");
    let wrong = || {
        invalid(format!(
            "Cannot set the log level of {name} to {wanted} as it is not a supported log level. Valid log levels are {names}"
        ))
    };
    Ok((logger, Some(level.ok_or_else(wrong)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(name: &str, config_operation: i8, value: &str) -> Result<(&'static str, Option<LevelFilter>), ErrorCode> {
        let config = AlterableConfig { name: name.into(), config_operation, value: Some(value.into()) };
        change(&config).map_err(|(code, _)| code)
    }

    #[test]
    fn levels_are_set_and_removed_as_kafka_does() {
        assert_eq!(asked("chronik_api::groups", 0, "DEBUG"), Ok(("chronik_api::groups", Some(LevelFilter::DEBUG))));
        assert_eq!(asked("chronik_api::groups", 1, ""), Ok(("chronik_api::groups", None)));
        assert_eq!(asked("chronik_api::groups", 0, "LOUD"), Err(ErrorCode::INVALID_CONFIG));
        assert_eq!(asked("kafka.log.LogCleaner", 0, "DEBUG"), Err(ErrorCode::INVALID_CONFIG));
        assert_eq!(asked(ROOT, 1, ""), Err(ErrorCode::INVALID_REQUEST));
        assert_eq!(asked(ROOT, 2, "DEBUG"), Err(ErrorCode::INVALID_REQUEST));
    }
}
