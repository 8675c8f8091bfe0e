//! The values in operations on mirrored topics.
//!
//! They are those of [`chronik_core::metadata::mirror`], in the encoding of the metadata log ([`Packed`]).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_core::metadata::mirror::records::Encoded;
use chronik_proto_kafka::ErrorCode;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The code of a `MirrorChange` whose topic has changed since it was described. This includes a change that took effect and
/// was sent again, because its answer was lost.
pub const CHANGED_MEANWHILE: ErrorCode = ErrorCode::INVALID_UPDATE_VERSION;

/// A value that is sent as its Protocol Buffers in Base64.
#[derive(Clone, Debug)]
pub struct Packed<T>(pub T);

impl<T: Encoded> Serialize for Packed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(self.0.to_bytes()))
    }
}

impl<'de, T: Encoded> Deserialize<'de> for Packed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?).map_err(de::Error::custom)?;
        T::from_bytes(&bytes).map(Self).map_err(de::Error::custom)
    }
}

pub fn pack<T>(values: impl IntoIterator<Item = T>) -> Vec<Packed<T>> {
    values.into_iter().map(Packed).collect()
}

pub fn unpack<T>(values: Vec<Packed<T>>) -> Vec<T> {
    values.into_iter().map(|Packed(value)| value).collect()
}
