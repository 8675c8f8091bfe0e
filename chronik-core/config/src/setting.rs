//! Declares the sections of the configuration: each key with its type, default, limits and documentation.
//!
//! [`section!`] generates a plain struct, its `Default`, the code that reads values and reports all problems, and the
//! list of keys for suggestions, `config print` and the documentation. So a key always exists in all of them.

use super::address::{AdvertisedAddress, ListenAddress};
use super::problem::Report;
use super::units::{ByteSize, Millis, Minutes};
use figment::value::Value;
use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

/// The maximum of values that are 32-bit integers in the Kafka protocol.
pub(super) const I32_MAX: i64 = i32::MAX as i64;
/// Kafka's maximum for 64-bit configurations.
pub(super) const I64_MAX: i64 = i64::MAX;

/// A value or a section that can be read from the configuration.
pub(super) trait Setting {
    /// Applies `value`. Problems are added to `report`, and the previous value stays.
    fn merge(&mut self, at: &str, value: &Value, bounds: Option<RangeInclusive<i64>>, report: &mut Report<'_>);

    /// Calls `show` for each key below `at`.
    fn visit(&self, at: &str, declared: Declared<'_>, show: &mut dyn FnMut(Shown<'_>));
}

/// The documentation and limits in a key's declaration.
#[derive(Clone, Debug, Default)]
pub(super) struct Declared<'a> {
    /// Lines of documentation.
    pub doc: &'a [&'static str],
    pub bounds: Option<RangeInclusive<i64>>,
}

/// A key with its value, for `config print`.
pub(super) struct Shown<'a> {
    pub key: &'a str,
    /// Lines of documentation.
    pub doc: &'a [&'static str],
    /// A description of the type.
    pub wanted: String,
    /// A description of the limits, if the type does not imply them.
    pub limits: Option<String>,
    /// A number in the key's unit, a string, or null if unset.
    pub json: serde_json::Value,
    /// The value in TOML syntax; `None` if unset.
    pub toml: Option<String>,
    pub is_secret: bool,
}

/// A single value.
pub(super) trait Leaf: Sized {
    /// A list is a text with separators, or an array of strings for [`Leaf::of_items`].
    const IS_LIST: bool = false;

    /// A description of valid values, as the end of "… must be ".
    fn wanted() -> String;

    /// Parses text, or a value of the file in text form. An error is a complete sentence, or `None` for "must be" and
    /// the description of valid values.
    fn parse(text: &str) -> Result<Self, Option<String>>;

    /// Reads a list. Each item is one value, whatever separators it contains.
    fn of_items(_: &[&str]) -> Result<Self, Option<String>> {
        Err(None)
    }

    fn json(&self) -> serde_json::Value;

    fn toml(&self) -> Option<String> {
        match self.json() {
            serde_json::Value::Null => None,
            json => Some(json.to_string()),
        }
    }

    /// Whether the value may contain a password, so that it is not shown without need.
    fn is_secret(&self) -> bool {
        false
    }

    /// The number that is compared with the limits.
    fn number(&self) -> Option<i64> {
        None
    }

    /// Formats a limit in the type's unit.
    fn show_bound(bound: i64) -> String {
        bound.to_string()
    }

    /// Converts a value of the file to text for [`Leaf::parse`]. `None` if the type is never valid.
    fn text_of(value: &Value) -> Option<String> {
        if Self::IS_LIST { value.as_str().map(str::to_owned) } else { text_of(value) }
    }
}

/// The text of a string or number.
pub(super) fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::String(_, text) => Some(text.clone()),
        Value::Char(_, c) => Some(c.to_string()),
        Value::Num(_, number) => match (number.to_i128(), number.to_u128(), number.to_f64()) {
            (Some(whole), _, _) => Some(whole.to_string()),
            (_, Some(whole), _) => Some(whole.to_string()),
            (_, _, Some(fraction)) => Some(fraction.to_string()),
            _ => None,
        },
        _ => None,
    }
}

/// The items without the spaces at their ends. Empty ones are left out.
pub(super) fn trimmed<'a>(items: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    items.into_iter().map(str::trim).filter(|item| !item.is_empty()).collect()
}

impl<T: Leaf> Setting for T {
    fn merge(&mut self, at: &str, value: &Value, bounds: Option<RangeInclusive<i64>>, report: &mut Report<'_>) {
        let items = value.as_array().filter(|_| T::IS_LIST);
        let items = items.and_then(|items| items.iter().map(Value::as_str).collect::<Option<Vec<_>>>());
        let read = match (items, T::text_of(value)) {
            (Some(items), _) => T::of_items(&trimmed(items.clone())).map_err(|why| (why, format!("{items:?}"))),
            (None, Some(text)) => T::parse(&text).map_err(|why| (why, format!("{text:?}"))),
            (None, None) => Err((None, super::problem::kind(value).to_owned())),
        };
        match read {
            Ok(read) => match (read.number(), bounds) {
                (Some(number), Some(bounds)) if !bounds.contains(&number) => {
                    let (low, high) = (T::show_bound(*bounds.start()), T::show_bound(*bounds.end()));
                    let what = if number < *bounds.start() {
                        format!("must be at least {low}, not {}", T::show_bound(number))
                    } else {
                        format!("must be at most {high}, not {}", T::show_bound(number))
                    };
                    report.wrong(at, value, what);
                }
                _ => {
                    *self = read;
                    report.taken(at, value);
                }
            },
            Err((Some(sentence), _)) => report.wrong(at, value, sentence),
            Err((None, found)) => report.wrong(at, value, format!("must be {}, not {found}", T::wanted())),
        }
    }

    fn visit(&self, at: &str, declared: Declared<'_>, show: &mut dyn FnMut(Shown<'_>)) {
        let limits = declared.bounds.and_then(|bounds| limits::<T>(&bounds));
        show(Shown {
            key: at,
            doc: declared.doc,
            wanted: T::wanted(),
            limits,
            json: self.json(),
            toml: self.toml(),
            is_secret: self.is_secret(),
        });
    }
}

/// Describes limits. An upper limit above all realistic values is omitted.
fn limits<T: Leaf>(bounds: &RangeInclusive<i64>) -> Option<String> {
    let (low, high) = (*bounds.start(), *bounds.end());
    match (low > 0, high < i64::from(i32::MAX)) {
        (_, true) => Some(format!("{} to {}", T::show_bound(low), T::show_bound(high))),
        (true, false) => Some(format!("at least {}", T::show_bound(low))),
        (false, false) => None,
    }
}

macro_rules! whole_number {
    ($($type:ty),*) => {$(
        impl Leaf for $type {
            fn wanted() -> String {
                "a whole number".into()
            }
            fn parse(text: &str) -> Result<Self, Option<String>> {
                // A number outside of the type's range is reported as invalid, since there is no value to compare with
                // the limits.
                text.trim().replace('_', "").parse().map_err(|_| None)
            }
            fn json(&self) -> serde_json::Value {
                (*self).into()
            }
            fn number(&self) -> Option<i64> {
                Some(i64::try_from(*self).unwrap_or(i64::MAX))
            }
        }
    )*};
}
whole_number!(i32, u32, u64, usize);

impl Leaf for bool {
    fn wanted() -> String {
        "true or false".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        text.trim().to_ascii_lowercase().parse().map_err(|_| None)
    }
    fn json(&self) -> serde_json::Value {
        (*self).into()
    }
    fn text_of(value: &Value) -> Option<String> {
        value.to_bool().map(|truth| truth.to_string()).or_else(|| value.as_str().map(str::to_owned))
    }
}

impl Leaf for String {
    fn wanted() -> String {
        "text".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        if text.trim().is_empty() { Err(Some("must not be empty".into())) } else { Ok(text.to_owned()) }
    }
    fn json(&self) -> serde_json::Value {
        self.as_str().into()
    }
    /// The credentials and the parameters of a URL are secret.
    fn is_secret(&self) -> bool {
        self.split_once("://").is_some_and(|(_, rest)| rest.contains(['@', '?']))
    }
}

/// Text that may contain passwords. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

impl Leaf for Secret {
    fn wanted() -> String {
        String::wanted()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        String::parse(text).map(Self)
    }
    fn json(&self) -> serde_json::Value {
        self.0.json()
    }
    fn is_secret(&self) -> bool {
        true
    }
}

impl Leaf for PathBuf {
    fn wanted() -> String {
        "a path".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        chronik_core::text::check_path(text).map_err(Some)?;
        if text.is_empty() { Err(Some("must not be empty".into())) } else { Ok(text.into()) }
    }
    fn json(&self) -> serde_json::Value {
        self.to_string_lossy().into()
    }
}

macro_rules! quantity {
    ($type:ident, $wanted:literal, $ambiguity:expr) => {
        impl Leaf for $type {
            fn wanted() -> String {
                $wanted.into()
            }
            fn parse(text: &str) -> Result<Self, Option<String>> {
                let read = $type::parse(text).map_err(|_| None)?;
                $ambiguity(text).map_or(Ok(read), |why: String| Err(Some(why)))
            }
            fn json(&self) -> serde_json::Value {
                self.0.into()
            }
            fn toml(&self) -> Option<String> {
                let text = self.to_string();
                Some(if text.parse::<i64>().is_ok() { text } else { format!("{text:?}") })
            }
            fn number(&self) -> Option<i64> {
                Some(self.0)
            }
            fn show_bound(bound: i64) -> String {
                $type(bound).to_string()
            }
        }
    };
}
quantity!(ByteSize, "a size like \"64MiB\" or a number of bytes", |_| None);
quantity!(Millis, "a span of time like \"10s\" or a number of milliseconds", of_months);
quantity!(Minutes, "a span of time like \"7d\" or a number of minutes", of_months);

fn of_months(text: &str) -> Option<String> {
    let remedy = "Write minutes like \"6m\", or days like \"180d\"";
    Millis::may_mean_months(text).then(|| format!("is {text:?}, which may mean minutes or months. {remedy}"))
}

macro_rules! address {
    ($type:ty, $wanted:literal) => {
        impl Leaf for $type {
            fn wanted() -> String {
                $wanted.into()
            }
            fn parse(text: &str) -> Result<Self, Option<String>> {
                text.parse().map_err(|why| Some(format!("must be {}, but in {text:?} {why}", $wanted)))
            }
            fn json(&self) -> serde_json::Value {
                self.to_string().into()
            }
        }
    };
}
address!(ListenAddress, "an address like \"127.0.0.1:9092\"");
address!(AdvertisedAddress, "an address like \"broker.example.org:9092\"");

impl Leaf for IpAddr {
    fn wanted() -> String {
        "an IP address like \"10.0.0.1\"".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        let refused = |_| Some(format!("must be {}, without a port, not {text:?}", Self::wanted()));
        text.trim().parse().map(|address: Self| address.to_canonical()).map_err(refused)
    }
    fn json(&self) -> serde_json::Value {
        self.to_string().into()
    }
}

impl<T: Leaf> Leaf for Option<T> {
    const IS_LIST: bool = T::IS_LIST;
    fn of_items(items: &[&str]) -> Result<Self, Option<String>> {
        T::of_items(items).map(Some)
    }
    fn wanted() -> String {
        T::wanted()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        T::parse(text).map(Some)
    }
    fn json(&self) -> serde_json::Value {
        self.as_ref().map_or(serde_json::Value::Null, T::json)
    }
    fn toml(&self) -> Option<String> {
        self.as_ref().and_then(T::toml)
    }
    fn is_secret(&self) -> bool {
        self.as_ref().is_some_and(T::is_secret)
    }
    fn number(&self) -> Option<i64> {
        self.as_ref().and_then(T::number)
    }
    fn show_bound(bound: i64) -> String {
        T::show_bound(bound)
    }
    fn text_of(value: &Value) -> Option<String> {
        T::text_of(value)
    }
}

impl<T: Setting + Default> Setting for Vec<T> {
    fn merge(&mut self, at: &str, value: &Value, _: Option<RangeInclusive<i64>>, report: &mut Report<'_>) {
        let Value::Array(_, items) = value else {
            let what = format!("must be a list of tables, like [[{at}]], not {}", super::problem::kind(value));
            report.wrong(at, value, what);
            return;
        };
        report.taken(at, value);
        *self = Vec::with_capacity(items.len());
        for (index, item) in items.iter().enumerate() {
            let mut read = T::default();
            read.merge(&format!("{at}[{index}]"), item, None, report);
            self.push(read);
        }
    }

    fn visit(&self, at: &str, declared: Declared<'_>, show: &mut dyn FnMut(Shown<'_>)) {
        for (index, item) in self.iter().enumerate() {
            item.visit(&format!("{at}[{index}]"), declared.clone(), show);
        }
    }
}

/// Declares a section: `/// documentation` and `key: Type = default, lowest..=highest;` for each key. The limits are
/// optional.
macro_rules! section {
    ($(#[doc = $section_doc:literal])* pub struct $name:ident {
        $($(#[doc = $doc:literal])* $key:ident: $type:ty = $default:expr $(, $bounds:expr)?;)*
    }) => {
        $(#[doc = $section_doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $($(#[doc = $doc])* pub $key: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($key: $default,)* }
            }
        }

        impl $crate::setting::Setting for $name {
            fn merge(
                &mut self,
                at: &str,
                value: &figment::value::Value,
                _: Option<std::ops::RangeInclusive<i64>>,
                report: &mut $crate::problem::Report<'_>,
            ) {
                let figment::value::Value::Dict(_, table) = value else {
                    report.wrong(at, value, format!("is a table of keys, not {}", $crate::problem::kind(value)));
                    return;
                };
                for (key, value) in table {
                    let path = if at.is_empty() { key.clone() } else { format!("{at}.{key}") };
                    match key.as_str() {
                        $(stringify!($key) => {
                            let bounds: Option<std::ops::RangeInclusive<i64>> = None $(.or(Some($bounds)))?;
                            self.$key.merge(&path, value, bounds, report);
                        })*
                        _ => report.unknown(&path, value, &[$(stringify!($key)),*]),
                    }
                }
            }

            fn visit(
                &self,
                at: &str,
                _: $crate::setting::Declared<'_>,
                show: &mut dyn FnMut($crate::setting::Shown<'_>),
            ) {
                $({
                    let key = stringify!($key);
                    let path = if at.is_empty() { key.to_owned() } else { format!("{at}.{key}") };
                    let bounds: Option<std::ops::RangeInclusive<i64>> = None $(.or(Some($bounds)))?;
                    let declared = $crate::setting::Declared { doc: &[$($doc),*], bounds };
                    self.$key.visit(&path, declared, show);
                })*
            }
        }
    };
}

/// Declares an enumeration with its values in the configuration, where case does not matter.
macro_rules! choice {
    ($(#[$attribute:meta])* pub enum $name:ident {
        $($(#[doc = $doc:literal])* $choice:ident = $word:literal,)*
    }) => {
        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[doc = $doc])* $choice,)*
        }

        impl $name {
            /// The name in the configuration and in the protocol.
            pub const fn word(self) -> &'static str {
                match self {
                    $(Self::$choice => $word,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.word())
            }
        }

        impl $crate::setting::Leaf for $name {
            fn wanted() -> String {
                [$($word),*].map(|word| format!("{word:?}")).join(" or ")
            }
            fn parse(text: &str) -> Result<Self, Option<String>> {
                let is = |word: &str| text.trim().eq_ignore_ascii_case(word);
                $(if is($word) {
                    return Ok(Self::$choice);
                })*
                Err(None)
            }
            fn json(&self) -> serde_json::Value {
                self.word().into()
            }
        }
    };
}

pub(super) use {choice, section};
