//! Connections to HTTP servers: object stores, OAuth providers, schema registries and admin ports. Only chronik's crates use it.
//!
//! **Invariant:** a proxy is used only where the operator has asked for it. Its login is in no message, and goes to no other server.

pub mod client;
mod connector;
mod proxy;
mod stream;
#[cfg(test)]
mod tests;

pub use {connector::Connector, proxy::Proxy, stream::Stream};
