//! All that a node serves over HTTP.
//!
//! It reads the state of a running node, and changes it only through requests in the name of a caller. It does not start or
//! stop the node, and knows no command line. Begin at the routes in [`admin`].
//!
//! - [`http`]: connections, limits and routes, for all listeners.
//! - [`admin`]: the admin endpoint. [`metrics`]: the text of the metrics. [`bundle`]: a node's part of a bug report.
//! - [`observed`]: the health, status and metrics of this node. [`status`]: what it knows of the whole cluster. [`health`]: whether
//!   the cluster is healthy, and whether a node can stop.
//! - [`page`]: the views and changes of the console. [`console`]: serves them to people who log in.
//! - [`registry`]: the schema registry's listener. [`records`]: writes and reads records.

pub mod admin;
pub mod bundle;
pub mod console;
pub mod health;
pub mod http;
pub mod metrics;
pub mod observed;
pub mod page;
pub mod records;
pub mod registry;
pub mod status;
