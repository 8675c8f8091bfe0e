//! The name in a certificate, in the form that Kafka gives to its mapping rules and access control lists: RFC 2253, as Java
//! writes it. The most specific part comes first, like `CN=alice,OU=Payments,O=Example`.

use x509_parser::der_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

/// The attributes that RFC 2253 names. Java writes all others as numbers.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The types of values that Java writes as text. It reads all of them as UTF-8.
const TEXTS: [Tag; 6] =
    [Tag::Utf8String, Tag::PrintableString, Tag::Ia5String, Tag::T61String, Tag::GeneralString, Tag::BmpString];

/// The name of the subject of a certificate.
pub fn of(certificate: &[u8]) -> Result<String, String> {
    let (_, certificate) = X509Certificate::from_der(certificate).map_err(|why| why.to_string())?;
    Ok(format(certificate.subject()))
}

fn format(name: &X509Name<'_>) -> String {
    let part = |part: &x509_parser::x509::RelativeDistinguishedName<'_>| {
        let attributes = part.iter().map(|attribute| {
            let number = attribute.attr_type().to_id_string();
            let keyword = KEYWORDS.iter().find(|(known, _)| *known == number).map(|(_, keyword)| *keyword);
            let value = attribute.attr_value();
            let text =
                keyword.filter(|_| TEXTS.contains(&value.tag())).map(|_| escape(&String::from_utf8_lossy(value.data)));
            format!("{}={}", keyword.unwrap_or(&number), text.unwrap_or_else(|| hexadecimal(value)))
        });
        attributes.collect::<Vec<_>>().join("+")
    };
    let mut parts: Vec<String> = name.iter_rdn().map(part).collect();
    parts.reverse();
    parts.join(",")
}

fn escape(text: &str) -> String {
    let (begin, end) = (text.len() - text.trim_start_matches(' ').len(), text.trim_end_matches(' ').len());
    let mut escaped = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        match c {
            '\0' => escaped.push_str("\\00"),
            ' ' if at < begin || at >= end => escaped.push_str("\\ "),
            ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\' => escaped.extend(['\\', c]),
            _ => escaped.push(c),
        }
    }
    escaped
}

/// The encoding of a value that is not text.
fn hexadecimal(value: &Any<'_>) -> String {
    let (class, length) = (value.header.class() as u8, value.data.len());
    let mut header = vec![class << 6 | u8::from(value.header.is_constructed()) << 5 | value.tag().0 as u8];
    // The length, in the shortest form.
    match length {
        0..0x80 => header.push(length as u8),
        _ => {
            let significant = &length.to_be_bytes()[length.leading_zeros() as usize / 8..];
            header.push(0x80 | significant.len() as u8);
            header.extend(significant);
        }
    }
    let digits = chronik_core::text::hex(header.iter().chain(value.data));
    format!("#{digits}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The encoding of names, and what Java's `X500Principal.getName()` returns for them.
    const NAMES: &[(&str, &str)] = &[
        (
            "3043310b300906035504061302444531163014060355040a0c0d4578616d706c652c20496e632e310c300a060355040b0c03612b62310e300c06035504030c05616c696365",
            "CN=alice,OU=a\\+b,O=Example\\, Inc.,C=DE",
        ),
        ("301b3119301706035504030c10206c65616420616e6420747261696c20", "CN=\\ lead and trail\\ "),
        ("30133111300f06035504030c082368617368202378", "CN=\\#hash \\#x"),
        ("30183116301406035504030c0d613d6222635c643c653e663b67", "CN=a\\=b\\\"c\\\\d\\<e\\>f\\;g"),
        ("30163114301206035504030c0b4ac3bc7267656e20e282ac", "CN=Jürgen €"),
        ("3011310f300d06035504031e060042004d0050", "CN=\\00B\\00M\\00P"),
        ("3010310e300c06035504030c05780079010a", "CN=x\\00y\x01\n"),
        (
            "30223114301206092a864886f70d01090116056140622e63310a300806035504030c0178",
            "CN=x,1.2.840.113549.1.9.1=#16056140622e63",
        ),
        (
            "30818e31133011060a0992268993f22c64011916036f726731173015060a0992268993f22c64011916076578616d706c6531123010060a0992268993f22c6401010c027531310a300806035504090c0173310a300806035504070c016c310b300906035504080c027374310a30080603550405130135310c300a06035504040c03737572310b3009060355040c0c027469",
            "2.5.4.12=#0c027469,2.5.4.4=#0c03737572,2.5.4.5=#130135,ST=st,L=l,STREET=s,UID=u1,DC=example,DC=org",
        ),
        (
            "302c3114300806035504030c01613008060355040b0c016231143008060355040b0c017a300806035504030c0179",
            "OU=z+CN=y,CN=a+OU=b",
        ),
        ("300b3109300706035504030c00", "CN="),
        ("300e310c300a06035504030c03202020", "CN=\\ \\ \\ "),
        ("3011310f300d060355040304066f6374657473", "CN=#04066f6374657473"),
        ("300e310c300a06035504031b0367656e", "CN=gen"),
    ];

    #[test]
    fn names_have_the_form_that_java_gives_them() {
        for (encoded, expected) in NAMES {
            let bytes: Vec<u8> = (0..encoded.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&encoded[at..at + 2], 16).expect("hexadecimal"))
                .collect();
            let (_, name) = X509Name::from_der(&bytes).expect("a name");
            assert_eq!(format(&name), *expected);
        }
    }
}
