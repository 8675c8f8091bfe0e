//! Records over HTTP, with real clients.

mod clients;
mod proxy;
mod readers;
