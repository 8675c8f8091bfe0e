//! The clients of S3, Google Cloud Storage and Azure Blob Storage.

use super::credentials::{AWS, AZURE, GOOGLE};
use super::http::Http;
use super::{Credentials, OpenError, Options};
use chronik_http::Proxy;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};
use std::sync::Arc;
use std::time::Duration;

/// Hides single failures, such as a 503 or a closed connection. The broker repeats and reports longer ones.
pub const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(1), base: 2.0 },
    max_retries: 2,
    retry_timeout: Duration::from_secs(10),
};
/// `object_store` prefers this file in the home directory to the metadata service.
const GCLOUD_LOGIN: &str = ".config/gcloud/application_default_credentials.json";

/// What only some buckets need. The fields are keys of `[remote]`, with the values of `object_store`.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    pub virtual_hosted: bool,
    pub checksum: Option<String>,
    pub encryption: Option<String>,
    pub kms_key: Option<String>,
    pub kms_bucket_key: Option<bool>,
    pub identity: Option<String>,
    pub proxy: Proxy,
}

impl BucketOptions {
    /// The settings of `object_store`. A provider refuses those of another.
    pub(crate) fn settings(&self) -> Vec<(String, String)> {
        let is_resource = self.identity.as_ref().is_some_and(|identity| identity.starts_with('/'));
        let all = [
            ("virtual_hosted_style_request", self.virtual_hosted.then(|| true.to_string())),
            ("checksum_algorithm", self.checksum.clone()),
            ("server_side_encryption", self.encryption.clone()),
            ("sse_kms_key_id", self.kms_key.clone()),
            ("sse_bucket_key_enabled", self.kms_bucket_key.map(|is_used| is_used.to_string())),
            (if is_resource { "msi_resource_id" } else { "client_id" }, self.identity.clone()),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

pub fn open(
    scheme: &str,
    bucket: &str,
    options: &Options,
    more: &BucketOptions,
    retry: RetryConfig,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let Options { region, account, credentials, .. } = options;
    let endpoint = options.endpoint.as_deref().map(checked_endpoint).transpose()?;
    let unusable = |why| OpenError::new(credentials.key(), why);
    let client = Http::new(options.tls.clone(), more.proxy.clone());
    // The builders have the same methods, but no common trait.
    macro_rules! build {
        ($builder:expr, $methods:expr, $($name:literal = $value:expr),*) => {{
            let mut builder = $builder.with_http_connector(client).with_retry(retry);
            let others = [$($value.map(|value: &str| ($name.to_owned(), value.to_owned()))),*].into_iter().flatten();
            for (name, value) in credentials.settings($methods)?.into_iter().chain(others).chain(more.settings()) {
                builder = builder.with_config(name.parse().map_err(unusable)?, value);
            }
            Ok(Arc::new(builder.build().map_err(unusable)?))
        }};
    }
    match scheme {
        "s3" => {
            let with_bucket = endpoint.filter(|_| more.virtual_hosted).map(|it| of_bucket(it, bucket)).transpose()?;
            let endpoint = with_bucket.as_deref().or(endpoint);
            // Signing the payload would take more processor time than all the rest of an upload. Chunks have checksums.
            let builder = AmazonS3Builder::new().with_bucket_name(bucket).with_unsigned_payload(true);
            build!(builder.with_disable_bulk_delete(true), AWS, "region" = region.as_deref(), "endpoint" = endpoint)
        }
        "gs" => {
            let login = std::env::home_dir().map(|home| home.join(GCLOUD_LOGIN));
            if let (Credentials::Instance, Some(login)) = (credentials, login.filter(|login| login.exists())) {
                let why = format!("{} would be used instead of the metadata service. Remove it", login.display());
                return Err(OpenError::new(credentials.key(), why));
            }
            let builder = GoogleCloudStorageBuilder::new().with_bucket_name(bucket).with_disable_bulk_delete(true);
            // Only this builder begins with `allow_http`, which would keep all requests from the proxy.
            build!(builder.with_client_options(ClientOptions::new()), GOOGLE, "base_url" = endpoint)
        }
        "az" => {
            let builder = MicrosoftAzureBuilder::new().with_container_name(bucket);
            build!(builder, AZURE, "account_name" = account.as_deref(), "endpoint" = endpoint)
        }
        _ => Err(OpenError::new("remote.url", "it begins with none of s3://, gs://, az:// and file://")),
    }
}

fn checked_endpoint(endpoint: &str) -> Result<&str, OpenError> {
    let is_plain = |uri: http::Uri| {
        matches!(uri.scheme_str(), Some("http" | "https")) && uri.query().is_none() && !endpoint.contains('@')
    };
    match endpoint.parse().is_ok_and(is_plain) {
        true => Ok(endpoint.trim_end_matches('/')),
        false => Err(OpenError::new("remote.endpoint", "write https://HOST:PORT or http://HOST:PORT, without a user")),
    }
}

/// The endpoint with the bucket in front of its host.
pub(crate) fn of_bucket(endpoint: &str, bucket: &str) -> Result<String, OpenError> {
    let (scheme, rest) = endpoint.split_once("://").unwrap_or_default();
    let host = rest.split([':', '/']).next().unwrap_or_default();
    if host.starts_with('[') || host.parse::<std::net::Ipv4Addr>().is_ok() {
        let why = format!("remote.endpoint {endpoint} has an IP address. Write a host name there");
        return Err(OpenError::new("remote.virtual_hosted", why));
    }
    Ok(format!("{scheme}://{bucket}.{rest}"))
}
