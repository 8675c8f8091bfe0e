//! The rules that derive a user from the name in a certificate (`kafka.tls.principal_mapping_rules`).
//!
//! The first line of the input is the rules, and the rest is a name. Every input must result in a user, in none, or in an
//! error with a message. Rules must also be readable as a value of the configuration.

use crate::target::{Seen, Target, about};
use chronik_api::config::PrincipalRules;

/// The target `principal-rules`.
pub struct Rules;

/// Names in certificates are shorter. A replacement may repeat the name many times, so longer ones would only use memory.
const NAME_BYTES_MAX: usize = 256;

impl Target for Rules {
    fn name(&self) -> &'static str {
        "principal-rules"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let name = "CN=alice,OU=Payments,O=Example\\, Inc.,L=Berlin,C=DE";
        let rules = [
            "DEFAULT",
            "RULE:^CN=(.*?),OU=(.*?),.*$/$1@$2/L,DEFAULT",
            "RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U, RULE:^O=(?<o>[^,]+)$/${o}\\/x/",
            "RULE:(a|b)*/$0$1$12\\$/, ,RULE:\\w+=/x/,DEFAULT",
        ];
        rules.into_iter().map(|rules| format!("{rules}\n{name}").into_bytes()).collect()
    }

    fn feed(&self, input: &[u8]) -> Seen {
        let text = String::from_utf8_lossy(input);
        let (rules, name) = text.split_once('\n').unwrap_or((&text, ""));
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        match PrincipalRules::new(rules) {
            Ok(read) => {
                let user = read.name_of(name);
                assert!(user.as_ref().is_none_or(|user| !user.is_empty()), "a user without a name");
                Seen::taken((user.map(|user| about(user.len())), about(rules.matches("RULE:").count())))
            }
            Err(why) => {
                assert!(!why.is_empty());
                let words: String = why.chars().rev().filter(|c| c.is_ascii_alphabetic()).take(24).collect();
                Seen::refused(words, None)
            }
        }
    }

    fn words(&self) -> &[&'static [u8]] {
        &[b"RULE:", b"DEFAULT", b",", b"/", b"\\/", b"$1", b"${", b"(.*?)", b"{9}", b"[^", b"(?i)", b"\\p{L}", b"CN="]
    }

    /// A compiled pattern is much larger than its text. The size of a pattern and the number of patterns are limited: each
    /// of 32 rules holds two patterns of 1 MiB and what the library needs beside them.
    fn more_memory_bytes(&self) -> usize {
        128 << 20
    }
}
