//! The engines that stayed busy during a whole wait of a producer.

use crate::runtime::lock;
use chronik_core::time::Monotonic;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// For each such engine, the time until which it counts as hung. There is at most one entry for each configured engine.
#[derive(Default)]
pub struct HungEngines(Mutex<BTreeMap<String, Monotonic>>);

impl HungEngines {
    pub(crate) fn add(&self, engine: &str, until: Monotonic) {
        lock(&self.0).insert(engine.to_owned(), until);
    }

    pub(crate) fn contains(&self, engine: &str, now: Monotonic) -> bool {
        lock(&self.0).get(engine).is_some_and(|until| now < *until)
    }
}
