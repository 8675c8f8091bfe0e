//! Creates the object store of tiered storage, or that of a backup.

use super::Purpose;
use chronik_admin::tls as client;
use chronik_config::{Config, RemoteCredentials};
use chronik_core::causes::with_causes;
use chronik_core::remote::store::RemoteStore;
use chronik_http::Proxy;
use chronik_storage_remote::backups::Bucket;
use chronik_storage_remote::{BucketOptions, Credentials, OpenError, Options};
use std::sync::Arc;

/// The file of `remote.cache_bytes` in the data directory.
const CACHE_FILE: &str = "remote-cache";

/// `None` without `remote.url`. Only a store for serving uses the data directory, which this process must own then.
pub fn store(config: &Config, purpose: Purpose) -> Result<Option<Arc<dyn RemoteStore>>, OpenError> {
    let Some(url) = config.remote.url.clone() else { return Ok(None) };
    let (options, bucket) = options(url, config, purpose)?;
    chronik_storage_remote::open_with(&options, &bucket).map(Some)
}

/// A second client of that store, for replication. Producers wait for it, so its threads have the usual priority.
pub fn for_replication(config: &Config) -> Result<Option<Arc<dyn RemoteStore>>, OpenError> {
    let Some(url) = config.remote.url.clone().filter(|_| config.is_cluster()) else { return Ok(None) };
    let (options, bucket) = options(url, config, Purpose::Serve)?;
    chronik_storage_remote::open_with(&Options { cache: None, prepare_thread: || {}, ..options }, &bucket).map(Some)
}

/// The bucket of a backup, with the credentials and the other keys of `[remote]`.
pub fn for_backups(url: String, config: &Config) -> Result<Bucket, OpenError> {
    warn_command_of_skipped(config);
    let (options, bucket) = options(url, config, Purpose::Trial)?;
    Bucket::open(&options, &bucket)
}

/// Prints the skipped certificates of `remote.ca`, for a command that opens the store.
pub fn warn_command_of_skipped(config: &Config) {
    config.remote.ca.as_deref().into_iter().for_each(client::warn_of_skipped);
}

fn options(url: String, config: &Config, purpose: Purpose) -> Result<(Options, BucketOptions), OpenError> {
    let remote = &config.remote;
    let credentials = match remote.credentials {
        RemoteCredentials::File => Credentials::File(remote.credentials_file.clone().unwrap_or_default()),
        RemoteCredentials::Instance => Credentials::Instance,
        RemoteCredentials::Environment => {
            let texts =
                std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
            Credentials::Environment(texts.collect())
        }
    };
    let is_plain = url.starts_with("file:") || remote.endpoint.as_ref().is_some_and(|it| it.starts_with("http:"));
    let tls = match remote.ca.as_deref() {
        // Only a provider of credentials may need the authorities.
        None if is_plain => client::with_any_system_authorities(),
        ca => client::config_without_warnings(ca, None),
    };
    let has_cache = purpose == Purpose::Serve && config.has_data_dir();
    let options = Options {
        url,
        region: remote.region.clone(),
        account: remote.account.clone(),
        endpoint: remote.endpoint.clone(),
        credentials,
        tls: tls.map_err(|why| OpenError::new("remote.ca", with_causes(&why)))?,
        request_timeout: remote.request_timeout_ms.duration(),
        prepare_thread: chronik_runtime::lower_priority,
        cache: has_cache.then(|| (config.node.data_dir.join(CACHE_FILE), remote.cache_bytes.as_u64())),
    };
    let bucket = BucketOptions {
        virtual_hosted: remote.virtual_hosted,
        checksum: remote.checksum.map(|checksum| checksum.to_string()),
        encryption: remote.encryption.map(|encryption| encryption.to_string()),
        kms_key: remote.kms_key.clone(),
        kms_bucket_key: remote.kms_bucket_key,
        identity: remote.identity.clone(),
        proxy: Proxy::new(remote.proxy.as_deref()).map_err(|why| OpenError::new("remote.proxy", why))?,
    };
    Ok((options, bucket))
}
