//! Runs a storage engine in a process of its own: for a plug-in with `isolation = "process"`, and for a shadow.
//!
//! [`chronik_plugin_isolation`] carries the calls between the two processes. The parts here need the configuration or the host:
//! [`child`] starts the engine, and [`chronik_node::supervisor::IsolatedEngine`] restarts and upgrades its process.

pub mod child;
