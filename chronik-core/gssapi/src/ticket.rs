//! Reads which key a ticket is encrypted with. The library tells that only in the words of an error.
//!
//! **This part of a ticket is not protected, so anybody can write it.** It serves only to explain a refusal.

/// Tags of DER.
const INTEGER: u8 = 0x02;
const OID: u8 = 0x06;
const TEXT: u8 = 0x1b;
const SEQUENCE: u8 = 0x30;
/// RFC 2743, section 3.1.
const FIRST_TOKEN: u8 = 0x60;
/// RFC 4120, sections 5.3 and 5.5.1.
const TICKET: u8 = 0x61;
const REQUEST: u8 = 0x6e;
/// The tag of the first field in a sequence. The others count up from it.
const FIELD: u8 = 0xa0;
/// The two bytes before a request (RFC 4121, section 4.1).
const REQUEST_ID: [u8; 2] = [1, 0];

/// The key that a ticket claims to be encrypted with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimedKey {
    pub service: String,
    pub host: String,
    pub realm: String,
    pub version: u32,
}

impl ClaimedKey {
    /// Reads a client's first token. `None` unless it has a ticket for `SERVICE/HOST` with the version of its key.
    pub fn of(token: &[u8]) -> Option<Self> {
        let (_mechanism, rest) = split(inside(token, FIRST_TOKEN)?, OID)?;
        let request = inside(inside(rest.strip_prefix(&REQUEST_ID)?, REQUEST)?, SEQUENCE)?;
        let ticket = inside(inside(field(request, 3)?, TICKET)?, SEQUENCE)?;
        let realm = inside(field(ticket, 1)?, TEXT)?;
        let name = inside(field(ticket, 2)?, SEQUENCE)?;
        let (service, rest) = split(inside(field(name, 1)?, SEQUENCE)?, TEXT)?;
        let (host, []) = split(rest, TEXT)? else { return None };
        let encrypted = inside(field(ticket, 3)?, SEQUENCE)?;
        let version = number(inside(field(encrypted, 1)?, INTEGER)?)?;
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
        Some(Self { service: text(service)?, host: text(host)?, realm: text(realm)?, version })
    }

    /// Like [`crate::Key::principal`], if no part needs escapes.
    pub fn principal(&self) -> String {
        format!("{}/{}@{}", self.service, self.host, self.realm)
    }
}

fn number(big_endian: &[u8]) -> Option<u32> {
    big_endian.iter().try_fold(0_u32, |sum, byte| sum.checked_mul(256)?.checked_add(u32::from(*byte)))
}

/// The content of the first element, which must have this tag, and the bytes after it.
fn split(bytes: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&first, rest) = bytes.strip_prefix(&[tag])?.split_first()?;
    if first < 0x80 {
        return rest.split_at_checked(first.into());
    }
    let (length, rest) = rest.split_at_checked((first & 0x7f).into())?;
    rest.split_at_checked(number(length)?.try_into().ok()?)
}

fn inside(bytes: &[u8], tag: u8) -> Option<&[u8]> {
    split(bytes, tag).map(|(content, _)| content)
}

/// A field in the content of a sequence.
fn field(mut sequence: &[u8], index: u8) -> Option<&[u8]> {
    loop {
        let tag = *sequence.first()?;
        let (content, rest) = split(sequence, tag)?;
        if tag == FIELD + index {
            return Some(content);
        }
        sequence = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        match u8::try_from(content.len()) {
            Ok(length @ ..0x80) => [&[tag, length], content].concat(),
            _ => [&[tag, 0x82][..], &(content.len() as u16).to_be_bytes(), content].concat(),
        }
    }

    /// Empty fields are left out.
    fn sequence(fields: &[Vec<u8>]) -> Vec<u8> {
        let present = (FIELD..).zip(fields).filter(|(_, field)| !field.is_empty());
        element(SEQUENCE, &Vec::from_iter(present.flat_map(|(tag, field)| element(tag, field))))
    }

    fn token(components: &[&str], version: Option<&[u8]>) -> Vec<u8> {
        let small = |value| element(INTEGER, &[value]);
        let components = Vec::from_iter(components.iter().flat_map(|it| element(TEXT, it.as_bytes())));
        let name = sequence(&[small(3), element(SEQUENCE, &components)]);
        let version = version.map(|bytes| element(INTEGER, bytes)).unwrap_or_default();
        let encrypted = sequence(&[small(18), version, element(0x04, &[7; 300])]);
        let ticket = element(TICKET, &sequence(&[small(5), element(TEXT, b"R"), name, encrypted]));
        let request = element(REQUEST, &sequence(&[small(5), small(14), element(0x03, &[0; 5]), ticket]));
        element(FIRST_TOKEN, &[element(OID, &[42; 9]), REQUEST_ID.to_vec(), request].concat())
    }

    #[test]
    fn the_principal_and_the_version_of_a_ticket_are_read() {
        for (encoded, version) in [(&[3][..], 3), (&[1, 44], 300), (&[0, 255, 255, 255, 255], u32::MAX)] {
            let key = ClaimedKey::of(&token(&["kafka", "a.example"], Some(encoded))).expect("a ticket");
            assert_eq!((&*key.principal(), key.version), ("kafka/a.example@R", version));
        }
    }

    #[test]
    fn other_tokens_claim_no_key() {
        let whole = token(&["kafka", "a"], Some(&[3]));
        assert!((0..whole.len()).all(|length| ClaimedKey::of(&whole[..length]).is_none()));
        for other in [
            token(&["kafka"], Some(&[3])),
            token(&["kafka", "a", "b"], Some(&[3])),
            token(&["kafka", "a"], None),
            token(&["kafka", "a"], Some(&[1; 5])),
            vec![FIRST_TOKEN; 1_000],
            vec![FIRST_TOKEN, 0x84, 255, 255, 255, 255],
        ] {
            assert_eq!(ClaimedKey::of(&other), None);
        }
    }
}
