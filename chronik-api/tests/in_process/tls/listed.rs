//! Tests of `tls.client_certificates`.

use super::handshake::{assert_words, load, user};
use super::{Home, versions};
use chronik_api::config::{ClientAuth, PrincipalRules, ServerTls};
use chronik_core::time::Timestamp;
use chronik_kit::authority::Files;
use chronik_kit::http;
use chronik_node::certificates::Certificates;
use chronik_node::tls::credentials::ServerCredentials;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair};
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use std::fs;
use std::sync::{Arc, Mutex};
use x509_parser::prelude::{FromDer, X509Name};

/// A certificate with `CA:TRUE`, as `openssl req -x509` makes it.
struct Signer {
    files: Files,
    issuer: Issuer<'static, KeyPair>,
}

impl Signer {
    /// Without `parent`, it signs itself.
    fn new(home: &Home, name: &str, parent: Option<&Signer>) -> Self {
        let (params, key) = (params(name, IsCa::Ca(BasicConstraints::Unconstrained)), new_key());
        let certificate = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        let files = write(home, name, &certificate.expect("a certificate").pem(), &key);
        Self { files, issuer: Issuer::new(params, key) }
    }

    /// Signs the certificate of a client. Its file also has the signer's certificate.
    fn sign(&self, home: &Home, name: &str) -> Files {
        let key = new_key();
        let certificate = params(name, IsCa::NoCa).signed_by(&key, &self.issuer).expect("a certificate");
        let own = fs::read_to_string(&self.files.cert).expect("PEM");
        write(home, name, &[certificate.pem(), own].concat(), &key)
    }
}

fn new_key() -> KeyPair {
    KeyPair::generate().expect("a key")
}

fn params(name: &str, is_ca: IsCa) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = is_ca;
    params
}

fn write(home: &Home, name: &str, certificates: &str, key: &KeyPair) -> Files {
    let files = Files { cert: home.path().join(format!("{name}.pem")), key: home.path().join(format!("{name}.key")) };
    fs::write(&files.cert, certificates).expect("written");
    fs::write(&files.key, key.serialize_pem()).expect("written");
    files
}

#[test]
fn listed_certificates_are_accepted_with_and_without_authorities() {
    let home = Home::new();
    let own = Signer::new(&home, "own", None).files;
    let old = home.authority.issue_version_1(home.path(), "old");
    let signed = home.issue("signed", &[]);
    let list = home.join("list", &[&own.cert, &old.cert]);
    let principal_mapping_rules = PrincipalRules::new("RULE:^CN=(own)$/$1/U,DEFAULT").expect("valid");
    let alone = load(&ServerTls { principal_mapping_rules, ..home.settings(None, Some(&list)) });
    assert_eq!(home.user(&alone, &own), Ok("User:OWN".into()));
    assert_eq!(home.user(&alone, &old), Ok("User:CN=old,O=Test".into()));
    home.assert_refused(&alone, &signed, &["is not in tls.client_certificates"]);

    let beside = load(&home.settings(Some(&home.ca), Some(&list)));
    assert_eq!(home.user(&beside, &own), Ok("User:CN=own".into()));
    assert_eq!(home.user(&beside, &signed), Ok("User:CN=signed,O=Test".into()));
}

#[test]
fn a_certificate_that_a_listed_client_has_signed_is_refused() {
    let home = Home::new();
    let root = Signer::new(&home, "root", None);
    for parent in [None, Some(&root)] {
        let client = Signer::new(&home, "client", parent);
        let forged = client.sign(&home, "admin");
        for ca in [None, Some(root.files.cert.as_path())] {
            let listener = load(&home.settings(ca, Some(&client.files.cert)));
            assert_eq!(home.user(&listener, &client.files), Ok("User:CN=client".into()));
            home.assert_refused(&listener, &forged, &["its certificate is not"]);
        }
    }
    // An intermediate authority that is not listed can sign.
    let genuine = Signer::new(&home, "intermediate", Some(&root)).sign(&home, "admin");
    let listener = load(&home.settings(Some(&root.files.cert), Some(&home.issue("other", &[]).cert)));
    assert_eq!(home.user(&listener, &genuine), Ok("User:CN=admin".into()));

    let both = home.settings(Some(&root.files.cert), Some(&root.files.cert));
    let why = ServerCredentials::load(&both, "kafka.tls", "kafka").err().expect("it would be an authority");
    assert_words(&why.to_string(), &["CN=root", "also in tls.ca"]);
}

#[test]
fn a_listed_certificate_needs_its_key_and_its_exact_bytes() {
    let home = Home::new();
    let client = Signer::new(&home, "client", None);
    let listener = load(&home.settings(None, Some(&client.files.cert)));
    let copied = Files { cert: client.files.cert.clone(), key: home.issue("other", &[]).key };
    home.assert_refused(&listener, &copied, &["has not proved that it has the private key"]);

    // The signature of this key has another algorithm.
    let other_type = KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key");
    let copied = write(&home, "copied", &fs::read_to_string(&client.files.cert).expect("PEM"), &other_type);
    home.assert_refused(&listener, &copied, &["has not proved that it has the private key"]);

    let key = client.issuer.key();
    let with_same_key = params("client", IsCa::NoCa).self_signed(key).expect("a certificate");
    let renewed = write(&home, "renewed", &with_same_key.pem(), key);
    home.assert_refused(&listener, &renewed, &["is not in tls.client_certificates"]);
}

#[test]
fn a_certificate_that_an_authority_has_signed_needs_its_key() {
    let home = Home::new();
    let listener = load(&home.settings(Some(&home.ca), None));
    let copied = Files { cert: home.issue("alice", &[]).cert, key: home.issue("other", &[]).key };
    home.assert_refused(&listener, &copied, &["has not proved that it has the private key"]);
}

#[test]
fn the_dates_of_listed_certificates_are_checked_and_watched() {
    let home = Home::new();
    let valid = home.issue("valid", &[]);
    let expired = home.authority.issue_until(home.path(), "expired", &[], 2002);
    let early = home.authority.issue_for(home.path(), "early", &[], 2080..2090);
    let list = home.join("list", &[&valid.cert, &expired.cert, &early.cert]);
    let listener = load(&home.settings(None, Some(&list)));
    assert!(home.user(&listener, &valid).is_ok());
    home.assert_refused(&listener, &expired, &["has expired"]);
    home.assert_refused(&listener, &early, &["is not valid yet"]);

    let expiring = Certificates::new(vec![listener.renewable()]).expiring(Timestamp(1_700_000_000_000));
    let of_list = expiring.iter().find(|it| it.certificate.key == "client_certificates").expect("it is watched");
    assert_words(&of_list.warning().expect("one has expired"), &["\"CN=expired,O=Test\" expired on 2002-01-01"]);
}

#[test]
fn a_removed_certificate_is_refused_and_cannot_resume_its_session() {
    let home = Home::new();
    let [alice, bob] = ["alice", "bob"].map(|name| home.issue(name, &[]));
    let list = home.join("list", &[&alice.cert, &bob.cert]);
    let listener = load(&home.settings(None, Some(&list)));
    let renewable = listener.renewable();
    assert!(renewable.files().contains(&list));
    // These clients keep their sessions.
    let clients = [&TLS12, &TLS13].map(|version| home.client(&alice, version));
    for client in &clients {
        for _ in 0..2 {
            let accepted = super::handshake::handshake(&listener, client.clone()).expect("it is listed");
            assert_eq!(accepted.handshake_kind(), Some(rustls::HandshakeKind::Full));
        }
    }
    home.join("list", &[&bob.cert]);
    assert!(renewable.read_again().expect("valid"));
    for client in clients {
        assert_words(&user(&listener, client).expect_err("it was removed"), &["is not in tls.client_certificates"]);
    }

    fs::write(&list, "no certificate").expect("written");
    assert!(renewable.read_again().is_err());
    assert!(home.user(&listener, &bob).is_ok());
    fs::write(&list, "# nobody\n\n").expect("written");
    assert!(renewable.read_again().expect("a list may be empty"));
    assert!(home.user(&listener, &bob).is_err());
}

/// A client without a certificate, which keeps what the listener asks for.
#[derive(Debug, Default)]
struct Asked(Mutex<(Vec<String>, Vec<SignatureScheme>)>);

impl ResolvesClientCert for Asked {
    fn resolve(&self, issuers: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let names = issuers.iter().map(|name| X509Name::from_der(name).expect("a name").1.to_string());
        *self.0.lock().expect("no panic") = (names.collect(), schemes.to_vec());
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[test]
fn clients_learn_the_issuers_and_need_a_certificate_only_if_it_is_required() {
    let home = Home::new();
    let own = Signer::new(&home, "own", None).files;
    let signed = Signer::new(&home, "issuer", None).sign(&home, "signed");
    let text = fs::read_to_string(&signed.cert).expect("PEM");
    fs::write(&signed.cert, &text[..text.rfind("-----BEGIN").expect("the issuer's certificate")]).expect("written");
    let list = home.join("list", &[&own.cert, &signed.cert]);
    let connect = |settings: &ServerTls| {
        let asked = Arc::new(Asked::default());
        let mut client = Arc::unwrap_or_clone(home.client(&own, &TLS12));
        client.client_auth_cert_resolver = asked.clone();
        let result = user(&load(settings), Arc::new(client));
        let (mut issuers, schemes) = std::mem::take(&mut *asked.0.lock().expect("no panic"));
        issuers.sort();
        (result, issuers, schemes)
    };

    let required = home.settings(Some(&home.ca), Some(&list));
    let (result, issuers, schemes) = connect(&required);
    assert_words(&result.expect_err("it needs one"), &["has sent no certificate"]);
    assert_eq!(issuers, ["CN=authority of a test", "CN=issuer", "CN=own"]);
    assert!(schemes.contains(&SignatureScheme::ECDSA_NISTP521_SHA512));

    let (result, _, schemes) = connect(&ServerTls { client_auth: ClientAuth::Requested, ..required.clone() });
    assert_eq!(result, Ok("User:ANONYMOUS".into()));
    assert!(!schemes.contains(&SignatureScheme::ECDSA_NISTP521_SHA512));

    // The names of these issuers do not fit into a handshake message of Java.
    let key = new_key();
    let long = |number: i32| params(&format!("{number:1000}"), IsCa::NoCa).self_signed(&key).expect("valid").pem();
    fs::write(&list, (0..40).map(long).collect::<String>()).expect("written");
    assert!(connect(&required).1.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_takes_listed_certificates_for_kafka_and_https() {
    let home = Home::new();
    let client = Signer::new(&home, "client", None);
    let forged = client.sign(&home, "admin");
    let settings = home.settings(None, Some(&client.files.cert));
    let broker = home.start(|config| {
        config.kafka.tls = settings.clone();
        (config.admin.enabled, config.admin.listen.port, config.admin.tls) = (true, 0, settings);
    });
    let broker = broker.await;
    assert_eq!(home.ask(broker.address, "localhost", Some(&client.files), versions).await.expect("served"), 0);
    assert_eq!(home.audited(1).await[0]["principal"], "User:CN=client");
    assert!(home.ask(broker.address, "localhost", Some(&forged), versions).await.is_err());
    assert_eq!(home.audited(2).await[1]["outcome"], "denied");

    let admin = broker.admin.expect("it is enabled");
    for (identity, expected) in [(Some(&client.files), Some("200")), (None, Some("401")), (Some(&forged), None)] {
        let answer = home.ask(admin, "localhost", identity, |stream| {
            Ok(http::Request::get("/cluster").send_over(stream)?.to_string())
        });
        let answer = answer.await.unwrap_or_default();
        assert_eq!(answer.split(' ').nth(1), expected, "{answer}");
    }
    broker.stop().await;
}
