//! Keys and values as the serializers of Kafka's Java client write them. Nothing in their bytes tells the type, so the user
//! names it. The commands and the page share this.

use chronik_schema::Guid;
use chronik_schema::text::excerpt;
use chronik_wire::schemas::decoder::Part;

/// What Java writes for every NaN.
const NAN_BITS: u64 = 0x7ff8_0000_0000_0000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JavaType {
    /// A whole number in 8 bytes, as LongSerializer writes it.
    Long,
    /// A whole number in 4 bytes, as IntegerSerializer writes it.
    Integer,
    /// A number in 8 bytes, as DoubleSerializer writes it.
    Double,
    /// Text of 36 characters in lower case, as UUIDSerializer writes it.
    Uuid,
}

/// A key or a value that was read with its type.
#[derive(Debug, PartialEq, Eq)]
pub struct Typed {
    pub text: String,
    /// False for a UUID, and for `NaN` and `Infinity`.
    pub is_number: bool,
}

impl Typed {
    pub fn json(&self) -> String {
        if self.is_number { self.text.clone() } else { format!("\"{}\"", self.text) }
    }
}

impl JavaType {
    /// The type with this name in options.
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "long" => Some(Self::Long),
            "integer" | "int" => Some(Self::Integer),
            "double" => Some(Self::Double),
            "uuid" => Some(Self::Uuid),
            _ => None,
        }
    }

    /// The option that names the type of this part.
    pub fn option(part: Part) -> &'static str {
        match part {
            Part::Key => "--key-type",
            Part::Value => "--value-type",
        }
    }

    /// The name of the class.
    pub fn name(self) -> &'static str {
        match self {
            Self::Long => "Long",
            Self::Integer => "Integer",
            Self::Double => "Double",
            Self::Uuid => "UUID",
        }
    }

    /// The type of whole numbers with so many bytes.
    pub fn of_length(bytes: usize) -> Option<Self> {
        match bytes {
            8 => Some(Self::Long),
            4 => Some(Self::Integer),
            _ => None,
        }
    }

    /// The error is a message for users.
    pub fn read(self, bytes: &[u8]) -> Result<Typed, String> {
        let wrong_length =
            |needed: usize| format!("its length is {}, and the type {} has {needed} bytes", bytes.len(), self.name());
        let number = |text: String| Typed { text, is_number: true };
        match self {
            Self::Long => Ok(number(i64::from_be_bytes(bytes.try_into().map_err(|_| wrong_length(8))?).to_string())),
            Self::Integer => Ok(number(i32::from_be_bytes(bytes.try_into().map_err(|_| wrong_length(4))?).to_string())),
            Self::Double => {
                let double = f64::from_be_bytes(bytes.try_into().map_err(|_| wrong_length(8))?);
                let text = match double {
                    f64::INFINITY => "Infinity".to_owned(),
                    f64::NEG_INFINITY => "-Infinity".to_owned(),
                    _ => format!("{double:?}"),
                };
                Ok(Typed { text, is_number: double.is_finite() })
            }
            Self::Uuid => {
                let uuid = str::from_utf8(bytes).ok().and_then(|text| text.parse::<Guid>().ok());
                let uuid = uuid.ok_or("it is not the text of a UUID")?;
                Ok(Typed { text: uuid.to_string(), is_number: false })
            }
        }
    }

    /// The bytes for a text, which may be in the quotes of JSON. The error is a message for users.
    pub fn write(self, text: &[u8]) -> Result<Vec<u8>, String> {
        let text = String::from_utf8_lossy(text.trim_ascii());
        let text = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(&text);
        let bytes = match self {
            Self::Long => text.parse::<i64>().ok().map(|number| number.to_be_bytes().to_vec()),
            Self::Integer => text.parse::<i32>().ok().map(|number| number.to_be_bytes().to_vec()),
            Self::Double => double_bits(text).map(|bits| bits.to_be_bytes().to_vec()),
            Self::Uuid => text.parse::<Guid>().ok().map(|uuid| uuid.to_string().into_bytes()),
        };
        bytes.ok_or_else(|| {
            let form = match self {
                Self::Long => format!("a whole number from {} to {}", i64::MIN, i64::MAX),
                Self::Integer => format!("a whole number from {} to {}", i32::MIN, i32::MAX),
                Self::Double => "a number like 2.5 or -1e9, up to 1.79e308".to_owned(),
                Self::Uuid => "one like 095d71cf-1255-4b9d-9e33-0ad575b3df5d".to_owned(),
            };
            format!("\"{}\" is no {}: write {form}", excerpt(text), self.name())
        })
    }
}

/// `None` also for a number that is too large, which the parser takes for infinity.
fn double_bits(text: &str) -> Option<u64> {
    let double: f64 = text.parse().ok()?;
    if double.is_nan() {
        return Some(NAN_BITS);
    }
    let is_too_large = double.is_infinite() && text.contains(|it: char| it.is_ascii_digit());
    if is_too_large { None } else { Some(double.to_bits()) }
}

#[cfg(test)]
mod tests {
    use super::JavaType::{Double, Integer, Long, Uuid};

    const UUID: &str = "095d71cf-1255-4b9d-9e33-0ad575b3df5d";

    #[test]
    fn texts_have_the_bytes_of_the_serializers() {
        for (of_type, text, bytes) in [
            (Long, "17", &b"\0\0\0\0\0\0\0\x11"[..]),
            (Long, "-9223372036854775807", b"\x80\0\0\0\0\0\0\x01"),
            (Integer, "-2", b"\xff\xff\xff\xfe"),
            (Double, "0.1", b"\x3f\xb9\x99\x99\x99\x99\x99\x9a"),
            (Double, "-Infinity", b"\xff\xf0\0\0\0\0\0\0"),
            (Double, "NaN", b"\x7f\xf8\0\0\0\0\0\0"),
            (Uuid, UUID, UUID.as_bytes()),
        ] {
            let typed = of_type.read(bytes).expect(text);
            assert_eq!(typed.text, text);
            assert!(serde_json::from_str::<serde_json::Value>(&typed.json()).is_ok(), "{text}");
            for written in [text.to_owned(), text.to_uppercase(), typed.json()] {
                assert_eq!(of_type.write(written.as_bytes()).as_deref(), Ok(bytes), "{written}");
            }
        }
    }

    #[test]
    fn what_does_not_fit_the_type_is_refused() {
        for (of_type, text) in [
            (Long, "9223372036854775808"),
            (Long, "1.5"),
            (Long, ""),
            (Integer, "2147483648"),
            (Double, "1e999"),
            (Uuid, "1"),
        ] {
            assert!(of_type.write(text.as_bytes()).is_err_and(|why| why.contains(of_type.name())), "{text}");
        }
        assert_eq!(Long.read(b"\0\0\0\x01"), Err("its length is 4, and the type Long has 8 bytes".into()));
        assert!(Integer.read(&[0; 8]).is_err() && Double.read(b"").is_err() && Uuid.read(&[0; 16]).is_err());
    }
}
