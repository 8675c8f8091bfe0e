//! The macro that declares messages, and the [`Request`] trait.
//!
//! ```text
//! message! {
//!     pub struct MetadataRequest flexible 9;
//!     topics: Option<Vec<MetadataRequestTopic>> [since(0).null(1)];
//!     allow_auto_topic_creation: bool [since(4)] = true;
//! }
//! ```
//!
//! declares the struct, its default, and its encoding in every version. `flexible N` is the first version with compact
//! lengths and tagged fields, or `never`. Fields are encoded in the order of declaration. Tagged fields follow after
//! all others, and must be declared in the order of their numbers. The brackets contain a [`Spec`](crate::wire::Spec):
//!
//! | | |
//! |---|---|
//! | `since(4)` | in versions from 4 on |
//! | `since(0).until(7)` | in versions 0 to 7 |
//! | `since(0).null(2)` | an `Option` that may be null from version 2 on |
//! | `since(0).null(0).free_text()` | a string that is no name: in a request, bytes that are not UTF-8 become U+FFFD |
//! | `since(12).tag(1)` | a tagged field, number 1 (KIP-482); omitted if it has its default value |
//!
//! A field's default is that of its type (0, empty, `None`) unless `=` gives another. In a version without the field,
//! it is set to the default when read and silently omitted when written, whether or not Kafka's schema calls it
//! "ignorable". Code that must not lose the value has to check the version first. In a version without null, `None` is
//! written as the type's default.
//!
//! `api!(Request => Response, key 3, versions 0..=13)` implements [`Request`] for the two.

use crate::decode::{DecodeError, Decoder};
use crate::encode::{Encoder, in_memory};
use crate::wire::{Form, Wire};
use bytes::Bytes;
use std::ops::RangeInclusive;

/// The first flexible version of messages that have none.
pub const NEVER: i16 = i16::MAX;

/// A complete request or response, as opposed to a struct inside one.
pub trait Message: Wire + Default {
    /// The first version with compact lengths and tagged fields.
    const FLEXIBLE_SINCE: i16;

    fn form(version: i16) -> Form {
        Form { version, flexible: version >= Self::FLEXIBLE_SINCE }
    }

    /// How long the client must pause. Zero for messages without this field.
    fn throttle_time_ms(&self) -> i32;

    /// Sets how long the client must pause, if the message has this field.
    fn set_throttle_time_ms(&mut self, time_ms: i32);

    /// Writes the message without a header.
    fn encode(&self, out: &mut Encoder, version: i16) {
        self.put(out, Self::form(version));
    }

    /// Reads the message without a header. It must end where `input` does.
    fn decode(input: &mut Decoder, version: i16) -> Result<Self, DecodeError> {
        let message = Self::get(input, Self::form(version))?;
        input.finish()?;
        Ok(message)
    }

    /// Encodes the message to one slice. **Copies.** For messages that are embedded in others: subscriptions,
    /// assignments and records. They have no file ranges.
    fn to_bytes(&self, version: i16) -> Bytes {
        let mut out = Encoder::new();
        self.encode(&mut out, version);
        in_memory(out.finish()).expect("embedded messages have no file ranges").concat().into()
    }
}

/// A request, which identifies its API.
pub trait Request: Message {
    const KEY: i16;
    const NAME: &'static str;
    /// The versions that this codec supports.
    const VERSIONS: RangeInclusive<i16>;
    type Response: Message;
}

/// Declares messages; the module documentation describes the syntax.
#[macro_export]
macro_rules! message {
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    (@read_throttle $message:ident throttle_time_ms) => { $message.throttle_time_ms };
    (@read_throttle $message:ident $other:ident) => { 0 };
    (@write_throttle $message:ident throttle_time_ms $time_ms:ident) => { $message.throttle_time_ms = $time_ms; };
    (@write_throttle $message:ident $other:ident $time_ms:ident) => {};
    (@flexible never) => { $crate::message::NEVER };
    (@flexible $since:literal) => { $since };
    (
        $(#[$attribute:meta])*
        pub struct $name:ident flexible $flexible:tt;
        $($(#[$field_attribute:meta])* $field:ident : $type:ty [$spec:expr] $(= $default:expr)?;)*
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $($(#[$field_attribute])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $crate::message!(@default $($default)?),)* }
            }
        }

        impl $crate::wire::Wire for $name {
            #[allow(unused_imports, unused_variables)]
            fn put(&self, out: &mut $crate::Encoder, form: $crate::wire::Form) {
                use $crate::wire::{Field, Spec, since};
                $({
                    const SPEC: Spec = $spec;
                    const TAGGED: bool = SPEC.tag_number().is_some();
                    if !TAGGED && SPEC.is_in(form.version) {
                        self.$field.put_field(out, form, SPEC);
                    }
                })*
                const TAGGED: bool = false $(|| {
                    const SPEC: Spec = $spec;
                    SPEC.tag_number().is_some()
                })*;
                if form.flexible && !TAGGED {
                    out.unsigned_varint(0);
                } else if form.flexible {
                    // Fields with their default value are omitted, which is the usual case.
                    let mut count = 0u32;
                    $({
                        const SPEC: Spec = $spec;
                        const TAGGED: bool = SPEC.tag_number().is_some();
                        if TAGGED && SPEC.is_in(form.version) {
                            let default: $type = $crate::message!(@default $($default)?);
                            count += u32::from(self.$field != default);
                        }
                    })*
                    out.unsigned_varint(count);
                    if count == 0 {
                        return;
                    }
                    $({
                        const SPEC: Spec = $spec;
                        const TAG: Option<u32> = SPEC.tag_number();
                        if let Some(tag) = TAG
                            && SPEC.is_in(form.version)
                        {
                            let default: $type = $crate::message!(@default $($default)?);
                            if self.$field != default {
                                let mut inside = $crate::Encoder::new();
                                self.$field.put_field(&mut inside, form, SPEC);
                                out.unsigned_varint(tag);
                                out.unsigned_varint(inside.len() as u32);
                                out.append(inside);
                            }
                        }
                    })*
                }
            }

            #[allow(unused_imports, unused_mut, unused_variables)]
            fn get(
                input: &mut $crate::Decoder,
                form: $crate::wire::Form,
            ) -> Result<Self, $crate::DecodeError> {
                use $crate::wire::{Field, Spec, since};
                let mut message = Self::default();
                $({
                    const SPEC: Spec = $spec;
                    const TAGGED: bool = SPEC.tag_number().is_some();
                    if !TAGGED && SPEC.is_in(form.version) {
                        message.$field = Field::get_field(input, form, SPEC)?;
                    }
                })*
                if form.flexible {
                    input.tagged_fields(|tag, inside| {
                        $({
                            const SPEC: Spec = $spec;
                            const TAGGED: bool = SPEC.tag_number().is_some();
                            if TAGGED && SPEC.tag_number() == Some(tag) {
                                if !SPEC.is_in(form.version) {
                                    return Err(inside.error($crate::decode::Malformed::TagVersion));
                                }
                                message.$field = Field::get_field(inside, form, SPEC)?;
                                return Ok(true);
                            }
                        })*
                        Ok(false)
                    })?;
                }
                Ok(message)
            }
        }

        #[cfg(test)]
        impl $crate::oracle::Sample for $name {
            #[allow(unused_imports, unused_mut, unused_variables)]
            fn sample(draw: &mut chronik_base::rng::Rng, form: $crate::wire::Form) -> Self {
                use $crate::oracle::SampleField;
                use $crate::wire::{Spec, since};
                let mut message = Self::default();
                $({
                    const SPEC: Spec = $spec;
                    if SPEC.is_in(form.version) && (SPEC.tag_number().is_none() || form.flexible) {
                        message.$field = SampleField::sample_field(draw, form, SPEC);
                    }
                })*
                message
            }
        }

        impl $crate::Message for $name {
            const FLEXIBLE_SINCE: i16 = $crate::message!(@flexible $flexible);

            #[allow(clippy::identity_op)]
            fn throttle_time_ms(&self) -> i32 {
                0 $(+ $crate::message!(@read_throttle self $field))*
            }

            #[allow(unused_variables)]
            fn set_throttle_time_ms(&mut self, time_ms: i32) {
                $($crate::message!(@write_throttle self $field time_ms);)*
            }
        }
    };
}

/// Connects a request with its key, versions and response.
#[macro_export]
macro_rules! api {
    ($request:ident => $response:ident, key $key:literal, versions $versions:expr) => {
        impl $crate::Request for $request {
            const KEY: i16 = $key;
            const NAME: &'static str = {
                // "ProduceRequest" without "Request".
                const FULL: &str = stringify!($request);
                match FULL.split_at_checked(FULL.len() - 7) {
                    Some((name, _)) => name,
                    None => FULL,
                }
            };
            const VERSIONS: std::ops::RangeInclusive<i16> = $versions;
            type Response = $response;
        }
    };
}
