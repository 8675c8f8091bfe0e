//! URIs as names (RFC 3986). They are resolved and compared, and never opened.

/// Splits a URI at `#`.
pub fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves a reference against a base. Neither has a fragment. The base may be relative or empty.
pub fn resolve(base: &str, reference: &str) -> String {
    let [scheme, authority, path, query] = parts(reference);
    let [base_scheme, base_authority, base_path, base_query] = parts(base);
    if !scheme.is_empty() {
        [scheme, authority, &without_dots(path), query].concat()
    } else if !authority.is_empty() {
        [base_scheme, authority, &without_dots(path), query].concat()
    } else if path.is_empty() {
        [base_scheme, base_authority, base_path, if query.is_empty() { base_query } else { query }].concat()
    } else {
        let folder = match base_path.rfind('/') {
            _ if path.starts_with('/') => "",
            Some(slash) => &base_path[..=slash],
            None if base_authority.is_empty() => "",
            None => "/",
        };
        [base_scheme, base_authority, &without_dots(&[folder, path].concat()), query].concat()
    }
}

/// The scheme, the authority, the path and the query, each with its delimiter.
fn parts(uri: &str) -> [&str; 4] {
    let (rest, query) = uri.split_at(uri.find('?').unwrap_or(uri.len()));
    let colon = rest.find([':', '/']).filter(|&at| rest[at..].starts_with(':'));
    let (scheme, rest) = rest.split_at(colon.map_or(0, |at| at + 1));
    let authority = rest.strip_prefix("//").map_or(0, |host| 2 + host.find('/').unwrap_or(host.len()));
    [scheme, &rest[..authority], &rest[authority..], query]
}

fn without_dots(path: &str) -> String {
    let relative = path.strip_prefix('/');
    let mut segments = Vec::new();
    for segment in relative.unwrap_or(path).split('/') {
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    if matches!(path.rsplit('/').next(), Some("." | "..")) {
        segments.push("");
    }
    [if relative.is_some() { "/" } else { "" }, &segments.join("/")].concat()
}

/// Replaces each `%` and two hexadecimal digits by their byte.
pub fn decode_percents(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or("").as_bytes().to_vec();
    for part in parts {
        let digits = part.get(..2).filter(|digits| !digits.starts_with('+'));
        let (byte, rest) = match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
            Some(byte) => (byte, &part[2..]),
            None => (b'%', part),
        };
        bytes.push(byte);
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_resolved_against_their_base() {
        let cases = [
            ("https://shop.example/a/b.json?v=1", "c.json", "https://shop.example/a/c.json"),
            ("https://shop.example/a/b.json?v=1", "", "https://shop.example/a/b.json?v=1"),
            ("https://shop.example/a/b.json", "../../c/./d/..", "https://shop.example/c/"),
            ("https://shop.example/a/b.json", "/c", "https://shop.example/c"),
            ("https://shop.example/a/b.json", "//other.example/c", "https://other.example/c"),
            ("https://shop.example", "c/d:e", "https://shop.example/c/d:e"),
            ("https://shop.example/a", "urn:shop:order", "urn:shop:order"),
            ("", "./a/b.json", "a/b.json"),
            ("a/b.json", "c.json", "a/c.json"),
        ];
        for (base, reference, expected) in cases {
            assert_eq!(resolve(base, reference), expected);
        }
        assert_eq!(decode_percents("a%20%C3%A4%25%zz%"), "a ä%%zz%");
    }
}
