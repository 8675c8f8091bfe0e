//! Finds the parts of a PEM file that look like certificates, and that the reader skips without an error.
//!
//! The reader of rustls takes a block only if a line begins with exactly `-----BEGIN CERTIFICATE-----`, and treats other text as
//! a comment. This module finds where certificates begin, and asks that reader about each.
//!
//! **Invariant:** what is found here stays untrusted. It may have been disabled on purpose.

use chronik_core::text::{read_file, without_bom};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;

/// This many skipped parts of one file are named. The others are counted.
const NAMED_MAX: usize = 10;
/// OpenSSL reads only one block of a file. On the whole file, it fails or drops the other certificates.
const REMEDY: &str = "Its first line must be exactly -----BEGIN CERTIFICATE-----, and its last one -----END CERTIFICATE-----, in \
    UTF-8 and with nothing else in these lines. Copy a block in another format into a file of its own, and convert it with `openssl x509` \
    or `openssl pkcs7 -print_certs`";

/// Like [`in_text`]. A file that cannot be read has none: its reader reports that.
pub fn in_file(path: &Path) -> Vec<String> {
    // A pipe would give its content only once.
    let pem = path.is_file().then(|| std::fs::File::open(path).and_then(read_file).ok()).flatten();
    in_text(&pem.unwrap_or_default(), &path.display().to_string())
}

/// A warning for each skipped certificate, without a full stop. It begins with `source` and the line, and quotes no content.
pub fn in_text(pem: &[u8], source: &str) -> Vec<String> {
    let found = find(without_bom(pem));
    let name = |line: &usize| format!("{source}, line {line}: a certificate is skipped. {REMEDY}");
    let mut warnings = Vec::from_iter(found.iter().take(NAMED_MAX).map(name));
    if let Some(line) = found.get(NAMED_MAX) {
        let count = found.len() - NAMED_MAX;
        warnings.push(format!("{source}, line {line}: {count} more certificates are skipped from here on"));
    }
    warnings
}

/// The numbers of the lines in which skipped certificates begin.
fn find(pem: &[u8]) -> Vec<usize> {
    let (mut starts, mut offset, mut number, mut is_in_block) = (Vec::new(), 0, 1, false);
    for line in pem.split_inclusive(|byte| b"\r\n".contains(byte)) {
        let text = plain(line);
        // Two sequences, and the version 3. The lengths may have the byte of a line end.
        let is_der = |at| matches!(pem[at..], [0x30, 0x82, _, _, 0x30, 0x82, _, _, 0xa0, 3, 2, 1, 2, ..]);
        // A sequence in a sequence. A private key has a number there.
        let is_base64 = matches!(line.trim_ascii(), [b'M', b'I', b'I', _, _, _, b'C', b'B' | b'C', ..]);
        let range = offset..offset + line.len();
        if has_begin(&text) || is_base64 && !is_in_block || range.clone().any(is_der) {
            starts.push((number, range.clone()));
        }
        is_in_block = text.contains("-BEGIN") || is_in_block && !text.contains("-END");
        (offset, number) = (range.end, number + usize::from(line.ends_with(b"\n")));
    }
    // The line in which the next certificate begins may end this one.
    let ends = starts.iter().skip(1).map(|(_, line)| line.end).chain([pem.len()]);
    let is_skipped = |start: usize, end: usize| CertificateDer::from_pem_slice(&pem[start..end]).is_err();
    starts
        .iter()
        .zip(ends)
        .filter(|((_, line), end)| is_skipped(line.start, *end))
        .map(|((number, _), _)| *number)
        .collect()
}

/// A line in upper case, without spaces and zeros. Word processors replace dashes with characters beyond ASCII.
fn plain(line: &[u8]) -> String {
    let text = String::from_utf8_lossy(line).replace(|it: char| it.is_whitespace() || it == '\0', "");
    text.replace(|it: char| !it.is_ascii(), "-").to_ascii_uppercase()
}

fn has_begin(plain: &str) -> bool {
    let mut labels = plain.split('-').skip(1).filter_map(|part| part.strip_prefix("BEGIN"));
    labels.any(|label| label.ends_with("CERTIFICATE") || label.starts_with("PKCS") || label == "CMS")
}

#[cfg(test)]
mod tests {
    use super::*;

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
        for second in [
            format!("\u{feff}{ONE}").into_bytes(),
            with_prefix("  ", ONE).into(),
            format!("\t{ONE}").into(),
            with_prefix("# ", ONE).into(),
            with_prefix("> ", ONE).into(),
            format!("# alice{ONE}").into(),
            format!("\"{}\"", ONE.replace('\n', "\\n")).into(),
            utf16,
            der,
            ONE.replace("CERTIFICATE", "PKCS7").into(),
            ONE.replace("CERTIFICATE", "TRUSTED CERTIFICATE").into(),
            ONE.replace("CERTIFICATE", "X509 CERTIFICATE").into(),
            ONE.replace("BEGIN CERTIFICATE", "Begin Certificate").into(),
            ONE.replace("BEGIN ", "BEGIN\u{a0}").into(),
            ONE.replace("-----", "\u{2014}\u{2013}").into(),
            ONE[1..].into(),
            format!("-{ONE}").into(),
            ONE.replace("-----BEGIN CERTIFICATE-----\n", "").into(),
        ] {
            let pem = [ONE.as_bytes(), &second].concat();
            assert_eq!((count_read(&pem), find(&pem)), (1, vec![5]), "{}", pem.escape_ascii());
        }
        for (pem, line) in [
            (format!("{}{ONE}", ONE.trim_end()), 4),
            (format!("{}{ONE}{ONE}", KEY.trim_end()), 3),
            (format!("{}{ONE}", ONE.replace("-----END CERTIFICATE-----", "")), 1),
            (format!("{}\n{ONE}", ONE.replace('\n', " ")), 1),
            (format!("{ONE} {ONE}").replace('\n', "\r\n"), 5),
        ] {
            assert_eq!((count_read(pem.as_bytes()), find(pem.as_bytes())), (1, vec![line]), "{pem}");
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
    fn a_sequence_inside_a_certificate_begins_no_other_one() {
        assert_eq!(find(ONE.replace("AgIU", "MIIBszCC").as_bytes()), [0; 0]);
    }

    #[test]
    fn warnings_name_the_file_and_the_line_and_are_bounded() {
        let warnings = in_text(with_prefix(" ", &ONE.repeat(25)).as_bytes(), "ca.pem");
        assert!(warnings[1].starts_with("ca.pem, line 5: a certificate is skipped. Its first line"), "{warnings:?}");
        assert!(warnings[1].contains("into a file of its own, and convert it with `openssl "), "{warnings:?}");
        assert_eq!(warnings[NAMED_MAX..], ["ca.pem, line 41: 15 more certificates are skipped from here on"]);
    }
}
