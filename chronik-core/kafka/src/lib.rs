//! Serves Kafka's requests, and starts the parts of a node in order.
//!
//! The broker and the simulator give it streams, disks and configuration. It knows no listener, HTTP route or command line.
//! Begin at [`dispatch`] for a request, or at [`start`] for a node.
//!
//! - [`connection`] reads requests (`frames`), [`requests`] keeps their responses in order, and [`send`] sends them. [`stream`]: plain
//!   connections and those with [`tls`]. [`file_parts`]: parts of responses in log files.
//! - `connections`: the table of all connections, with their counters.
//! - [`dispatch`] decodes a request and finds its handler. [`answer`]: the results of requests.
//! - [`forwarded`]: serves requests that other brokers have forwarded.
//! - [`handler`]: the trait for handlers; [`handlers`]: one file per API. [`operations`]: what Kafka has no API for.
//! - [`limits`]: names the limits behind errors. [`nodes`], [`authorized`]: parts of several responses.
//! - [`context`]: the context of a request. [`authorizer`], [`rights`]: what clients may do.
//!   [`last_topic`]: remembers decisions. [`quotas`]: slows down clients that exceed their quotas.
//! - [`resolve`]: looks up topics and partitions. [`fetch_sessions`], [`reading`], [`recode`]: parts of Fetch and Produce. [`coordination`],
//!   [`committing`]: parts of the group APIs. [`transactional`]: parts of the APIs of transactions.
//!   [`commit_hold`]: delays commits for a backup. [`failover`]: delays Metadata responses until a lost node is fenced.
//!   [`first_batches`]: keeps a new producer's batches in order. [`share_lag`]: the lag of share groups, for metrics.
//! - `late_requests`: refuses requests of transactions from connections that their client has given up.
//! - [`validation`]: checks produced records against their schemas.
//! - `internal_topics`: creates the topics of streams groups. `group_lag`: the lag in the partitions of other nodes.
//! - [`shares`]: the share partitions that this broker leads. [`own_requests`]: requests of this broker itself.
//! - [`registry`]: asks the schema registry in the name of a client. `callers`: sends requests to any node in the name of one.
//! - `broker`: the state that all handlers share. `authentication`: SASL requests. `audited`: audit events.
//! - `undo`: operations on soft-deleted data. `move_report`: reports of replica moves. `loggers`: log levels.
//! - `redirects`: notices consumers that ignore their preferred replica. `platform`: the calls that only Linux has.

pub mod answer;
pub mod audited;
pub mod authentication;
mod authorized;
pub mod authorizer;
pub mod broker;
pub mod callers;
pub mod commit_hold;
mod committing;
pub mod connection;
pub mod connections;
pub mod context;
mod coordination;
pub mod dispatch;
mod failover;
mod fetch_sessions;
pub mod file_parts;
pub mod first_batches;
pub mod forwarded;
mod frames;
pub mod group_lag;
pub mod handler;
pub mod handlers;
mod internal_topics;
mod last_topic;
mod late_requests;
mod limits;
mod loggers;
mod move_report;
mod nodes;
pub mod operations;
pub mod own_requests;
mod platform;
pub mod quotas;
mod reading;
pub mod recode;
mod redirects;
pub mod registry;
pub mod requests;
pub mod resolve;
pub mod rights;
mod send;
pub mod share_lag;
pub mod shares;
pub mod start;
pub mod stream;
pub mod tls;
mod transactional;
pub mod undo;
mod validation;
