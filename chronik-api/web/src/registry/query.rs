//! Reads what a request says in its path and its query. Parameters that Confluent's API lacks are ignored.

use crate::http::path;
use crate::http::router::Request;
use chronik_wire::schemas::{Deleted, Error, Page, code, parse_version};
use std::borrow::Cow;

/// Splits `/contexts/NAME/ROUTE`. The route has no slash at its ends, since clients join URLs in different ways.
pub(crate) fn split_context(path: &str) -> (Option<&str>, &str) {
    let path = path.trim_matches('/');
    match path.strip_prefix("contexts/").and_then(|rest| rest.split_once('/')) {
        Some((context, route)) => (Some(context), route),
        None => (None, path),
    }
}

pub struct Query<'a> {
    /// The context in the path, without its dot. The default one is empty.
    context: Option<String>,
    /// The parameters in the route's path.
    segments: &'a [String],
    pairs: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Query<'a> {
    pub fn of(request: &'a Request) -> Result<Self, Error> {
        let context = split_context(request.uri.path()).0.map(path::decode).transpose();
        let context = context.map_err(|why| Error::new(code::INVALID_SUBJECT, why.1))?;
        // Clients write `.name`, `name` or `:.name:`.
        let context = context.map(|name| name.trim_matches(':').trim_start_matches('.').to_owned());
        let pairs = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes()).collect();
        Ok(Self { context, segments: &request.parameters, pairs })
    }

    /// The values of a parameter.
    fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.pairs.iter().filter(move |(key, _)| key == name).map(|(_, value)| &**value)
    }

    pub fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).next()
    }

    /// Python's client writes `True`.
    pub fn is(&self, name: &'static str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// A parameter in the route's path, by its position. Empty if the route has none there.
    pub fn segment(&self, position: usize) -> &str {
        self.segments.get(position).map_or("", String::as_str)
    }

    /// Puts the context of the path before a subject that names none.
    fn qualify(&self, subject: &str) -> String {
        match self.context.as_deref() {
            None | Some("") => subject.to_owned(),
            Some(_) if subject.starts_with(":.") || subject.starts_with(":*:") => subject.to_owned(),
            Some(context) => format!(":.{context}:{subject}"),
        }
    }

    /// The subject in the path.
    pub fn subject(&self) -> String {
        self.qualify(self.segment(0))
    }

    /// The parameter `subject`, which selects the context of an id.
    pub(crate) fn subject_of_id(&self) -> String {
        match self.get("subject").unwrap_or_default() {
            name if self.context.as_deref() == Some("") && !name.is_empty() && !name.starts_with(':') => {
                format!(":.:{name}")
            }
            name => self.qualify(name),
        }
    }

    /// The parameter `subjectPrefix`. The default applies if the path has no context either.
    pub fn prefix(&self, default: &str) -> String {
        self.qualify(self.get("subjectPrefix").unwrap_or(if self.context.is_some() { "" } else { default }))
    }

    pub fn version(&self) -> Result<i32, Error> {
        parse_version(self.segment(1))
    }

    pub fn id(&self) -> Result<i32, Error> {
        let text = self.segment(0);
        let not_found =
            |_| Error::new(code::SCHEMA_NOT_FOUND, format!("'{text:.40}' is not the id of a schema. Use its number."));
        text.parse().map_err(not_found)
    }

    pub fn is_serialized(&self) -> bool {
        self.get("format").is_some_and(|format| format.eq_ignore_ascii_case("serialized"))
    }

    pub fn deleted(&self) -> Deleted {
        // The second name is that of Python's client.
        match (self.is("deletedOnly") || self.is("deleted_only"), self.is("deleted")) {
            (true, _) => Deleted::Only,
            (false, true) => Deleted::With,
            (false, false) => Deleted::Without,
        }
    }

    /// A limit of 0 or less means none.
    pub fn page(&self) -> Result<Page, Error> {
        let number = |name| {
            let text = self.get(name).filter(|text| !text.is_empty()).unwrap_or("0");
            let invalid =
                |_| Error::new(400, format!("The parameter {name} must be a number, but it is '{text:.40}'."));
            text.parse::<i64>().map(|number| usize::try_from(number).unwrap_or(0)).map_err(invalid)
        };
        Ok(Page { offset: number("offset")?, limit: Some(number("limit")?).filter(|limit| *limit > 0) })
    }

    /// The parameters `key` and `value`, in pairs.
    pub fn properties(&self) -> Result<Vec<(String, String)>, Error> {
        if self.all("key").count() != self.all("value").count() {
            return Err(Error::new(400, "Each parameter key needs a parameter value, as in ?key=owner&value=billing."));
        }
        Ok(self.all("key").zip(self.all("value")).map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
    }
}
