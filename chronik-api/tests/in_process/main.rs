//! Tests with brokers in this process. They are one program, because each test program takes seconds to build.

#[path = "../broker/mod.rs"]
mod broker;
#[path = "../executable/mod.rs"]
mod executable;
#[path = "../group_test/mod.rs"]
mod group_test;
#[path = "../producer/mod.rs"]
mod producer;

mod ack_latency;
mod admin;
mod audit_topic;
mod cluster_answers;
mod compaction;
mod compressed;
mod connection;
mod consumer_groups;
mod coordinators;
mod development;
mod documentation;
mod first_release;
mod flush;
mod members;
mod new_leader;
mod offsets;
mod opening;
mod page;
mod plugin;
mod polls;
mod positions;
mod quotas;
mod records;
mod records_by_command;
mod reopening;
mod replicas;
mod sasl;
mod small_container;
mod storage_engines;
mod tls;
mod transactions;
mod versions;
