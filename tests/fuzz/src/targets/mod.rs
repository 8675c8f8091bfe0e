//! The targets, one file each.

mod batches;
mod config;
mod frames;
mod http_reading;
mod http_writing;
mod kafka;
mod kerberos_rules;
mod listener;
mod log_files;
mod login;
mod plugin;
mod principal_rules;
mod raft;
mod replication;
mod sasl;
mod schemas;

use crate::target::Target;
use chronik_schema::Format;

/// All targets in the order of execution.
pub fn all() -> Vec<Box<dyn Target>> {
    vec![
        Box::new(kafka::Messages),
        Box::new(batches::Batches),
        Box::new(frames::Frames),
        Box::new(raft::Raft),
        Box::new(replication::Replication),
        Box::new(plugin::Plugins),
        Box::new(config::Configurations),
        Box::new(principal_rules::Rules),
        Box::new(kerberos_rules::Rules),
        Box::new(sasl::Sasl),
        Box::new(login::Login),
        Box::new(schemas::Schemas::new(Format::Avro)),
        Box::new(schemas::Schemas::new(Format::Protobuf)),
        Box::new(schemas::Schemas::new(Format::Json)),
        Box::new(schemas::Ids),
        Box::new(http_reading::Cursors),
        Box::new(http_reading::Queries),
        Box::new(http_writing::Bodies),
        Box::new(http_writing::Webhooks),
        Box::new(log_files::LogFiles),
        Box::new(listener::Listeners),
    ]
}

/// The corpus of a target in the repository; empty if its own seeds are sufficient.
pub fn corpus(name: &str) -> &'static str {
    match name {
        "kafka" => include_str!("../../corpus/kafka.txt"),
        "raft" => include_str!("../../corpus/raft.txt"),
        "log-files" => include_str!("../../corpus/log-files.txt"),
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::corpus::parse;
    use crate::run::execute;

    #[test]
    fn all_seeds_are_accepted_and_all_corpora_pass() {
        for target in all() {
            let seeds = target.seeds();
            assert!(!seeds.is_empty(), "{}", target.name());
            for seed in &seeds {
                let seen = execute(&*target, seed).map(|(seen, _)| seen.is_taken);
                assert_eq!(seen, Ok(true), "{}: {}", target.name(), crate::corpus::to_hex(seed));
            }
            for input in parse(corpus(target.name())).expect("corpus files hold hexadecimal lines") {
                let wrong = execute(&*target, &input).err();
                assert_eq!(wrong, None, "{}: {}", target.name(), crate::corpus::to_hex(&input));
            }
        }
    }
}
