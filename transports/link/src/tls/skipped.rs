//! Finds the parts of a PEM file that look like certificates, and that the reader skips without an error.
//!
//! The reader of rustls takes a block only if a line begins with exactly `-----BEGIN CERTIFICATE-----`, and treats other text as
//! a comment. This module follows its rules to say what it leaves out.
//!
//! **Invariant:** what is found here stays untrusted. It may have been disabled on purpose.

use chronik_core::text::{read_file, without_bom};
use std::path::Path;

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
const CERTIFICATE: &[u8] = b"CERTIFICATE";
const BOM: &[u8] = b"\xef\xbb\xbf";
/// This many skipped parts of one file are explained. The others are counted.
const EXPLAINED_MAX: usize = 10;

/// Why a certificate is skipped, with the remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Cause {
    #[error("it begins in the line in which the previous block ends. Insert a line end before -----BEGIN")]
    Joined,
    #[error("a byte order mark is before -----BEGIN. Remove the mark")]
    Bom,
    #[error("it is indented. Remove the indentation")]
    Indented,
    #[error("it is in a comment. Let its lines begin without #, or delete them")]
    Comment,
    #[error("other text is before -----BEGIN. Let its lines begin without that text")]
    TextBefore,
    #[error("it is in UTF-16. Save it as UTF-8")]
    Utf16,
    #[error("it is in the binary format DER. {}", convert("openssl x509 -inform der"))]
    Der,
    #[error("it is in the format PKCS #7. {}", convert("openssl pkcs7 -print_certs"))]
    Pkcs7,
    #[error(
        "its first line is not exactly -----BEGIN CERTIFICATE-----. Correct that line, or convert it. {}",
        convert("openssl x509")
    )]
    OtherBegin,
    #[error("the line -----BEGIN CERTIFICATE----- is missing before it. Add that line")]
    NoBegin,
    #[error("the line -----END CERTIFICATE----- is missing after it. Add that line")]
    NoEnd,
}

/// OpenSSL reads only one block of a file. On the whole file, it fails or drops the other certificates.
fn convert(command: &str) -> String {
    format!("Copy that block into a file of its own, run `{command} -in FILE`, and replace the block with the output")
}

/// Like [`in_text`]. A file that cannot be read has none: its reader reports that.
pub fn in_file(path: &Path) -> Vec<String> {
    // A pipe would give its content only once.
    let pem = path.is_file().then(|| std::fs::File::open(path).and_then(read_file).ok()).flatten();
    in_text(&pem.unwrap_or_default(), &path.display().to_string())
}

/// A warning for each skipped certificate, without a full stop. It begins with `source` and the line, and quotes no content.
pub fn in_text(pem: &[u8], source: &str) -> Vec<String> {
    let found = find(without_bom(pem));
    let explain =
        |(line, cause): &(usize, Cause)| format!("{source}, line {line}: a certificate is skipped, because {cause}");
    let mut warnings = Vec::from_iter(found.iter().take(EXPLAINED_MAX).map(explain));
    if let Some((line, _)) = found.get(EXPLAINED_MAX) {
        let count = found.len() - EXPLAINED_MAX;
        warnings.push(format!("{source}, line {line}: {count} more certificates are skipped from here on"));
    }
    warnings
}

/// The lines as the reader splits them, each with the number that an editor shows.
fn lines(pem: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let numbered = pem.split(|byte| *byte == b'\n').zip(1..);
    numbered.flat_map(|(line, number)| line.split(|byte| *byte == b'\r').map(move |part| (number, part)))
}

fn find(pem: &[u8]) -> Vec<(usize, Cause)> {
    let mut found = Vec::new();
    // The first line and the label of the block that the reader is in.
    let mut block: Option<(usize, &[u8])> = None;
    // A block has begun that the reader does not see.
    let mut is_in_unseen = false;
    for (number, line) in lines(pem) {
        if let Some(rest) = line.strip_prefix(BEGIN) {
            if let Some((first, CERTIFICATE)) = block {
                found.push((first, Cause::NoEnd));
            }
            let label = &rest[..rest.iter().rposition(|byte| !b"- ".contains(byte)).map_or(0, |last| last + 1)];
            block = Some((number, label));
            is_in_unseen = false;
            if label == CERTIFICATE {
                continue;
            }
        } else if block.is_some_and(|(_, label)| ends(line, label)) {
            block = None;
        }
        let text = Vec::from_iter(line.iter().filter(|byte| **byte != 0).map(u8::to_ascii_uppercase));
        let mut begins = delimiters(&text, b"BEGIN").peekable();
        if begins.peek().is_some() {
            is_in_unseen = true;
            found.extend(begins.filter_map(|(before, label)| Some((number, cause(line, before, label)?))));
        } else if delimiters(&text, b"END").next().is_some() {
            is_in_unseen = false;
        } else if block.is_none() && !is_in_unseen && is_start_in_base64(line.trim_ascii()) {
            found.push((number, Cause::NoBegin));
        }
    }
    let mut number = 1;
    for window in pem.windows(13) {
        // Two sequences, and the version 3.
        if matches!(window, [0x30, 0x82, _, _, 0x30, 0x82, _, _, 0xa0, 3, 2, 1, 2]) {
            found.push((number, Cause::Der));
        }
        number += usize::from(window.starts_with(b"\n"));
    }
    found.sort_by_key(|(line, _)| *line);
    found
}

fn ends(line: &[u8], label: &[u8]) -> bool {
    line.strip_prefix(END).and_then(|rest| rest.strip_prefix(label)).is_some_and(|rest| rest.starts_with(DASHES))
}

/// Each `word` after a dash, with the text before and after it. Word processors replace dashes with characters beyond ASCII.
fn delimiters<'a>(text: &'a [u8], word: &'static [u8]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
    let offsets = (0..text.len()).filter(move |at| text[*at..].starts_with(word));
    let split = offsets.map(move |at| (&text[..at], &text[at + word.len()..]));
    split.filter(|(before, _)| before.trim_ascii_end().last().is_some_and(|last| *last == b'-' || !last.is_ascii()))
}

/// Why the block that begins in this line is skipped. `None` if it has no certificate. `before` and `after` surround `BEGIN`.
fn cause(line: &[u8], before: &[u8], after: &[u8]) -> Option<Cause> {
    /// Labels are short. This bounds the work for a line with many delimiters.
    const LABEL_BYTES_MAX: usize = 40;
    let after = &after[..after.len().min(LABEL_BYTES_MAX)];
    let name = after.split(|byte| *byte == b'-').next().unwrap_or_default();
    let label = Vec::from_iter(name.iter().copied().filter(u8::is_ascii_alphanumeric));
    if label.starts_with(b"PKCS7") || label == b"CMS" {
        return Some(Cause::Pkcs7);
    }
    if !label.ends_with(CERTIFICATE) {
        return None;
    }
    Some(match before.strip_suffix(DASHES) {
        _ if line.windows(3).take(LABEL_BYTES_MAX).any(|bytes| bytes == b"\0-\0") => Cause::Utf16,
        None | Some([]) => Cause::OtherBegin,
        Some(text) if text.ends_with(BOM) => Cause::Bom,
        Some(text) if text.trim_ascii_end().ends_with(DASHES) => Cause::Joined,
        Some(text) if text.iter().all(|byte| *byte == b'-') => Cause::OtherBegin,
        Some(text) if text.trim_ascii().is_empty() => Cause::Indented,
        Some(text) if text.trim_ascii() == b"#" => Cause::Comment,
        Some(_) => Cause::TextBefore,
    })
}

/// A certificate begins with a sequence in a sequence. A private key has a number there.
fn is_start_in_base64(line: &[u8]) -> bool {
    matches!(line, [b'M', b'I', b'I', _, _, _, b'C', b'B' | b'C', ..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject;

    /// The reader does not look into a block, so the first bytes of a certificate suffice.
    const ONE: &str = "-----BEGIN CERTIFICATE-----\nMIIBszCCAVmgAwIB\nAgIU\n-----END CERTIFICATE-----\n";
    const KEY: &str = "-----BEGIN PRIVATE KEY-----\nMIIEvQIBADAN\n-----END PRIVATE KEY-----\n";

    fn count_read(pem: &[u8]) -> usize {
        CertificateDer::pem_slice_iter(without_bom(pem)).collect::<Result<Vec<_>, _>>().expect("no error").len()
    }

    fn with_prefix(prefix: &str, text: &str) -> String {
        text.lines().map(|line| format!("{prefix}{line}\n")).collect()
    }

    #[test]
    fn each_certificate_that_the_reader_skips_is_found_with_its_line() {
        let utf16 = Vec::from_iter(format!("\u{feff}{ONE}").encode_utf16().flat_map(u16::to_le_bytes));
        let der = b"\x30\x82\x01\x0a\x30\x82\x01\x59\xa0\x03\x02\x01\x02\x02".to_vec();
        for (second, cause) in [
            (format!("\u{feff}{ONE}").into_bytes(), Cause::Bom),
            (with_prefix("  ", ONE).into(), Cause::Indented),
            (format!("\t{ONE}").into(), Cause::Indented),
            (with_prefix("# ", ONE).into(), Cause::Comment),
            (with_prefix("> ", ONE).into(), Cause::TextBefore),
            (format!("# alice{ONE}").into(), Cause::TextBefore),
            (format!("\"{}\"", ONE.replace('\n', "\\n")).into(), Cause::TextBefore),
            (utf16, Cause::Utf16),
            (der, Cause::Der),
            (ONE.replace("CERTIFICATE", "PKCS7").into(), Cause::Pkcs7),
            (ONE.replace("CERTIFICATE", "TRUSTED CERTIFICATE").into(), Cause::OtherBegin),
            (ONE.replace("CERTIFICATE", "X509 CERTIFICATE").into(), Cause::OtherBegin),
            (ONE.replace("BEGIN CERTIFICATE", "Begin Certificate").into(), Cause::OtherBegin),
            (ONE.replace("BEGIN ", "BEGIN\u{a0}").into(), Cause::OtherBegin),
            (ONE.replace("-----", "\u{2014}\u{2013}").into(), Cause::OtherBegin),
            (ONE[1..].into(), Cause::OtherBegin),
            (format!("-{ONE}").into(), Cause::OtherBegin),
            (ONE.replace("-----BEGIN CERTIFICATE-----\n", "").into(), Cause::NoBegin),
        ] {
            let pem = [ONE.as_bytes(), &second].concat();
            assert_eq!((count_read(&pem), find(&pem)), (1, vec![(5, cause)]), "{}", pem.escape_ascii());
        }
        for (pem, line, cause) in [
            (format!("{}{ONE}", ONE.trim_end()), 4, Cause::Joined),
            (format!("{}{ONE}{ONE}", KEY.trim_end()), 3, Cause::Joined),
            (format!("{}{ONE}", ONE.replace("-----END CERTIFICATE-----", "")), 1, Cause::NoEnd),
            (format!("{}\n{ONE}", ONE.replace('\n', " ")), 1, Cause::OtherBegin),
            (format!("{ONE} {ONE}").replace('\n', "\r\n"), 5, Cause::Indented),
        ] {
            assert_eq!((count_read(pem.as_bytes()), find(pem.as_bytes())), (1, vec![(line, cause)]), "{pem}");
        }
    }

    #[test]
    fn comments_keys_and_requests_are_no_skipped_certificates() {
        let request = ONE.replace("CERTIFICATE", "CERTIFICATE REQUEST");
        let text = "# begin certificate of alice\nBag Attributes\n    friendlyName: ca\nCertificate:\n    Data:\n";
        let pem =
            format!("\u{feff}{ONE}\n{text}{KEY}{}{request}{}{ONE}", with_prefix(" ", KEY), with_prefix(" ", &request));
        for pem in [pem.replace('\n', "\r\n"), pem.replace('\n', "\r"), pem.replace("-\n", "- \n"), pem] {
            assert_eq!((count_read(pem.as_bytes()), in_text(pem.as_bytes(), "file")), (2, Vec::new()), "{pem}");
        }
    }

    #[test]
    fn a_block_is_converted_in_a_file_of_its_own() {
        for cause in [Cause::Der, Cause::Pkcs7, Cause::OtherBegin] {
            assert!(cause.to_string().contains("Copy that block into a file of its own, run `openssl "), "{cause}");
        }
    }

    #[test]
    fn warnings_name_the_file_and_the_line_and_are_bounded() {
        let warnings = in_text(with_prefix(" ", &ONE.repeat(25)).as_bytes(), "ca.pem");
        assert_eq!(
            warnings[1],
            "ca.pem, line 5: a certificate is skipped, because it is indented. Remove the indentation"
        );
        assert_eq!(warnings[EXPLAINED_MAX..], ["ca.pem, line 41: 15 more certificates are skipped from here on"]);
    }
}
