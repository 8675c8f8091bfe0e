//! The names of subjects and contexts.
//!
//! `:.name:subject` is a subject in the context `name`. The default context has the empty name, and its subjects have no prefix.
//! `:.name:` stands for the context itself, and the empty subject for the default context and the global settings.

use super::{Refusal, code, refuse};

/// A subject may join the name of a topic (249 bytes) and that of a record. It is part of the key of each version.
pub const SUBJECT_BYTES_MAX: usize = 512;
/// Like the name of a topic.
pub const CONTEXT_BYTES_MAX: usize = 249;
/// A prefix that begins with this selects the subjects of all contexts.
pub const ALL_CONTEXTS: &str = ":*:";
/// The name under which Confluent keeps the settings for all contexts. Here that is the empty subject.
pub const CONFLUENT_GLOBAL: &str = ":.__GLOBAL:";

/// The context, without its dot, and the name in it.
pub fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(":.") {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => ("", subject),
    }
}

/// The inverse of [`split`].
pub fn join(context: &str, name: &str) -> String {
    if context.is_empty() { name.to_owned() } else { format!(":.{context}:{name}") }
}

/// Whether this subject names no context. An id that it lacks is searched in its namesakes in other contexts.
pub fn is_unqualified(subject: &str) -> bool {
    !subject.is_empty() && !subject.starts_with(":.")
}

/// The subject that a schema in this context means by a reference.
pub fn referenced(context: &str, subject: &str) -> String {
    let (own, name) = split(subject);
    join(if subject.starts_with(":.") { own } else { context }, name)
}

/// The topic whose rights apply to a subject.
pub fn topic(subject: &str) -> &str {
    let (_, name) = split(subject);
    name.strip_suffix("-value").or_else(|| name.strip_suffix("-key")).filter(|it| !it.is_empty()).unwrap_or(name)
}

/// Checks a subject that may also be a context or empty, and returns the form that is stored.
pub fn scope(text: &str) -> Result<String, Refusal> {
    let (context, name) = split(text);
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    let why = if context.len() > CONTEXT_BYTES_MAX || !context.bytes().all(is_allowed) {
        format!("the name of a context has at most {CONTEXT_BYTES_MAX} of the characters a-z A-Z 0-9 . _ -")
    } else if name.len() > SUBJECT_BYTES_MAX {
        format!("it has {} bytes, and the limit is {SUBJECT_BYTES_MAX}", name.len())
    } else if name.chars().any(char::is_control) {
        "it has a control character".to_owned()
    } else if name.starts_with(":.") || name.starts_with(ALL_CONTEXTS) {
        "it can have only one context, as in :.name:subject".to_owned()
    } else {
        return Ok(join(context, name));
    };
    refuse(code::INVALID_SUBJECT, format!("The subject '{:.80}' is invalid: {why}.", text.escape_debug().to_string()))
}

/// Like [`scope`], for a subject that can have versions.
pub fn checked(text: &str) -> Result<String, Refusal> {
    let subject = scope(text)?;
    if split(&subject).1.is_empty() {
        return refuse(code::INVALID_SUBJECT, format!("'{subject}' names no subject. Use one such as orders-value."));
    }
    Ok(subject)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subject_has_one_stored_form() {
        for (text, stored) in [("a/b:c", "a/b:c"), (":.:a", "a"), (":.x:a:b", ":.x:a:b"), (":.x", ":.x:"), (":.:", "")]
        {
            assert_eq!(scope(text).as_deref(), Ok(stored));
            assert_eq!(scope(stored).as_deref(), Ok(stored));
        }
        for invalid in ["", ":.x:", "a\nb", ":.a b:c", ":.::.x:a", ":*:a", &"s".repeat(SUBJECT_BYTES_MAX + 1)] {
            assert_eq!(checked(invalid).map_err(|why| why.code), Err(code::INVALID_SUBJECT), "{invalid}");
        }
    }

    #[test]
    fn references_stay_in_their_context_unless_they_name_one() {
        assert_eq!(["a", ":.y:a", ":.:a"].map(|subject| referenced("x", subject)), [":.x:a", ":.y:a", "a"]);
    }

    #[test]
    fn subjects_have_the_rights_of_topics() {
        let subjects = ["t-key", "t-value", ":.x:t-value", "t-key-value", "org.Order", "-key"];
        assert_eq!(subjects.map(topic), ["t", "t", "t", "t-key", "org.Order", "-key"]);
    }
}
