//! The configuration that lets a topic replicate through the object store ([`crate::remote::stream`]).

use super::InvalidConfig;
use crate::metadata::Image;
use crate::names;
use std::collections::BTreeMap;

pub const REPLICATION_VIA: &str = "chronik.replication.via";

/// Checks the configuration of a new or changed topic.
pub fn check_via(image: &Image, name: &str, configs: &BTreeMap<String, String>) -> Result<(), InvalidConfig> {
    if !configs.contains_key(REPLICATION_VIA) {
        return Ok(());
    }
    let was_set = image.topic(name).is_some_and(|topic| topic.config.is_via_store);
    let begins = image.effective_config(configs).is_via_store && !was_set;
    let why = if begins && names::is_internal(name) {
        format!(
            "{REPLICATION_VIA}=store cannot be set for the internal topic {name}: all its clients would wait for the store."
        )
    } else if begins && !image.defaults().has_remote_store {
        format!("{REPLICATION_VIA}=store needs an object store. Set remote.url in the configuration of all nodes.")
    } else {
        return Ok(());
    };
    Err(InvalidConfig::Conflict(why))
}
