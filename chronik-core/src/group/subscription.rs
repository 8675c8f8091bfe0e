//! Reads the subscribed topics from a consumer's metadata.
//!
//! All other metadata, including that of other protocol types, is passed on without being parsed.

use crate::record_fields::{Field, Reader};
use bytes::Bytes;

/// The protocol type of consumers. Others (`connect`, `sr` …) use different metadata.
pub const CONSUMER: &str = "consumer";

/// The topics of a `ConsumerProtocolSubscription`: a version, then an array of names in all versions. `None` if the
/// bytes are invalid.
pub fn topics(metadata: &Bytes) -> Option<Vec<String>> {
    let mut input = Reader::of_consumer(metadata.clone());
    let _version = i16::take(&mut input).ok()?;
    Vec::take(&mut input).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_are_read_and_invalid_metadata_is_none() {
        let bytes = Bytes::from_static(b"\x00\x03\x00\x00\x00\x02\x00\x01a\x00\x02bc\xff\xff\xff\xff");
        assert_eq!(topics(&bytes), Some(vec!["a".to_owned(), "bc".to_owned()]));
        assert_eq!(topics(&Bytes::from_static(b"\x00\x00\x7f\xff\xff\xff")), None);
        assert_eq!(topics(&Bytes::from_static(b"\0\0\0\0\0\x01\0\x01\xe4")), Some(vec!["\u{fffd}".to_owned()]));
        assert_eq!(topics(&Bytes::from_static(b"opaque")), None);
    }
}
