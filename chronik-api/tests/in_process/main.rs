//! Tests with brokers in this process. They are one program, because each test program takes seconds to build.
//!
//! No test here may start a process. Until that executes its program, it holds the ports and the locked directories of all brokers, so
//! that a broker that restarts in this moment fails.

#[path = "../broker/mod.rs"]
mod broker;
#[path = "../group_test/mod.rs"]
mod group_test;
#[path = "../producer/mod.rs"]
mod producer;

mod ack_latency;
mod admin;
mod audit_topic;
mod busy_engine;
mod cluster;
mod cluster_answers;
mod compaction;
mod compressed;
mod connection;
mod consumer_groups;
mod coordinators;
mod data_sets;
mod development;
mod documentation;
mod first_batches;
mod flush;
mod forwarded_callers;
mod groups;
mod http_reading;
mod http_writing;
mod idle_partitions;
mod late_requests;
mod log_dirs;
mod many_transactions;
mod members;
mod memory_retention;
mod mirrored_logs;
mod new_leader;
mod offsets;
mod opening;
mod page;
mod polls;
mod positions;
mod quotas;
mod records;
mod registry;
mod registry_routes;
mod reopening;
mod replicas;
mod sasl;
mod share_groups;
mod share_lag;
mod storage_engines;
mod texts;
mod tiers;
mod tiers_on_full_disk;
mod tls;
mod transaction_changes;
mod transactions;
mod undo;
mod validation;
mod versions;
