//! Compares paths with the patterns of routes.
//!
//! In a pattern, `{}` stands for one segment that is not empty, and a `*` at the end for any text.

use super::Error;
use hyper::StatusCode;

const PARAMETER: &str = "{}";

pub fn matches(pattern: &str, path: &str) -> bool {
    let (mut pattern, mut path) = (pattern.as_bytes(), path.as_bytes());
    loop {
        (pattern, path) = match (pattern, path) {
            ([b'*'], _) | ([], []) => return true,
            ([b'{', b'}', after @ ..], [first, ..]) if *first != b'/' => {
                (after, &path[path.iter().position(|byte| *byte == b'/').unwrap_or(path.len())..])
            }
            ([wanted, pattern @ ..], [found, path @ ..]) if wanted == found => (pattern, path),
            _ => return false,
        }
    }
}

/// The decoded segments that the parameters of a matching pattern stand for.
pub fn parameters(pattern: &str, path: &str) -> Result<Vec<String>, Error> {
    let segments = pattern.split('/').zip(path.split('/'));
    segments.filter(|(wanted, _)| *wanted == PARAMETER).map(|(_, segment)| decode(segment)).collect()
}

/// Replaces each `%XX` by its byte. Unlike in a query, `+` stays.
pub fn decode(segment: &str) -> Result<String, Error> {
    let invalid = || {
        let why = format!("'{segment:.100}' in the path is not percent-encoded UTF-8. Write the character % as %25");
        Error(StatusCode::BAD_REQUEST, why)
    };
    let (mut bytes, mut input) = (Vec::with_capacity(segment.len()), segment.bytes());
    while let Some(byte) = input.next() {
        let mut digit = || char::from(input.next()?).to_digit(16);
        bytes.push(match byte {
            b'%' => digit().zip(digit()).map(|(high, low)| (high * 16 + low) as u8).ok_or_else(invalid)?,
            other => other,
        });
    }
    String::from_utf8(bytes).map_err(|_| invalid())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_is_one_decoded_segment() {
        let pattern = "/a/{}/b/{}";
        assert!(matches(pattern, "/a/x%2Fy+%c3%A4/b/1") && matches("/a/*", "/a/") && matches("*", ""));
        assert_eq!(parameters(pattern, "/a/x%2Fy+%c3%A4/b/1"), Ok(vec!["x/y+ä".to_owned(), "1".to_owned()]));
        for other in ["/a/x/y/b/1", "/a//b/1", "/a/x/b/", "/a/x/b/1/", "/a/x/b", "/ab/x/b/1", ""] {
            assert!(!matches(pattern, other), "{other}");
        }
        for invalid in ["%", "%2", "%zz", "%+1", "%ff"] {
            assert_eq!(decode(invalid).map_err(|why| why.0), Err(StatusCode::BAD_REQUEST), "{invalid}");
        }
    }
}
