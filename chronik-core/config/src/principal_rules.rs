//! Kafka's `ssl.principal.mapping.rules`: which user a certificate belongs to.
//!
//! The rules are separated by commas, and the first that matches applies. `DEFAULT` takes the distinguished name as it
//! is. `RULE:PATTERN/REPLACEMENT/` takes the replacement if the pattern matches the whole name; `L` or `U` at its end
//! changes the result to lower or upper case. A slash inside of a part is written `\/`.
//!
//! **Differences from Kafka.** Patterns have no look-around and no references to earlier groups, so that their running
//! time is linear. What fails in Kafka when a client connects is refused at the start.

use super::expressions::{self, Dialect};
use super::setting::Leaf;
use regex::{Captures, Regex, RegexBuilder};
use regex_syntax::ast::{self, Ast};
use std::collections::BTreeSet;
use std::fmt;

/// The maximum size of a compiled pattern. Patterns for names need a few KiB.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The maximum number of rules with a pattern. With [`PATTERN_BYTES_MAX`] it limits the memory that rules can use.
const PATTERNS_MAX: usize = 32;

/// The rules, in their order.
#[derive(Clone, Debug)]
pub struct PrincipalRules {
    text: String,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace(Box<Replace>),
}

#[derive(Clone, Debug)]
struct Replace {
    /// The pattern, for the whole name …
    whole: Regex,
    /// … and for parts of it: Kafka replaces every match.
    parts: Regex,
    replacement: Vec<Piece>,
    case: Case,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    Group(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    Unchanged,
    Lower,
    Upper,
}

impl Default for PrincipalRules {
    fn default() -> Self {
        Self { text: "DEFAULT".into(), rules: vec![Rule::Default] }
    }
}

impl PartialEq for PrincipalRules {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl fmt::Display for PrincipalRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Leaf for PrincipalRules {
    fn wanted() -> String {
        "rules like \"RULE:^CN=(.*?),.*$/$1/L,DEFAULT\"".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        Self::new(text).map_err(|why| Some(format!("must be {}, but {why}", Self::wanted())))
    }
    fn json(&self) -> serde_json::Value {
        self.text.as_str().into()
    }
}

impl PrincipalRules {
    pub fn new(text: &str) -> Result<Self, String> {
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        let mut patterns = 0;
        while !rest.is_empty() {
            let after = if let Some(after) = rest.strip_prefix("DEFAULT") {
                rules.push(Rule::Default);
                after
            } else if let Some(after) = rest.strip_prefix("RULE:") {
                patterns += 1;
                if patterns > PATTERNS_MAX {
                    return Err(format!(
                        "there are more than {PATTERNS_MAX} rules with a pattern: combine some of them"
                    ));
                }
                let cut = || format!("{rest:?} does not have the form RULE:PATTERN/REPLACEMENT/");
                let (pattern, after) = until_slash(after).ok_or_else(cut)?;
                let (replacement, after) = until_slash(after).ok_or_else(cut)?;
                let (case, after) = match after.as_bytes().first() {
                    Some(b'L') => (Case::Lower, &after[1..]),
                    Some(b'U') => (Case::Upper, &after[1..]),
                    _ => (Case::Unchanged, after),
                };
                rules.push(Rule::Replace(Box::new(Replace::new(pattern, replacement, case)?)));
                after
            } else {
                // Empty rules are ignored, as in Kafka.
                rest
            };
            let after = after.trim_start();
            rest = match after.strip_prefix(',') {
                Some(next) => next.trim_start(),
                None if after.is_empty() => after,
                None => return Err(format!("{after:?} is neither DEFAULT nor RULE:PATTERN/REPLACEMENT/")),
            };
        }
        if rules.is_empty() {
            return Err("there is no rule".into());
        }
        Ok(Self { text: text.to_owned(), rules })
    }

    /// The name of the user with this distinguished name. `None` if no rule matches, or if the result is empty.
    pub fn name_of(&self, distinguished_name: &str) -> Option<String> {
        let name = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => Some(distinguished_name.to_owned()),
            Rule::Replace(replace) => replace.apply(distinguished_name),
        });
        name.filter(|name| !name.is_empty())
    }
}

/// Splits at the first slash without a backslash before it.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    let end = text.char_indices().find(|(_, c)| {
        let ends = *c == '/' && !is_escaped;
        is_escaped = *c == '\\' && !is_escaped;
        ends
    });
    end.map(|(at, _)| (&text[..at], &text[at + 1..]))
}

impl Replace {
    fn new(pattern: &str, replacement: &str, case: Case) -> Result<Self, String> {
        let compile = |pattern: &str| {
            let compiled = RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build();
            // The message of the library has several lines, and its last one says what is wrong.
            compiled.map_err(|why| why.to_string().lines().last().unwrap_or_default().trim().to_owned())
        };
        let invalid = |why: String| format!("{pattern:?} is no pattern: {why}");
        let translated = expressions::translate(pattern, Dialect::Java).map_err(invalid)?;
        let mut replacement = pieces(replacement, &compile(&translated).map_err(invalid)?)?;
        let groups =
            replacement.iter().filter_map(|piece| if let Piece::Group(group) = piece { Some(*group) } else { None });
        let used: BTreeSet<usize> = groups.chain([0]).collect();
        for piece in &mut replacement {
            if let Piece::Group(group) = piece {
                *group = used.range(..*group).count();
            }
        }
        let reduced = capturing_only(&translated, &used).map_err(invalid)?;
        let parts = compile(&reduced).map_err(invalid)?;
        let whole = compile(&format!(r"\A(?:{reduced})\z")).map_err(invalid)?;
        Ok(Self { whole, parts, replacement, case })
    }

    fn apply(&self, name: &str) -> Option<String> {
        if !self.whole.is_match(name) {
            return None;
        }
        let (mut result, mut copied, mut from) = (String::new(), 0, 0);
        // Like Java, and unlike `Regex::replace_all`, this also replaces an empty match directly after another match.
        while let Some(found) = self.parts.captures_at(name, from)
            && let Some(range) = found.get(0).map(|whole| whole.range())
        {
            result.push_str(&name[copied..range.start]);
            self.replacement.iter().for_each(|piece| piece.append(&found, &mut result));
            copied = range.end;
            from = match name[range.end..].chars().next() {
                _ if !range.is_empty() => range.end,
                Some(next) => range.end + next.len_utf8(),
                None => break,
            };
        }
        result.push_str(&name[copied..]);
        Some(match self.case {
            Case::Unchanged => result,
            Case::Lower => result.to_lowercase(),
            Case::Upper => result.to_uppercase(),
        })
    }
}

/// The pattern in which only the `used` groups capture. A search needs memory for each capturing group in each state of the
/// pattern: 33 MB for 250 groups in 2 KB.
fn capturing_only(pattern: &str, used: &BTreeSet<usize>) -> Result<String, String> {
    /// The parser limits the depth.
    fn groups<'a>(ast: &'a Ast, found: &mut Vec<&'a ast::Group>) {
        match ast {
            Ast::Group(group) => {
                found.push(group);
                groups(&group.ast, found);
            }
            Ast::Repetition(repetition) => groups(&repetition.ast, found),
            Ast::Alternation(alternation) => alternation.asts.iter().for_each(|ast| groups(ast, found)),
            Ast::Concat(concat) => concat.asts.iter().for_each(|ast| groups(ast, found)),
            _ => {}
        }
    }
    let ast = ast::parse::Parser::new().parse(pattern).map_err(|why| why.kind().to_string())?;
    let (mut found, mut reduced) = (Vec::new(), pattern.to_owned());
    groups(&ast, &mut found);
    // From the end, so that the earlier positions stay valid.
    for group in found.iter().rev().filter(|it| it.capture_index().is_some_and(|at| !used.contains(&(at as usize)))) {
        reduced.replace_range(group.span.start.offset..group.ast.span().start.offset, "(?:");
    }
    Ok(reduced)
}

impl Piece {
    fn append(&self, found: &Captures<'_>, result: &mut String) {
        match self {
            Self::Text(text) => result.push_str(text),
            Self::Group(group) => result.push_str(found.get(*group).map_or("", |found| found.as_str())),
        }
    }
}

/// Parses a replacement: `$1` or `${name}` for a group, and a backslash before a character that stands for itself.
fn pieces(replacement: &str, pattern: &Regex) -> Result<Vec<Piece>, String> {
    let groups = pattern.captures_len() - 1;
    let (mut pieces, mut text) = (Vec::new(), String::new());
    let mut rest = replacement.chars().peekable();
    while let Some(c) = rest.next() {
        let group = match (c, rest.peek()) {
            ('\\', _) => {
                text.extend(rest.next());
                continue;
            }
            ('$', Some('{')) => {
                let name: String = rest.by_ref().skip(1).take_while(|c| *c != '}').collect();
                let named = pattern.capture_names().position(|known| known == Some(&name));
                named.ok_or_else(|| {
                    format!("{replacement:?} names the group {name:?}, which the pattern does not have")
                })?
            }
            ('$', Some(digit)) if digit.is_ascii_digit() => {
                let digit_in = |c: &char| c.to_digit(10).map(|digit| digit as usize);
                let mut group = rest.next().as_ref().and_then(digit_in).unwrap_or_default();
                // Further digits belong to the number as long as there is such a group.
                while let Some(longer) = rest.peek().and_then(digit_in).map(|digit| group * 10 + digit)
                    && longer <= groups
                {
                    group = longer;
                    rest.next();
                }
                if group > groups && groups > 0 {
                    text.push_str(&format!("${group}"));
                    continue;
                }
                group
            }
            ('$', _) => return Err(format!("{replacement:?} has a $ without a group: write \\$ for the character")),
            _ => {
                text.push(c);
                continue;
            }
        };
        if group > groups {
            return Err(format!("{replacement:?} refers to group {group}, but the pattern has no group"));
        }
        if !text.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut text)));
        }
        pieces.push(Piece::Group(group));
    }
    if !text.is_empty() {
        pieces.push(Piece::Text(text));
    }
    Ok(pieces)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, distinguished_name: &str) -> Option<String> {
        PrincipalRules::new(rules).expect("valid").name_of(distinguished_name)
    }

    #[test]
    fn the_first_matching_rule_applies() {
        // The example of Kafka's manual.
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/,RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L,\
                     RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L,DEFAULT";
        for (distinguished_name, expected) in [
            ("CN=serviceuser,OU=ServiceUsers,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "serviceuser"),
            ("CN=adminUser,OU=Admin,O=Unknown,L=Unknown,ST=Unknown,C=Unknown", "adminuser@admin"),
            ("O=Example,CN=Alice", "alice"),
            ("O=Example", "O=Example"),
        ] {
            assert_eq!(name(rules, distinguished_name).as_deref(), Some(expected));
        }
        assert_eq!(name("RULE:^CN=(.*)$/$1/", "O=Example"), None);
    }

    /// The expected values are those of Kafka 4.3.
    #[test]
    fn patterns_and_replacements_have_the_meaning_that_they_have_in_kafka() {
        for (rule, distinguished_name, expected) in [
            // The whole name must match, but every part that matches is replaced.
            ("RULE:CN=(.*?)/$1/", "CN=alice,O=x", "alice,O=x"),
            ("RULE:.*/x/", "CN=alice", "xx"),
            (r"RULE:^CN=(a)(.*)$/$2$1$3$10/U", "CN=alice", "LICEA$3A0"),
            (r"RULE:^CN=(.*)$/\$1 a\/b/", "CN=alice", "$1 a/b"),
            (r"RULE:^CN=(?<user>[^\/]*)\/(.*)$/${user}-$0/", "CN=a/b", "a-CN=a/b"),
            (" ,DEFAULT , , RULE:a/b/ ", "a", "a"),
            // Only ASCII letters belong to \w.
            (r"RULE:^CN=(\w+).*$/$1/,DEFAULT", "CN=Jürgen,O=x", "J"),
            (r"RULE:^CN=(\w+),O=x$/$1/,DEFAULT", "CN=Jürgen,O=x", "CN=Jürgen,O=x"),
        ] {
            assert_eq!(name(rule, distinguished_name).as_deref(), Some(expected), "{rule}");
        }
    }

    #[test]
    fn only_the_groups_of_the_replacement_capture() {
        let pattern = format!("{}(?<x>(c)|())((d)+)(?<y>e)", "(b)".repeat(250));
        let replace = Replace::new(&pattern, "${y}$254-$252", Case::Unchanged).expect("valid");
        assert_eq!((replace.parts.captures_len(), replace.whole.captures_len()), (4, 4));
        assert_eq!(replace.apply(&format!("{}cdde", "b".repeat(250))).as_deref(), Some("edd-c"));
    }

    #[test]
    fn the_number_of_patterns_is_limited() {
        let rules = |count| vec!["RULE:a/b/"; count].join(",") + ",DEFAULT";
        assert_eq!(name(&rules(PATTERNS_MAX), "c").as_deref(), Some("c"));
        let refused = PrincipalRules::new(&rules(PATTERNS_MAX + 1)).expect_err("too many");
        assert!(refused.contains("more than 32 rules"), "{refused}");
    }

    #[test]
    fn invalid_rules_are_explained() {
        for (rules, why) in [
            ("", "no rule"),
            (",", "no rule"),
            ("default", "neither DEFAULT"),
            ("DEFAULT RULE:a/b/", "neither DEFAULT"),
            ("RULE:a/b/X", "neither DEFAULT"),
            ("RULE:a/b", "form RULE:"),
            ("RULE:(a/b/", "no pattern"),
            ("RULE:(?=a)a/b/", "no pattern"),
            ("RULE:a{1000}{1000}{1000}/b/", "no pattern"),
            ("RULE:a/$1/", "no group"),
            ("RULE:a/$x/", r"write \$"),
            ("RULE:(a)/${b}/", "names the group"),
        ] {
            let refused = PrincipalRules::new(rules).expect_err(rules);
            assert!(refused.contains(why), "{rules}: {refused}");
        }
    }
}
