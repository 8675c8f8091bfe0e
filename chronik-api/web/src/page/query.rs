//! The parameters of searches and downloads.

use crate::http::Error;
use chronik_admin::filter::Types;
use chronik_admin::java_types::JavaType;
use chronik_wire::schemas::decoder::Part;
use hyper::StatusCode;
use std::str::FromStr;

#[derive(Clone, Copy)]
pub(super) struct Parameter<'q> {
    pub name: &'q str,
    /// Not empty.
    pub value: &'q str,
}

impl Parameter<'_> {
    /// `right` says what the value must be.
    pub fn wrong(self, right: &str) -> String {
        format!("`{}` is {:?}, but must be {right}", self.name, self.value)
    }

    pub fn parse<T: FromStr>(self, right: &str) -> Result<T, String> {
        self.value.parse().map_err(|_| self.wrong(right))
    }
}

/// Returns the types of keys and values, and gives all other parameters to `take`.
pub(super) fn read(query: &str, mut take: impl FnMut(Parameter<'_>) -> Result<(), String>) -> Result<Types, String> {
    let mut types = Types::default();
    for (name, value) in form_urlencoded::parse(query.as_bytes()).filter(|(_, value)| !value.is_empty()) {
        let parameter = Parameter { name: &name, value: &value };
        let part = match parameter.name {
            "key_type" => Part::Key,
            "value_type" => Part::Value,
            _ => {
                take(parameter)?;
                continue;
            }
        };
        let named = JavaType::named(&value).ok_or_else(|| parameter.wrong("long, integer, double or uuid"))?;
        types[part as usize] = Some(named);
    }
    Ok(types)
}

/// `what` is a search or a download.
pub(super) fn impossible(what: &str, why: String) -> Error {
    Error(StatusCode::BAD_REQUEST, format!("This {what} is not possible: {why}."))
}
