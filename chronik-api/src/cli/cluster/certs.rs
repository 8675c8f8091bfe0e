//! `chronik cluster certs`: creates a certificate authority and a certificate per node, and renews the certificates, for
//! trials and small private clusters. With another authority, a node's certificate must contain the URI
//! `urn:chronik:node:ID` and be valid for both client and server authentication.
//!
//! A renewed certificate has the same private key. So only one file is replaced, and a crash leaves the old or the new
//! certificate, both with their key.

use crate::cli::cannot;
use chronik_admin::failure::Failure;
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_link::tls::files::Authorities;
use chronik_link::tls::{Credentials, NODE_URI, Validity};
use chronik_node::certificates::WARN_DAYS;
use chronik_node::tls::host_names::Hosts;
use clap::Args;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, SerialNumber,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The nodes and hosts without options.
const NODES: [i32; 3] = [1, 2, 3];
const HOSTS: [&str; 2] = ["127.0.0.1", "localhost"];
/// How long a new authority is valid. To change an authority takes several steps on every node.
const AUTHORITY_DAYS: u32 = 3_650;
/// How long new certificates of nodes are valid without `--days`.
const NODE_DAYS: u32 = 730;
const DAY: Duration = Duration::from_secs(86_400);
/// Clocks may differ: a new certificate is valid from this time ago.
const BACKDATED: Duration = Duration::from_secs(3_600);

#[derive(Args, Debug)]
pub(in crate::cli) struct CertsArgs {
    /// Directory for the files; created if it is missing
    directory: PathBuf,
    /// Ids of the nodes [default: 1,2,3 and those with a certificate in the directory]
    #[arg(long, value_delimiter = ',')]
    nodes: Option<Vec<i32>>,
    /// Host names and addresses of all nodes [default: those of the former certificate, or 127.0.0.1,localhost]
    #[arg(long, value_delimiter = ',')]
    hosts: Option<Vec<String>>,
    /// Days for which new certificates are valid
    #[arg(long, default_value_t = NODE_DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
    /// Renew the certificates of all these nodes, and not only those that expire within 30 days
    #[arg(long)]
    renew: bool,
}

pub(super) fn run(args: &CertsArgs) -> Result<(), Failure> {
    let done = update(args)?;
    let mut out = io::stdout();
    for Done { name, what, until } in &done {
        let what = match what {
            What::Made => "was made",
            What::Renewed => "was renewed",
            What::Kept => "was kept",
        };
        writeln!(out, "{name} {what}, valid until {until}")?;
    }
    if done.iter().any(|done| done.what == What::Renewed) {
        writeln!(out, "\nInstall the renewed certificates over the old ones. The nodes use them without a restart.")?;
    }
    if !done.iter().any(|done| done.what == What::Made) {
        return Ok(());
    }
    let at = |name: &str| args.directory.join(name).display().to_string();
    let node = args.nodes.iter().flatten().next().copied().unwrap_or(1);
    writeln!(out, "\nThe authority's certificate is {}; its key, {}, is needed only", at("ca.pem"), at("ca.key"))?;
    writeln!(out, "to make and renew certificates: keep it away from the nodes. Write into the")?;
    writeln!(out, "configuration of node {node}:\n\n[cluster.tls]")?;
    for (key, file) in
        [("cert", format!("node-{node}.pem")), ("key", format!("node-{node}.key")), ("ca", "ca.pem".into())]
    {
        writeln!(out, "{key} = \"{}\"", at(&file))?;
    }
    Ok(())
}

/// Creates `ca.pem`, `ca.key`, and `node-ID.pem`, `node-ID.key` for each node.
pub(in crate::cli) fn make(directory: PathBuf, nodes: Vec<i32>) -> Result<(), Failure> {
    let hosts = Some(HOSTS.map(str::to_owned).to_vec());
    update(&CertsArgs { directory, nodes: Some(nodes), hosts, days: NODE_DAYS, renew: false }).map(drop)
}

/// What happened to a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Made,
    Renewed,
    Kept,
}

#[derive(Debug)]
struct Done {
    /// The name of the file.
    name: String,
    what: What,
    /// The date of the expiry.
    until: String,
}

/// Creates what is missing, and renews what expires soon.
fn update(args: &CertsArgs) -> Result<Vec<Done>, Failure> {
    let directory = &args.directory;
    fs::create_dir_all(directory).map_err(cannot("make", directory))?;
    let (authority, made) = Authority::open(directory)?;
    let mut done = vec![made];
    let nodes: BTreeSet<i32> = match &args.nodes {
        Some(nodes) => nodes.iter().copied().collect(),
        None => nodes_in(directory).map_err(cannot("read", directory))?.chain(NODES).collect(),
    };
    for node in nodes {
        done.push(authority.certify(node, args)?);
    }
    Ok(done)
}

/// The nodes with a certificate in this directory.
fn nodes_in(directory: &Path) -> io::Result<impl Iterator<Item = i32>> {
    let node = |entry: fs::DirEntry| {
        entry.file_name().to_str()?.strip_prefix("node-")?.strip_suffix(".pem")?.parse::<i32>().ok()
    };
    Ok(fs::read_dir(directory)?.flatten().filter_map(node))
}

struct Authority {
    certificate: PathBuf,
    issuer: Issuer<'static, KeyPair>,
    /// Certificates cannot be valid for longer.
    until: SystemTime,
}

impl Authority {
    /// Reads the authority in this directory, or creates one.
    fn open(directory: &Path) -> Result<(Self, Done), Failure> {
        let (certificate, key) = (directory.join("ca.pem"), directory.join("ca.key"));
        let what = match (certificate.exists(), key.exists()) {
            (true, true) => What::Kept,
            (true, false) => {
                return Err(Failure::failed(format!(
                    "{} has the certificate of an authority, but not its key: copy ca.key there. For a new authority, name \
                     another directory",
                    directory.display()
                )));
            }
            (false, has_key) => {
                let pair = if has_key { read_key(&key)? } else { new_key(&key)? };
                let pem = Self::sign_itself(&pair).map_err(cannot("make", &certificate))?;
                replace(&certificate, &pem, PUBLIC)?;
                What::Made
            }
        };
        let pem = fs::read_to_string(&certificate).map_err(cannot("read", &certificate))?;
        let validity = validity(&certificate)?;
        let issuer = Issuer::from_ca_cert_pem(&pem, read_key(&key)?).map_err(cannot("read", &certificate))?;
        let until = time_of(&validity);
        Ok((Self { certificate, issuer, until }, Done { name: "ca.pem".into(), what, until: validity.date }))
    }

    fn sign_itself(key: &KeyPair) -> Result<String, rcgen::Error> {
        let mut params = CertificateParams::default();
        // Clients that trust two authorities with the same name may try only one of them.
        let id = chronik_core::text::hex(params.key_identifier(key).iter().take(4));
        params.distinguished_name = name(&format!("chronik cluster authority {id}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let now = SystemTime::now();
        (params.not_before, params.not_after) = ((now - BACKDATED).into(), (now + DAY * AUTHORITY_DAYS).into());
        Ok(params.self_signed(key)?.pem())
    }

    /// Makes a certificate for the node, unless there is one that can be kept.
    fn certify(&self, node: i32, args: &CertsArgs) -> Result<Done, Failure> {
        let name = format!("node-{node}.pem");
        let (certificate, key) = (args.directory.join(&name), args.directory.join(format!("node-{node}.key")));
        let (has_certificate, has_key) = (certificate.exists(), key.exists());
        let former = if has_certificate { hosts_of(&certificate) } else { Vec::new() };
        let what = match has_certificate && has_key {
            true if !args.renew && self.is_current(node, &certificate, &key) => What::Kept,
            true => What::Renewed,
            false => What::Made,
        };
        if what != What::Kept {
            let pair = if has_key { read_key(&key)? } else { new_key(&key)? };
            let defaults = || HOSTS.map(str::to_owned).to_vec();
            let hosts = args.hosts.clone().or_else(|| Some(former).filter(|former| !former.is_empty()));
            let pem = self.sign(node, &hosts.unwrap_or_else(defaults), &pair, args.days);
            replace(&certificate, &pem.map_err(cannot("make", &certificate))?, PUBLIC)?;
        }
        Ok(Done { name, what, until: validity(&certificate)?.date })
    }

    /// Whether a node can go on using these files.
    fn is_current(&self, node: i32, certificate: &Path, key: &Path) -> bool {
        let Ok(credentials) = Credentials::load(NodeId(node), certificate, key, &self.certificate) else {
            return false;
        };
        let [validity, _] = credentials.validity();
        let renewed_from = time_of(&validity) - DAY * (WARN_DAYS as u32);
        credentials.trusts_itself() && SystemTime::now() < renewed_from
    }

    fn sign(&self, node: i32, hosts: &[String], key: &KeyPair, days: u32) -> Result<String, rcgen::Error> {
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name = name(&format!("chronik node {node}"));
        params.subject_alt_names.insert(0, SanType::URI(format!("{NODE_URI}{node}").try_into()?));
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        // By default it follows from the key, and a renewed certificate would have the number of the former one.
        let mut number = [0; 16];
        getrandom::fill(&mut number).map_err(|_| rcgen::Error::RingUnspecified)?;
        number[0] &= 0x7f;
        params.serial_number = Some(SerialNumber::from_slice(&number));
        let now = SystemTime::now();
        (params.not_before, params.not_after) = ((now - BACKDATED).into(), (now + DAY * days).min(self.until).into());
        Ok(params.signed_by(key, &self.issuer)?.pem())
    }
}

fn name(common: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common);
    name
}

fn read_key(path: &Path) -> Result<KeyPair, Failure> {
    let pem = fs::read_to_string(path).map_err(cannot("read", path))?;
    KeyPair::from_pem(&pem).map_err(|why| match why {
        // The library's text quotes the file.
        rcgen::Error::PemError(_) => {
            cannot("read", path)("it is not valid PEM: check its line breaks and its first and last line")
        }
        why => cannot("read", path)(why),
    })
}

fn new_key(path: &Path) -> Result<KeyPair, Failure> {
    let pair = KeyPair::generate().map_err(cannot("make", path))?;
    write_secret(path, &pair.serialize_pem())?;
    Ok(pair)
}

/// The expiry of the certificate in this file.
fn validity(path: &Path) -> Result<Validity, Failure> {
    Ok(Authorities::read(path).map_err(|why| cannot("read", path)(with_causes(&why)))?.validity)
}

fn time_of(validity: &Validity) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(validity.not_after).unwrap_or_default())
}

/// The host names and addresses in a certificate; none if it cannot be read.
fn hosts_of(path: &Path) -> Vec<String> {
    let Ok(der) = CertificateDer::from_pem_file(path) else { return Vec::new() };
    X509Certificate::from_der(&der)
        .map_or(Vec::new(), |(_, certificate)| Hosts::alternative(&certificate).iter().collect())
}

/// The permissions of new files.
const PUBLIC: u32 = 0o644;
const SECRET: u32 = 0o600;

/// Writes a file that only its owner can read.
pub(in crate::cli) fn write_secret(path: &Path, text: &str) -> Result<(), Failure> {
    replace(path, text, SECRET)
}

fn replace(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    chronik_admin::files::replace(path, "new", text.as_bytes(), mode).map_err(cannot("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use x509_parser::extensions::ParsedExtension;

    fn args(directory: &Path, nodes: &[i32], hosts: Option<&str>) -> CertsArgs {
        let hosts = hosts.map(|host| vec![host.to_owned()]);
        CertsArgs { directory: directory.to_owned(), nodes: Some(nodes.to_vec()), hosts, days: 100, renew: false }
    }

    /// What happened to the files, in their order.
    fn done(args: &CertsArgs) -> Vec<What> {
        update(args).expect("updated").into_iter().map(|done| done.what).collect()
    }

    fn read(path: &Path) -> String {
        fs::read_to_string(path).expect("it exists")
    }

    #[test]
    fn existing_files_are_kept_and_new_nodes_use_the_same_authority() {
        use What::{Kept, Made};
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(done(&args(dir.path(), &[1, 2], None)), [Made, Made, Made]);
        let before = ["ca.pem", "node-1.pem"].map(|name| read(&dir.path().join(name)));
        assert_eq!(done(&args(dir.path(), &[1, 3], Some("node-3.example.org"))), [Kept, Kept, Made]);
        assert_eq!(before, ["ca.pem", "node-1.pem"].map(|name| read(&dir.path().join(name))));
        assert_eq!(hosts_of(&dir.path().join("node-3.pem")), ["node-3.example.org"]);
        let mode = fs::metadata(dir.path().join("node-3.key")).expect("there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        fs::remove_file(dir.path().join("ca.key")).expect("removed");
        let refused = update(&args(dir.path(), &[4], None)).expect_err("there is no key");
        assert!(refused.text().contains("not its key"), "{refused:?}");
    }

    #[test]
    fn certificates_are_renewed_before_they_expire_and_keep_their_key_and_hosts() {
        use What::{Kept, Made, Renewed};
        let dir = tempfile::tempdir().expect("a directory");
        let (certificate, key) = (dir.path().join("node-1.pem"), dir.path().join("node-1.key"));
        let short = CertsArgs { days: 29, ..args(dir.path(), &[1], Some("a.example.org")) };
        assert_eq!(done(&short), [Made, Made]);
        fs::set_permissions(&certificate, fs::Permissions::from_mode(0o640)).expect("changed");
        let before = (read(&certificate), read(&key));
        let serial = || {
            let der = CertificateDer::from_pem_file(&certificate).expect("a certificate");
            X509Certificate::from_der(&der).expect("a certificate").1.raw_serial_as_string()
        };
        let former = serial();
        assert_eq!(done(&args(dir.path(), &[1], None)), [Kept, Renewed]);
        assert_ne!(former, serial());
        assert_eq!((read(&certificate) != before.0, read(&key)), (true, before.1));
        assert_eq!(hosts_of(&certificate), ["a.example.org"]);
        assert_eq!(fs::metadata(&certificate).expect("there").permissions().mode() & 0o777, 0o640);
        assert_eq!(done(&args(dir.path(), &[1], None)), [Kept, Kept]);
        assert_eq!(done(&CertsArgs { renew: true, ..args(dir.path(), &[1], Some("b")) }), [Kept, Renewed]);
        assert_eq!(hosts_of(&certificate), ["b"]);
        // A crash has left the key without its certificate, or with that of another key.
        fs::remove_file(&certificate).expect("removed");
        assert_eq!(done(&args(dir.path(), &[1], None)), [Kept, Made]);
        fs::write(&key, KeyPair::generate().expect("a key").serialize_pem()).expect("written");
        assert_eq!(done(&args(dir.path(), &[1], None)), [Kept, Renewed]);
        assert_eq!(done(&args(dir.path(), &[1], None)), [Kept, Kept]);
    }

    #[test]
    fn a_broken_key_is_not_quoted() {
        let dir = tempfile::tempdir().expect("a directory");
        let key = dir.path().join("ca.key");
        fs::write(&key, "-----BEGIN PRIVATE KEY-----\nxyzzy\n\nAAAA\n-----END PRIVATE KEY-----\n").expect("written");
        let refused = update(&args(dir.path(), &[1], None)).expect_err("the key is broken");
        assert!(refused.text().contains("not valid PEM") && !refused.text().contains("xyzzy"), "{refused:?}");
    }

    /// OpenSSL looks for an authority by its name, and by the key identifier if there are several.
    #[test]
    fn authorities_can_be_distinguished() {
        let identifiers = || {
            let dir = tempfile::tempdir().expect("a directory");
            done(&args(dir.path(), &[1], None));
            let [authority, node] = ["ca.pem", "node-1.pem"].map(|name| {
                let der = CertificateDer::from_pem_file(dir.path().join(name)).expect("a certificate");
                let (_, certificate) = X509Certificate::from_der(&der).expect("a certificate");
                let extension = |wanted: fn(&ParsedExtension<'_>) -> Option<Vec<u8>>| {
                    certificate.extensions().iter().find_map(|extension| wanted(extension.parsed_extension()))
                };
                let own = extension(|extension| match extension {
                    ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
                    _ => None,
                });
                let of_issuer = extension(|extension| match extension {
                    ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref().map(|id| id.0.to_vec()),
                    _ => None,
                });
                (certificate.subject().to_string(), certificate.issuer().to_string(), own, of_issuer)
            });
            assert_eq!((&authority.0, &authority.2), (&node.1, &node.3));
            assert!(node.2.is_some() && node.2 != node.3);
            (authority.0, authority.2.expect("an identifier"))
        };
        let (one, other) = (identifiers(), identifiers());
        assert!(one.0 != other.0 && one.1 != other.1, "{one:?} {other:?}");
    }
}
