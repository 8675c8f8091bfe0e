//! Reads `client.properties`, which Kafka's tools take as `--command-config`, and the files of kcat and other users of librdkafka.
//!
//! Only `bootstrap.servers` and the settings for security are used. Certificates and keys must be in PEM format; other key stores are refused with
//! the command that converts them.

mod kerberos;

use crate::cluster_choice::addresses;
use chronik_admin::tls::{TlsSettings, certificates, private_key};
use chronik_client::security::{BadSecurity, Login, Mechanism, Secret, Security};
use chronik_config::{jaas, properties};
use chronik_core::text;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

type Properties = BTreeMap<String, String>;

/// Names of librdkafka, and Kafka's names for the same settings. Kafka's name wins if a file has both.
const ALIASES: [(&str, &str); 5] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.keystore.key"),
];

/// Reads the security settings of a file.
pub fn read(path: &Path) -> Result<Security, BadSecurity> {
    Ok(read_with_brokers(path)?.0)
}

/// Reads the security settings of a file, and the addresses of its brokers. It may be a pipe, which can be read only once.
pub fn read_with_brokers(path: &Path) -> Result<(Security, Option<String>), BadSecurity> {
    let mut properties = load(path)?;
    let security = security(&properties).map_err(|why| BadSecurity(format!("{}: {why}", path.display())))?;
    // Kafka's clients ignore a protocol in front of an address.
    let brokers = properties.remove("bootstrap.servers").filter(|all| !all.is_empty());
    Ok((security, brokers.map(|all| addresses(&all).collect::<Vec<_>>().join(","))))
}

fn load(path: &Path) -> Result<Properties, BadSecurity> {
    let failed = |why: &dyn std::fmt::Display| BadSecurity(format!("{}: {why}", path.display()));
    let bytes = File::open(path).and_then(text::read_file).map_err(|why| failed(&why))?;
    let text = properties::decode(&bytes).map_err(|why| failed(&why))?;
    parse(&text).map_err(|why| failed(&why))
}

/// The last value of each property. Spaces at its end have no meaning, since passwords are in quotation marks.
fn parse(text: &str) -> Result<Properties, properties::NotProperties> {
    // In the login of librdkafka, a backslash is an ordinary character.
    let line = |line: &str| match ["sasl.username", "sasl.password"].iter().any(|it| line.trim_start().starts_with(it))
    {
        true => line.replace('\\', "\\\\"),
        false => line.to_owned(),
    };
    let all = properties::parse(&text.split_inclusive(['\n', '\r']).map(line).collect::<String>())?.into_iter();
    let mut all: Properties = all.map(|one| (one.name, one.value.trim_end().to_owned())).collect();
    for name in ["ssl.keystore.certificate.chain", "ssl.keystore.key", "ssl.truststore.certificates"] {
        if let Some(pem) = all.get_mut(name) {
            *pem = with_line_breaks(pem);
        }
    }
    for (alias, name) in ALIASES {
        if let Some(value) = all.remove(alias) {
            all.entry(name.into()).or_insert(value);
        }
    }
    Ok(all)
}

/// Puts each delimiter of PEM on a line of its own, except in comments. Continued lines of a property have no line breaks.
fn with_line_breaks(pem: &str) -> String {
    let mut lines = Vec::new();
    for mut line in pem.lines() {
        while !line.trim_start().starts_with('#')
            && let Some((before, delimiter, after)) = split_at_delimiter(line)
        {
            lines.extend([before, delimiter]);
            line = after;
        }
        lines.push(line);
    }
    lines.retain(|line| !line.trim().is_empty());
    lines.join("\n")
}

/// The first `-----BEGIN …-----` or `-----END …-----`, with the text before and after it.
fn split_at_delimiter(line: &str) -> Option<(&str, &str, &str)> {
    const DASHES: &str = "-----";
    let mut splits = line.match_indices(DASHES).map(|(at, _)| line.split_at(at));
    let (before, rest) = splits.find(|(_, rest)| rest.starts_with("-----BEGIN ") || rest.starts_with("-----END "))?;
    let (delimiter, after) = rest.split_at(rest[DASHES.len()..].find(DASHES)? + 2 * DASHES.len());
    Some((before, delimiter, after))
}

/// Whether a protocol of Kafka has TLS, and whether it has a login.
pub(crate) fn protocol(name: &str) -> Option<(bool, bool)> {
    match name.to_ascii_uppercase().as_str() {
        "PLAINTEXT" => Some((false, false)),
        "SSL" => Some((true, false)),
        "SASL_PLAINTEXT" => Some((false, true)),
        "SASL_SSL" => Some((true, true)),
        _ => None,
    }
}

fn security(properties: &Properties) -> Result<Security, BadSecurity> {
    let name = properties.get("security.protocol").map_or("PLAINTEXT", String::as_str);
    let (has_tls, has_login) = protocol(name).ok_or_else(|| {
        BadSecurity(format!("security.protocol is {name:?}, not PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"))
    })?;
    Ok(Security {
        client_id: None,
        tls: if has_tls { Some(tls(properties)?.build()?) } else { None },
        login: if has_login { Some(login(properties)?) } else { None },
    })
}

fn tls(properties: &Properties) -> Result<TlsSettings, BadSecurity> {
    if properties.get("enable.ssl.certificate.verification").is_some_and(|is_on| is_on.eq_ignore_ascii_case("false")) {
        let why = "enable.ssl.certificate.verification=false is not supported: name the authority in ssl.ca.location";
        return Err(BadSecurity(why.into()));
    }
    let algorithm = properties.get("ssl.endpoint.identification.algorithm");
    let checks_host = algorithm.is_none_or(|name| !name.is_empty() && !name.eq_ignore_ascii_case("none"));
    Ok(TlsSettings { authorities: authorities(properties)?, identity: identity(properties)?, checks_host })
}

fn authorities(properties: &Properties) -> Result<Option<Vec<CertificateDer<'static>>>, BadSecurity> {
    if let Some(pem) = properties.get("ssl.truststore.certificates") {
        return certificates(pem.as_bytes(), "ssl.truststore.certificates").map(Some);
    }
    let Some(path) = properties.get("ssl.truststore.location") else {
        // With this word, librdkafka looks for the authorities of the system.
        let path = properties.get("ssl.ca.location").filter(|path| *path != "probe");
        return path.map(|path| all_in(path)).transpose();
    };
    let advice = format!("keytool -list -rfc -keystore {path} > ca.pem");
    let pem = store(properties, "ssl.truststore", path, &advice)?;
    certificates(&pem, path).map(Some)
}

fn identity(
    properties: &Properties,
) -> Result<Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>, BadSecurity> {
    if let Some(key) = properties.get("ssl.keystore.key") {
        let chain = properties.get("ssl.keystore.certificate.chain");
        let chain = chain.ok_or_else(|| BadSecurity("ssl.keystore.key needs ssl.keystore.certificate.chain".into()))?;
        let chain = certificates(chain.as_bytes(), "ssl.keystore.certificate.chain")?;
        return Ok(Some((chain, private_key(key.as_bytes(), "ssl.keystore.key")?)));
    }
    if let Some(key) = properties.get("ssl.key.location").filter(|_| !properties.contains_key("ssl.keystore.location"))
    {
        let chain = properties.get("ssl.certificate.location");
        let chain = chain.ok_or_else(|| BadSecurity("ssl.key.location needs ssl.certificate.location".into()))?;
        let chain = certificates(&file("ssl.certificate", chain)?, chain)?;
        return Ok(Some((chain, private_key(&file("ssl.key", key)?, key)?)));
    }
    let Some(path) = properties.get("ssl.keystore.location") else { return Ok(None) };
    let advice = format!(
        "keytool -importkeystore -srckeystore {path} -destkeystore client.p12 -deststoretype PKCS12, then openssl pkcs12 \
         -in client.p12 -nodes -out client.pem"
    );
    let pem = store(properties, "ssl.keystore", path, &advice)?;
    Ok(Some((certificates(&pem, path)?, private_key(&pem, path)?)))
}

/// Reads the file in the property `PREFIX.location`.
fn file(prefix: &str, path: impl AsRef<Path>) -> Result<Vec<u8>, BadSecurity> {
    text::check_not_pem(&path.as_ref().to_string_lossy())
        .map_err(|why| BadSecurity(format!("{prefix}.location {why}")))?;
    let content = File::open(&path).and_then(text::read_file);
    content.map_err(|why| BadSecurity(format!("{prefix}.location: {}: {why}", path.as_ref().display())))
}

/// Reads `ssl.ca.location`: a file, or all files of a directory.
fn all_in(path: &str) -> Result<Vec<CertificateDer<'static>>, BadSecurity> {
    let Ok(entries) = std::fs::read_dir(path) else { return certificates(&file("ssl.ca", path)?, path) };
    let files = entries.flatten().map(|entry| entry.path()).filter(|path| path.is_file());
    let contents =
        files.inspect(|path| chronik_admin::tls::warn_of_skipped(path)).filter_map(|path| file("ssl.ca", path).ok());
    chronik_admin::tls::certificates_without_warnings(&contents.collect::<Vec<_>>().join(&b'\n'), path)
}

/// Reads a store in PEM format. Its type is not required, since the content shows it.
fn store(properties: &Properties, prefix: &str, path: &str, advice: &str) -> Result<Vec<u8>, BadSecurity> {
    let bytes = file(prefix, path)?;
    let kind = properties.get(&format!("{prefix}.type")).map(|kind| kind.to_ascii_uppercase());
    let is_pem = bytes.windows(11).any(|word| word == b"-----BEGIN ");
    if is_pem && kind.as_deref().is_none_or(|kind| kind == "PEM") {
        return Ok(bytes);
    }
    let kind = kind.filter(|kind| kind != "PEM").unwrap_or_else(|| "not PEM".into());
    Err(BadSecurity(format!(
        "{prefix}.location: {path} is {kind}, and only PEM is supported. Convert it, and set {prefix}.type=PEM: {advice}"
    )))
}

fn login(properties: &Properties) -> Result<Login, BadSecurity> {
    let name = properties.get("sasl.mechanism").map_or("GSSAPI", String::as_str);
    let mechanism = Mechanism::by_name(name).ok_or_else(|| {
        let known = Mechanism::ALL.map(Mechanism::name).join(", ");
        BadSecurity(format!("sasl.mechanism is {name}, and the supported ones are {known}"))
    })?;
    if mechanism == Mechanism::Gssapi {
        return kerberos::login(properties).map(Login::Kerberos).map_err(BadSecurity);
    }
    if mechanism == Mechanism::OAuthBearer {
        let url = properties.get("sasl.oauthbearer.token.endpoint.url").map(String::as_str).unwrap_or_default();
        let file = url.strip_prefix("file:").map(|path| format!("/{}", path.trim_start_matches('/')));
        let why = "OAUTHBEARER needs a token from a file: sasl.oauthbearer.token.endpoint.url=file:///PATH";
        return file.map(|path| Login::Token(PathBuf::from(path))).ok_or_else(|| BadSecurity(why.into()));
    }
    let missing = || BadSecurity("neither sasl.jaas.config nor sasl.username and sasl.password have a login".into());
    let modules = jaas::parse(properties.get("sasl.jaas.config").map_or("", String::as_str));
    let of_module = |name: &str| modules.iter().find_map(|module| module.options.get(name));
    let option = |name: &str| of_module(name).or_else(|| properties.get(&format!("sasl.{name}"))).cloned();
    Ok(Login::Password {
        user: option("username").ok_or_else(missing)?,
        password: Secret::new(option("password").ok_or_else(missing)?),
        mechanism: Some(mechanism),
        is_delegation_token: option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logins_are_read_from_jaas_configurations() {
        let text = r#"
            security.protocol=SASL_PLAINTEXT
            sasl.mechanism=SCRAM-SHA-512
            sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
                username="alice" \
                password="a \\"b;=c";
        "#;
        let expected = Login::Password {
            user: "alice".into(),
            password: Secret::new("a \"b;=c"),
            mechanism: Some(Mechanism::ScramSha512),
            is_delegation_token: false,
        };
        assert_eq!(security(&parse(text).expect("right")).expect("valid").login, Some(expected));
        let token = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
                     sasl.oauthbearer.token.endpoint.url=file:///run/token";
        assert_eq!(
            security(&parse(token).expect("right")).expect("valid").login,
            Some(Login::Token("/run/token".into()))
        );
        let default = security(&parse("security.protocol=SASL_PLAINTEXT").expect("right")).expect("valid");
        assert_eq!(default.login, Some(Login::Kerberos(Default::default())));
        let unknown = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=AWS_MSK_IAM";
        let why = security(&parse(unknown).expect("right")).expect_err("not supported").to_string();
        assert!(why.contains("AWS_MSK_IAM") && why.contains("SCRAM-SHA-512"), "{why}");
    }

    #[test]
    fn the_names_of_librdkafka_are_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = chronik_kit::authority::Authority::new().issue(dir.path(), "alice", &["localhost"]);
        let (path, cert, key) = (dir.path().join("kcat.conf"), files.cert.display(), files.key.display());
        let read = |more: &str| {
            let text = format!(
                "\u{feff}metadata.broker.list=a:1, SASL_SSL://b:2\r\nsecurity.protocol=sasl_ssl\r\nsasl.password=a\\u\\\r\n\
                 sasl.mechanisms=PLAIN\r\nsasl.username=EU\\tom\r\nssl.ca.location={cert}\r\nssl.key.location={key}\r\n\
                 ssl.certificate.location={cert}\r\n{more}"
            );
            std::fs::write(&path, text).expect("written");
            read_with_brokers(&path).map_err(|why| why.0)
        };
        let (security, brokers) = read("").expect("valid");
        let (user, password, mechanism) = (r"EU\tom".into(), Secret::new(r"a\u\"), Some(Mechanism::Plain));
        assert_eq!(security.login, Some(Login::Password { user, password, mechanism, is_delegation_token: false }));
        assert_eq!((brokers.as_deref(), security.tls.map(|tls| tls.has_certificate)), (Some("a:1,b:2"), Some(true)));
        read(&format!("ssl.ca.location={}", dir.path().display())).expect("a directory has authorities");
        assert!(read("ssl.ca.location=missing").expect_err("no file").contains("ssl.ca.location: missing"));
        assert!(read("enable.ssl.certificate.verification=false").expect_err("refused").contains("not supported"));
    }

    #[test]
    fn pem_in_a_property_needs_no_line_breaks() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = chronik_kit::authority::Authority::new().issue(dir.path(), "alice", &["localhost"]);
        let [cert, key] = [files.cert, files.key].map(|path| std::fs::read_to_string(path).expect("readable"));
        let one = certificates(cert.as_bytes(), "cert").expect("valid");
        let two = [one.clone(), one].concat();
        for line_end in [" \\\n", " \\\r\n    ", "\\\n", " ", "\\n", "\\n \\\n  "] {
            let inline = |pem: &str| pem.trim_end().replace('\n', line_end);
            let chain = inline(&cert.repeat(2));
            let text = format!(
                "ssl.truststore.certificates={chain}\nssl.keystore.certificate.chain={chain}\nssl.keystore.key={}",
                inline(&key)
            );
            let settings = tls(&parse(&text).expect("right")).expect(line_end);
            assert_eq!(settings.authorities.as_ref(), Some(&two));
            assert_eq!(settings.identity, Some((two.clone(), private_key(key.as_bytes(), "key").expect("valid"))));
        }
        let comment = format!("# {}", cert.replace('\n', " "));
        assert_eq!(with_line_breaks(&comment), comment);
    }

    #[test]
    fn a_private_key_in_place_of_a_path_is_not_shown() {
        for name in ["ssl.keystore.location", "ssl.truststore.location", "ssl.ca.location"] {
            let text = format!("{name}=-----BEGIN PRIVATE KEY----- xyzzy");
            let why = tls(&parse(&text).expect("right")).expect_err("no path").0;
            assert!(why.contains("a path is needed") && !why.contains("xyzzy"), "{why}");
        }
        let pem = Some(PathBuf::from("-----BEGIN PRIVATE KEY----- xyzzy"));
        let of_variables = crate::security::SecurityArgs { cert: pem.clone(), key: pem, ..Default::default() };
        let why = of_variables.without_login().expect_err("no path").0;
        assert!(why.contains("a path is needed") && !why.contains("xyzzy"), "{why}");
    }

    #[test]
    fn other_key_stores_are_refused_with_the_command_that_converts_them() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("trust.jks");
        std::fs::write(&path, [0xfe, 0xed, 0xfe, 0xed]).expect("written");
        let text = format!("security.protocol=SSL\nssl.truststore.location={}", path.display());
        let why = security(&parse(&text).expect("right")).expect_err("not PEM").to_string();
        assert!(why.contains("keytool -list -rfc"), "{why}");
    }
}
