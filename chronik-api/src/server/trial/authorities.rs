//! Warns if the certificates of Kafka's clients also open the admin endpoint, which has no ACLs for most of its data.

use super::Finding;
use crate::config::{ClientAuth, Config, ServerTls};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

pub(super) fn check(config: &Config) -> Option<Finding> {
    if !config.admin.enabled {
        return None;
    }
    let of_admin = trusted(&config.admin.tls);
    let is_shared = |tls: &ServerTls| trusted(tls).iter().any(|authority| of_admin.contains(authority));
    let (section, _) = config.listeners_with_sections().into_iter().find(|(_, listener)| is_shared(&listener.tls))?;
    let what = format!(
        "has an authority of {section}.tls.ca, so each Kafka client with its certificate sees the names of all topics and \
         groups, and gets the bundle, without ACLs. Use another authority, or admin.tls.client_certificates"
    );
    Some(Finding { key: "admin.tls.ca".into(), what, is_problem: false })
}

/// The authorities whose clients are accepted. Another step reports files that cannot be read.
fn trusted(tls: &ServerTls) -> Vec<CertificateDer<'static>> {
    let file = tls.ca.as_ref().filter(|_| tls.client_auth != ClientAuth::None);
    let certificates = file.and_then(|file| CertificateDer::pem_file_iter(file).ok());
    certificates.into_iter().flatten().filter_map(Result::ok).collect()
}
