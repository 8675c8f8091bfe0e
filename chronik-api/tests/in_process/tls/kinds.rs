//! The kinds of certificate that `openssl` makes: each is accepted, or its refusal names the cause and a remedy that works.

use super::Home;
use super::handshake::{assert_words, handshake, has_openssl, load};
use chronik_admin::tls as client;
use chronik_api::config::{ClientAuth, ServerTls};
use chronik_kit::authority::Files;
use chronik_node::tls::credentials::ServerCredentials;
use rustls::CertificateError;

const P_256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P_384: &str = "ec -pkeyopt ec_paramgen_curve:P-384";
const P_521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";
const IS_CA: &str = "basicConstraints=critical,CA:TRUE";
const CRITICAL_POLICY: &str = "certificatePolicies=critical,1.2.3.4";

fn authority(home: &Home, name: &str, key: &str) -> Files {
    home.openssl(name, key, &format!("-signkey {name}.key"), IS_CA)
}

/// The options of `openssl x509` for a signature of this authority.
fn by(authority: &str, options: &str) -> String {
    format!("-CA {authority}.pem -CAkey {authority}.key {options}")
}

#[test]
fn each_kind_of_client_certificate_is_accepted_or_explained() {
    if !has_openssl() {
        return;
    }
    let home = Home::new();
    let authorities = [("ec", P_256), ("rsa", "rsa:2048"), ("large", P_521), ("short", "rsa:1024")];
    let [ec, rsa, large, short] = authorities.map(|(name, key)| authority(&home, name, key).cert);
    let ca = home.join("authorities", &[&ec, &rsa, &large, &short]);
    let listener = load(&home.settings(Some(&ca), None));

    let pss = |salt: &str| by("rsa", &format!("-sha256 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:{salt}"));
    for (name, key, signing, extensions) in [
        ("p-256", P_256, by("ec", "-sha256"), ""),
        ("p-384", P_384, by("ec", "-sha384"), "extendedKeyUsage=clientAuth"),
        ("ed25519", "ed25519", by("ec", "-sha256"), ""),
        ("rsa-2048", "rsa:2048", by("rsa", "-sha512"), "certificatePolicies=1.2.3.4"),
        ("short-salt", P_256, pss("digest"), ""),
    ] {
        let files = home.openssl(name, key, &signing, extensions);
        assert_eq!(home.user(&listener, &files), Ok(format!("User:CN={name}")));
    }

    for (name, signing, extensions, cause) in [
        ("self-signed", "-signkey self-signed.key".to_owned(), IS_CA, "CA:TRUE"),
        ("signed-authority", by("ec", "-sha256"), IS_CA, "CA:TRUE"),
        ("sha-512", by("ec", "-sha512"), "", "signed with ECDSA and SHA-512"),
        ("of-p-521", by("large", "-sha256"), "", "key of type ECDSA P-521"),
        ("policy", by("ec", "-sha256"), CRITICAL_POLICY, "critical extension"),
        ("any-usage", by("ec", "-sha256"), "extendedKeyUsage=anyExtendedKeyUsage", "lacks clientAuth"),
        ("long-salt", pss("max"), "", "rsa_pss_saltlen:digest"),
    ] {
        let files = home.openssl(name, P_256, &signing, extensions);
        home.assert_refused(&listener, &files, &[cause, "list it in tls.client_certificates"]);
        let listing = load(&home.settings(Some(&ca), Some(&files.cert)));
        assert_eq!(home.user(&listing, &files), Ok(format!("User:CN={name}")));
    }

    let of_short = home.openssl("of-short", P_256, &by("short", "-sha256"), "");
    home.assert_refused(&listener, &of_short, &["its authority has a key of type RSA with 1024 bits"]);
}

#[test]
fn a_client_certificate_in_the_file_of_authorities_is_explained() {
    if !has_openssl() {
        return;
    }
    let home = Home::new();
    for files in [authority(&home, "self-signed", P_256), home.issue("pinned", &[])] {
        let listener = load(&home.settings(Some(&files.cert), None));
        home.assert_refused(&listener, &files, &["is itself in tls.ca", "move it to tls.client_certificates"]);
    }
}

#[test]
fn keys_that_are_not_supported_are_named() {
    if !has_openssl() {
        return;
    }
    let home = Home::new();
    let ca = authority(&home, "ec", P_256);
    let listener = load(&home.settings(Some(&ca.cert), None));
    let refusal = |settings: ServerTls| {
        ServerCredentials::load(&settings, "kafka.tls", "kafka").err().expect("it is refused").to_string()
    };
    for (key, kind) in [(P_521, "ECDSA P-521"), ("rsa:1024", "RSA with 1024 bits"), ("ed448", "Ed448")] {
        let files = home.openssl("odd", key, &by("ec", "-sha256"), "");
        let words = [kind, "not supported", "ECDSA P-384"];
        // rustls cannot sign with such a key. The listener refuses the certificate before it sees a signature.
        home.assert_refused(&listener, &Files { cert: files.cert.clone(), key: ca.key.clone() }, &words);
        assert_words(&refusal(home.settings(None, Some(&files.cert))), &words);
        let of_client = client::config(Some(&home.ca), Some((files.cert.as_path(), files.key.as_path())));
        assert_words(&of_client.expect_err("it is refused").to_string(), &words);
        let of_broker = ServerTls { cert: Some(files.cert), key: Some(files.key), ..ServerTls::default() };
        assert_words(&refusal(of_broker), &words);
    }
}

#[test]
fn a_huge_identifier_of_an_algorithm_does_not_reach_the_log() {
    // An object identifier of 60,000 bytes, which is one number.
    let mut signature_algorithm_id = vec![0x06, 0x82, 0xea, 0x60, 0x2a];
    signature_algorithm_id.resize(60_003, 0xff);
    signature_algorithm_id.push(0x01);
    let supported_algorithms = Vec::new();
    let why = CertificateError::UnsupportedSignatureAlgorithmContext { signature_algorithm_id, supported_algorithms };
    let text = chronik_tls::explain(&why.into());
    assert!(text.len() < 1_000, "{} bytes", text.len());
    assert_words(&text, &["not supported"]);
}

#[test]
fn our_client_explains_the_certificate_of_a_broker() {
    if !has_openssl() {
        return;
    }
    let home = Home::new();
    let ca = authority(&home, "ec", P_256);
    let config = client::config(Some(&ca.cert), None).expect("an authority");
    let signed =
        |name: &str, options: &str, extensions: &str| home.openssl(name, P_256, &by("ec", options), extensions);
    let other_host =
        home.openssl("other-host", P_256, &by("ec", "-sha256"), "subjectAltName=DNS:a.example,IP:10.0.0.1");
    for (files, cause) in [
        (signed("sha-512", "-sha512", ""), "ECDSA and SHA-512"),
        (signed("authority", "-sha256", IS_CA), "CA:TRUE"),
        (signed("policy", "-sha256", CRITICAL_POLICY), "critical extension"),
        (signed("usage", "-sha256", "extendedKeyUsage=clientAuth"), "lacks serverAuth"),
        (other_host, "other host names (a.example, 10.0.0.1)"),
        (home.issue("stranger", &["localhost"]), "not signed by a known authority"),
    ] {
        let (cert, key) = (Some(files.cert), Some(files.key));
        let broker = load(&ServerTls { cert, key, client_auth: ClientAuth::None, ..ServerTls::default() });
        let why = handshake(&broker, config.clone()).expect_err("it is refused");
        assert_words(&chronik_client::TlsFault::Protocol(why.clone()).to_string(), &[cause]);

        // The same words reach the log of a node: over TCP in the error, and over QUIC in its text.
        let over_tcp = chronik_link::tls::failure(std::io::Error::other(why.clone()));
        assert_words(&chronik_core::causes::with_causes(&over_tcp), &["is not trusted", cause]);
        let reason = chronik_tls::with_explanation(why).to_string();
        assert_words(chronik_tls::explanation_in(&reason).expect("it has words"), &[cause]);
    }
}
