//! A topic for one turn, deleted afterwards.

use crate::BenchError;
use crate::client::{create_topic, delete_topic};

pub struct OneTopic {
    bootstrap: String,
    pub name: String,
    /// The leaders of its partitions when it was created.
    pub leaders: Vec<i32>,
}

impl OneTopic {
    pub fn create(bootstrap: &str, name: String, partitions: i32, replicas: i32) -> Result<Self, BenchError> {
        let leaders = create_topic(bootstrap, &name, partitions, replicas)?;
        Ok(Self { bootstrap: bootstrap.to_owned(), name, leaders })
    }

    /// A method instead of `Drop`, so that a failure can be reported.
    pub fn delete(self) -> Result<(), BenchError> {
        Ok(delete_topic(&self.bootstrap, &self.name)?)
    }
}
