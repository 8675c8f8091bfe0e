//! Kafka's `sasl.kerberos.principal.to.local.rules`: which user a Kerberos principal belongs to.
//!
//! The rules are separated by commas, and the first that gives a result applies. `DEFAULT` takes the first component of a
//! principal in the default realm. `RULE:[N:FORMAT](MATCH)s/FROM/TO/g/L` applies to principals with N components. It fills
//! in FORMAT, where `$0` is the realm. If MATCH matches all of that text, FROM is replaced in it. All parts after the
//! brackets are optional.
//!
//! **Differences from Kafka.** Patterns are limited ([`super::name_patterns`]). A rule that would fail at each login, or
//! never apply, is refused at the start. Anonymous principals, those with escapes, and empty results are refused.

use super::name_patterns::{self, Case, Matches, MissingGroup, Substitution};
use super::sasl::items;
use super::setting::Leaf;
use regex::Regex;
use std::fmt;

/// The maximum number of rules. Each has up to two patterns of a limited size, so this limits their memory.
const RULES_MAX: usize = 64;
/// The longest principal. A host name and a realm have at most 255 bytes each.
const PRINCIPAL_BYTES_MAX: usize = 1_024;
/// How many words of a pattern are tried as components, to find out whether its rule ignores the realm.
const PROBES_MAX: usize = 16;
/// A realm that no rule names.
const FOREIGN_REALM: &str = "FOREIGN.INVALID";
const FORM: &str = "RULE:[N:FORMAT](MATCH)s/FROM/TO/g/L";

/// The rules, in their order.
#[derive(Clone, Debug)]
pub struct KerberosRules {
    /// Each with its text.
    rules: Vec<(String, Rule)>,
}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Translate(Box<Translate>),
}

#[derive(Clone, Debug)]
struct Translate {
    components: usize,
    format: Vec<Field>,
    filter: Option<Regex>,
    substitution: Option<(Substitution, Matches)>,
    case: Case,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Field {
    Text(String),
    /// 0 is the realm. The components begin at 1.
    Part(usize),
}

/// Why a principal belongs to no user. The text continues a sentence that begins with the principal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoUser {
    #[error("is longer than {PRINCIPAL_BYTES_MAX} bytes")]
    TooLong,
    #[error("has an escaped or a control character")]
    Escaped,
    #[error("does not have the form NAME@REALM or NAME/HOST@REALM")]
    Malformed,
    #[error("has more than two components")]
    TooManyComponents,
    #[error("is anonymous")]
    Anonymous,
    #[error("matches none of principal_to_local_rules")]
    NoRule,
    #[error("gets an empty user name from principal_to_local_rules")]
    Empty,
    #[error("gets the user name {0:?} from principal_to_local_rules, which must not contain / or @")]
    NotSimple(String),
}

impl Default for KerberosRules {
    fn default() -> Self {
        Self { rules: vec![("DEFAULT".into(), Rule::Default)] }
    }
}

impl PartialEq for KerberosRules {
    fn eq(&self, other: &Self) -> bool {
        self.texts().eq(other.texts())
    }
}

impl fmt::Display for KerberosRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.texts().collect::<Vec<_>>().join(","))
    }
}

impl Leaf for KerberosRules {
    const IS_LIST: bool = true;
    fn wanted() -> String {
        "a list of rules".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        Self::of_items(&Vec::from_iter(items(text)))
    }
    fn of_items(texts: &[&str]) -> Result<Self, Option<String>> {
        Self::of_rules(texts).map_err(|why| Some(format!("must be {}, but {why}", Self::wanted())))
    }
    fn json(&self) -> serde_json::Value {
        self.texts().collect()
    }
}

impl KerberosRules {
    pub fn new(text: &str) -> Result<Self, String> {
        Self::of_rules(&Vec::from_iter(items(text)))
    }

    fn of_rules(texts: &[&str]) -> Result<Self, String> {
        let mut rules = Vec::new();
        for &item in texts {
            if rules.len() == RULES_MAX {
                return Err(format!("there are more than {RULES_MAX} rules: combine some of them"));
            }
            let rule = match item {
                "DEFAULT" => Rule::Default,
                _ => Rule::Translate(Box::new(Translate::new(item)?)),
            };
            rules.push((item.to_owned(), rule));
        }
        if rules.is_empty() {
            return Err("there is no rule".into());
        }
        Ok(Self { rules })
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        self.rules.iter().map(|(text, _)| text.as_str())
    }

    /// Whether `DEFAULT` is among the rules.
    pub fn needs_default_realm(&self) -> bool {
        self.rules.iter().any(|(_, rule)| matches!(rule, Rule::Default))
    }

    /// The name of the user with this principal.
    pub fn user_of(&self, principal: &str, default_realm: Option<&str>) -> Result<String, NoUser> {
        let parts = parts_of(principal)?;
        let user = self.rules.iter().find_map(|(_, rule)| match rule {
            Rule::Default => (default_realm == Some(parts[0])).then(|| parts[1].to_owned()),
            Rule::Translate(translate) => translate.apply(&parts),
        });
        match user {
            None => Err(NoUser::NoRule),
            Some(user) if user.is_empty() => Err(NoUser::Empty),
            Some(user) if user.contains(['/', '@']) => Err(NoUser::NotSimple(user)),
            Some(user) => Ok(user),
        }
    }

    /// The rules whose format has `/` or `@`, and that replace nothing. Each principal that they apply to is refused.
    #[doc(hidden)]
    pub fn never_giving_a_user(&self) -> Vec<&str> {
        let has_separator = |field: &Field| matches!(field, Field::Text(text) if text.contains(['/', '@']));
        let mut found = Vec::new();
        for (text, rule) in &self.rules {
            if let Rule::Translate(translate) = rule
                && translate.substitution.is_none()
                && translate.format.iter().any(has_separator)
            {
                found.push(text.as_str());
            }
        }
        found
    }

    /// The rules that give principals of all realms the same user. A rule with an unusual pattern may be missed.
    pub fn ignoring_the_realm(&self) -> Vec<&str> {
        let mut found = Vec::new();
        for (text, rule) in &self.rules {
            if let Rule::Translate(translate) = rule
                && translate.ignores_realm(text)
            {
                found.push(text.as_str());
            }
        }
        found
    }
}

/// The realm, followed by one or two components.
fn parts_of(principal: &str) -> Result<Vec<&str>, NoUser> {
    if principal.len() > PRINCIPAL_BYTES_MAX {
        return Err(NoUser::TooLong);
    }
    // An escaped separator would be taken for a real one, so that two principals could get the same user.
    if principal.contains(|c: char| c == '\\' || c.is_control()) {
        return Err(NoUser::Escaped);
    }
    let (name, realm) = principal.split_once('@').ok_or(NoUser::Malformed)?;
    if realm.is_empty() || realm.contains(['/', '@']) {
        return Err(NoUser::Malformed);
    }
    // RFC 8062, section 3.
    if name == "WELLKNOWN/ANONYMOUS" {
        return Err(NoUser::Anonymous);
    }
    let parts: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
    if parts.len() > 3 { Err(NoUser::TooManyComponents) } else { Ok(parts) }
}

impl Translate {
    fn new(rule: &str) -> Result<Self, String> {
        let malformed = || format!("{rule:?} is neither DEFAULT nor {FORM}. No part may contain a comma");
        let rest = rule.strip_prefix("RULE:[").ok_or_else(malformed)?;
        let (count, rest) = rest.split_once(':').ok_or_else(malformed)?;
        let (format, mut rest) = rest.split_once(']').ok_or_else(malformed)?;
        let components = match count.trim_start_matches('0') {
            "1" => 1,
            "2" => 2,
            _ => return Err(format!("{rule:?} would never apply: a principal has 1 or 2 components, not {count:?}")),
        };
        let mut filter = None;
        if let Some(after) = rest.strip_prefix('(') {
            let (pattern, after) = after.split_once(')').ok_or_else(malformed)?;
            if pattern.contains('(') && after.contains(')') && !after.starts_with("s/") {
                return Err(format!("{rule:?} has parentheses inside of MATCH, which ends at the first \")\""));
            }
            filter = Some(name_patterns::whole(pattern)?);
            rest = after;
        }
        let mut substitution = None;
        if let Some(after) = rest.strip_prefix("s/") {
            let (from, after) = after.split_once('/').ok_or_else(malformed)?;
            let (to, after) = after.split_once('/').ok_or_else(malformed)?;
            if (to.len() - to.trim_end_matches('\\').len()) % 2 == 1 {
                return Err(format!("{rule:?} has a backslash at the end of TO"));
            }
            let matches = if after.starts_with('g') { Matches::All } else { Matches::First };
            substitution = Some((Substitution::new(from, to, MissingGroup::IsError)?, matches));
            rest = after.strip_prefix('g').unwrap_or(after);
        }
        let case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => Case::Unchanged,
            "L" => Case::Lower,
            "U" => Case::Upper,
            _ => return Err(malformed()),
        };
        Ok(Self { components, format: fields(format, components)?, filter, substitution, case })
    }

    /// `None` if the rule does not apply to the principal with these parts.
    fn apply(&self, parts: &[&str]) -> Option<String> {
        if parts.len() != self.components + 1 {
            return None;
        }
        let mut name = String::new();
        for field in &self.format {
            match field {
                Field::Text(text) => name.push_str(text),
                Field::Part(index) => name.push_str(parts[*index]),
            }
        }
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        if let Some((substitution, matches)) = &self.substitution {
            name = substitution.replace(&name, *matches);
        }
        Some(self.case.apply(name))
    }

    /// Tries principals of a foreign realm whose components are words of the rule's text.
    fn ignores_realm(&self, text: &str) -> bool {
        if !self.format.contains(&Field::Part(0)) {
            return true;
        }
        let after_format = text.split_once(']').map_or("", |(_, after)| after);
        let words = after_format.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_');
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).take(PROBES_MAX).chain(["user"]).collect();
        let is_without_realm =
            |user: String| !user.is_empty() && !user.contains(['/', '@']) && !user.to_uppercase().contains("FOREIGN");
        words.iter().copied().any(|first| {
            let mut principals = words.iter().copied().map(|second| [FOREIGN_REALM, first, second]);
            principals.any(|parts| self.apply(&parts[..=self.components]).is_some_and(is_without_realm))
        })
    }
}

/// Parses a format for principals with this number of components.
fn fields(format: &str, components: usize) -> Result<Vec<Field>, String> {
    let mut pieces = format.split('$');
    let mut fields = vec![Field::Text(pieces.next().unwrap_or_default().to_owned())];
    for piece in pieces {
        let text = piece.trim_start_matches(|c: char| c.is_ascii_digit());
        let digits = &piece[..piece.len() - text.len()];
        let Some(index) = digits.parse::<usize>().ok().filter(|index| *index <= components) else {
            return Err(format!("the format {format:?} has \"${digits}\", and may only have $0 to ${components}"));
        };
        fields.extend([Field::Part(index), Field::Text(text.to_owned())]);
    }
    Ok(fields)
}

#[cfg(test)]
mod tests;
