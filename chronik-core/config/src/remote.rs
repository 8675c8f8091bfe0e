//! The configuration of tiered storage.

use super::setting::{choice, section};
use super::units::{ByteSize, Millis};
use super::validate::Conflict;
use std::path::PathBuf;

const DAY_MS: i64 = 86_400_000;

section! {
    /// The object store for the older records of topics with `remote.storage.enable`. All nodes need the same store.
    pub struct Remote {
        /// "s3://bucket/prefix", "gs://bucket/prefix", "az://container/prefix" or "file:///directory". The bucket or the directory
        /// must exist. Without it there is no tiered storage.
        url: Option<String> = None;
        /// The region of an S3 bucket. With `endpoint` the default is "us-east-1".
        region: Option<String> = None;
        /// The storage account of an Azure container.
        account: Option<String> = None;
        /// The address of a compatible store, like "https://s3.example.com:9000".
        endpoint: Option<String> = None;
        /// For S3: put the bucket in front of the host name, as in "https://bucket.s3.example.com", instead of into the path.
        virtual_hosted: bool = false;
        /// For S3: the checksum that is sent with each write. A bucket with Object Lock requires one.
        checksum: Option<RemoteChecksum> = None;
        /// For S3: the server-side encryption that each write asks for. Without it the default of the bucket applies.
        encryption: Option<RemoteEncryption> = None;
        /// The id or ARN of the key for an `encryption` with KMS. Default: the key that AWS manages.
        kms_key: Option<String> = None;
        /// Whether the `encryption` "aws:kms" uses a bucket key, which saves requests to KMS. Default: as set for the bucket.
        kms_bucket_key: Option<bool> = None;
        /// A PEM file with the authorities that have signed the store's certificate. Default: those of the system.
        ca: Option<PathBuf> = None;
        /// The HTTP proxy for the store: "http://HOST:PORT", or "environment" for HTTPS_PROXY, HTTP_PROXY and NO_PROXY.
        proxy: Option<String> = None;
        /// Where the credentials come from: "file" (`credentials_file`), "environment" (the provider's usual variables) or
        /// "instance" (the metadata service of the machine). No other source is tried.
        credentials: RemoteCredentials = RemoteCredentials::File;
        /// A file with the provider's variables as lines of NAME=value, or the JSON key of a Google service account.
        credentials_file: Option<PathBuf> = None;
        /// For Azure with the `credentials` "instance": the client id or the resource id of a user-assigned managed identity.
        identity: Option<String> = None;
        /// Memory for objects that are being uploaded, and for chunks that are being read: half for each. An object has an
        /// eighth of this size, and at most 32 MiB.
        memory_bytes: ByteSize = ByteSize::mib(256), ByteSize::MIB..=ByteSize::GIB * 64;
        /// The size of the file in the data directory for chunks that were downloaded repeatedly; 0 turns it off.
        cache_bytes: ByteSize = ByteSize::mib(1024), 0..=ByteSize::GIB << 14;
        /// How much this node uploads per second, so that uploads do not slow down producers; −1 means no limit.
        upload_bytes_per_second: ByteSize = ByteSize::mib(256), -1..=i64::MAX;
        /// How long a request to the store may make no progress. A slow transfer may take longer.
        request_timeout_ms: Millis = Millis(60_000), 100..=DAY_MS;
        /// How long an object stays at least after it was removed from its manifest, for reads that have begun.
        delete_delay_ms: Millis = Millis(600_000), 100..=DAY_MS;
        /// How often changed metadata and offsets of groups are uploaded, for `chronik remote restore`.
        state_interval_ms: Millis = Millis(60_000), 1_000..=DAY_MS;
    }
}

choice! {
    /// The source of the credentials for the object store.
    pub enum RemoteCredentials {
        /// `remote.credentials_file`.
        File = "file",
        /// The variables of the process.
        Environment = "environment",
        /// The metadata service of the machine.
        Instance = "instance",
    }
}

choice! {
    /// The checksum of a write to S3.
    pub enum RemoteChecksum {
        /// Most compatible stores know it.
        Sha256 = "sha256",
        /// It takes less processor time.
        Crc64Nvme = "crc64nvme",
    }
}

choice! {
    /// The server-side encryption of S3.
    pub enum RemoteEncryption {
        /// SSE-S3.
        Aes256 = "AES256",
        /// SSE-KMS.
        Kms = "aws:kms",
        /// DSSE-KMS.
        KmsTwice = "aws:kms:dsse",
    }
}

impl Remote {
    pub(super) fn conflicts(&self, found: &mut Vec<Conflict>) {
        found.extend(proxy_conflict("remote.proxy", self.proxy.as_deref()));
        let mut add =
            |key: &str, what: &str, suggestion: &str| found.push(Conflict::new(&[key, "remote.url"], what, suggestion));
        let scheme = match self.url.as_deref().map(|url| url.split_once("://")) {
            None => "",
            Some(Some(("file", path))) if path.starts_with('/') => "file",
            Some(Some((scheme @ ("s3" | "gs" | "az"), path))) if is_bucket(path) => scheme,
            Some(_) => {
                let forms = "Write s3://bucket/prefix, gs://bucket/prefix, az://container/prefix or file:///directory.";
                return add("remote.url", "is not the address of a bucket or a directory", forms);
            }
        };
        let (is_cloud, uses_file) = (!matches!(scheme, "" | "file"), self.credentials == RemoteCredentials::File);
        for (key, is_set, applies) in [
            ("remote.region", self.region.is_some(), scheme == "s3"),
            ("remote.account", self.account.is_some(), scheme == "az"),
            ("remote.endpoint", self.endpoint.is_some(), is_cloud),
            ("remote.virtual_hosted", self.virtual_hosted, scheme == "s3"),
            ("remote.checksum", self.checksum.is_some(), scheme == "s3"),
            ("remote.encryption", self.encryption.is_some(), scheme == "s3"),
            (
                "remote.identity",
                self.identity.is_some(),
                scheme == "az" && self.credentials == RemoteCredentials::Instance,
            ),
            ("remote.ca", self.ca.is_some(), is_cloud),
            ("remote.proxy", self.proxy.is_some(), is_cloud),
            ("remote.credentials", !uses_file, is_cloud),
            ("remote.credentials_file", self.credentials_file.is_some(), is_cloud && uses_file),
        ] {
            if is_set && !applies {
                add(key, "has no effect with these values of remote.url and remote.credentials", "Remove it.");
            }
        }
        let uses_kms = self.encryption.is_some_and(|encryption| encryption != RemoteEncryption::Aes256);
        for (key, is_unused) in [
            ("remote.kms_key", self.kms_key.is_some() && !uses_kms),
            ("remote.kms_bucket_key", self.kms_bucket_key.is_some() && self.encryption != Some(RemoteEncryption::Kms)),
        ] {
            if is_unused {
                add(
                    key,
                    "has no effect with this value of remote.encryption",
                    "Set that to \"aws:kms\", or remove the key.",
                );
            }
        }
        if is_cloud && uses_file && self.credentials_file.is_none() {
            let sources = "Name a file, or set remote.credentials to \"environment\" or \"instance\".";
            add("remote.credentials_file", "is missing", sources);
        }
        if scheme == "s3" && self.region.is_none() && self.endpoint.is_none() {
            add(
                "remote.region",
                "is missing",
                "Write the region of the bucket, or remote.endpoint for a compatible store.",
            );
        }
        if scheme == "az" && self.account.is_none() {
            add("remote.account", "is missing", "Write the name of the storage account.");
        }
        if self.upload_bytes_per_second.0 == 0 {
            add(
                "remote.upload_bytes_per_second",
                "is 0",
                "Write -1 for no limit. remote.log.copy.disable stops the uploads of a topic.",
            );
        }
    }
}

/// The connector checks the rest. Without a scheme, a login would not be recognized as a secret.
pub(super) fn proxy_conflict(key: &str, proxy: Option<&str>) -> Option<Conflict> {
    let forms = "Write http://HOST:PORT, also for HTTPS, or \"environment\".";
    let is_wrong = proxy.is_some_and(|it| it != "environment" && !it.starts_with("http://"));
    is_wrong.then(|| Conflict::new(&[key], "is not the address of an HTTP proxy", forms))
}

/// Whether this is the name of a bucket with an optional prefix. It has no user, port or options.
fn is_bucket(path: &str) -> bool {
    let name = path.split('/').next().unwrap_or_default();
    !name.is_empty()
        && name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
        && !path.contains(['?', '#'])
}
