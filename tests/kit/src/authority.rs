//! A certificate authority for tests. It writes certificates and keys as PEM files, like those that operators install.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, SigningKey, date_time_ymd,
};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// A certificate and its key.
#[derive(Clone, Debug)]
pub struct Files {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl Authority {
    pub fn new() -> Self {
        Self::until(2090)
    }

    /// An authority that expires at the beginning of this year.
    pub fn until(year: i32) -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(year, 1, 1);
        params.distinguished_name.push(DnType::CommonName, "authority of a test");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        // Python demands this, and the authority's identifier in each certificate.
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pem = params.self_signed(&key).expect("a certificate").pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Writes the authority's own certificate.
    pub fn write(&self, path: &Path) -> PathBuf {
        fs::write(path, &self.pem).expect("it can be written");
        path.to_owned()
    }

    /// Writes a certificate for these host names as `NAME.pem`, and its key as `NAME.key`. Its subject is `O=Test,CN=NAME`.
    pub fn issue(&self, home: &Path, name: &str, hosts: &[&str]) -> Files {
        self.issue_until(home, name, hosts, 2090)
    }

    /// Like [`Authority::issue`], for a certificate that expires at the beginning of this year.
    pub fn issue_until(&self, home: &Path, name: &str, hosts: &[&str], year: i32) -> Files {
        self.issue_for(home, name, hosts, 2001..year)
    }

    /// Like [`Authority::issue`], for a certificate that is valid from the beginning of one year to that of another.
    pub fn issue_for(&self, home: &Path, name: &str, hosts: &[&str], years: Range<i32>) -> Files {
        let key = KeyPair::generate().expect("a key");
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).expect("host names");
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::OrganizationName, "Test");
        params.distinguished_name.push(DnType::CommonName, name);
        (params.not_before, params.not_after) = (date_time_ymd(years.start, 1, 1), date_time_ymd(years.end, 1, 1));
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&key, &self.issuer).expect("a certificate");
        let files = Files { cert: home.join(format!("{name}.pem")), key: home.join(format!("{name}.key")) };
        // A running broker may read the files between the two writes, as in reality.
        fs::write(&files.key, key.serialize_pem()).expect("it can be written");
        fs::write(&files.cert, certificate.pem()).expect("it can be written");
        files
    }
}

impl Authority {
    /// Like [`Authority::issue`], for an X.509 certificate of version 1, which has no extensions.
    pub fn issue_version_1(&self, home: &Path, name: &str) -> Files {
        let files = self.issue(home, name, &[]);
        let pem = pem::parse(fs::read(&files.cert).expect("it exists")).expect("PEM");
        let certificate = content(pem.contents());
        let (signed, algorithm) = (&certificate[..element(certificate)], &certificate[element(certificate)..]);
        let (mut left, mut fields) = (content(signed), Vec::new());
        while !left.is_empty() {
            let (field, rest) = left.split_at(element(left));
            // The version and the extensions.
            if !matches!(field[0], 0xa0 | 0xa3) {
                fields.extend_from_slice(field);
            }
            left = rest;
        }
        let signed = encoded(0x30, &fields);
        let signature = self.issuer.key().sign(&signed).expect("a signature");
        let algorithm = &algorithm[..element(algorithm)];
        let signature = encoded(0x03, &[&[0], &*signature].concat());
        let certificate = encoded(0x30, &[&*signed, algorithm, &*signature].concat());
        fs::write(&files.cert, pem::encode(&pem::Pem::new("CERTIFICATE", certificate))).expect("it can be written");
        files
    }
}

/// The length of the first element of DER, and where its content begins.
fn bounds(der: &[u8]) -> (usize, usize) {
    let (from, length) = match der[1] {
        short @ 0..0x80 => (2, usize::from(short)),
        long => {
            let from = 2 + usize::from(long & 0x7f);
            (from, der[2..from].iter().fold(0, |length, byte| length << 8 | usize::from(*byte)))
        }
    };
    (from, from + length)
}

fn content(der: &[u8]) -> &[u8] {
    let (from, end) = bounds(der);
    &der[from..end]
}

fn element(der: &[u8]) -> usize {
    bounds(der).1
}

fn encoded(tag: u8, content: &[u8]) -> Vec<u8> {
    let [high, low] = (content.len() as u16).to_be_bytes();
    let length: &[u8] = match content.len() {
        0..0x80 => &[low],
        0x80..0x100 => &[0x81, low],
        _ => &[0x82, high, low],
    };
    [&[tag], length, content].concat()
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}
