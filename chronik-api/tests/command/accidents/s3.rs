//! A bucket in memory for the commands of a site.

use super::site::{Site, ensure, until};
use chronik_kit::s3;
use std::fs;
use std::ops::Deref;

pub struct S3(s3::S3);

impl Deref for S3 {
    type Target = s3::S3;

    fn deref(&self) -> &s3::S3 {
        &self.0
    }
}

impl S3 {
    /// Commands of this site reach it with `--config s3.toml`.
    pub fn start(site: &Site) -> Self {
        let server = s3::S3::listen().expect("a port");
        let config = format!("remote = {{ endpoint = \"http://{}\", credentials_file = \"s3.env\" }}", server.address);
        fs::write(site.path("s3.toml"), config).expect("written");
        fs::write(site.path("s3.env"), s3::CREDENTIALS).expect("written");
        Self(server)
    }

    /// Calls `begin`, and returns when a request with this beginning waits.
    pub fn pause<T>(&self, request: &'static str, begin: impl FnOnce() -> T) -> T {
        self.bucket().pauses_at = Some(request);
        let begun = begin();
        until(|| ensure(self.bucket().is_paused, || format!("there is no request {request}")));
        begun
    }
}
