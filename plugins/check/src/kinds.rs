//! The kinds of mistakes that lose or falsify data, and whether a check has looked for each of them.

use crate::Rule;
use crate::trial::Verdict;

/// Each kind, with the rules without which mistakes of that kind stay hidden.
const KINDS: [(&str, &[&str]); 9] = [
    ("narrow integers", &["n01", "n02", "n03"]),
    ("omitted syncs", &["k06", "k09"]),
    ("changes in two steps", &["k02", "k03", "k04", "k05", "k07", "k08", "k10"]),
    ("state that is not read back", &["n01", "s01", "s02", "s03", "s04", "s07", "k01"]),
    ("wrong borders", &["c02", "c05", "c15", "g01", "g02", "g03", "r05", "r06", "r07", "n04"]),
    ("memory that is used too long", &["b01", "b02", "b03", "p03"]),
    ("ignored errors of the system", &["d03", "d05", "d07", "d08", "d11", "d13"]),
    ("unnoticed damage", &["d01", "d02", "d06", "d12"]),
    ("effects on the process", &["p04", "p05", "p06"]),
];

/// How far a check has looked for a kind of mistake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kind {
    pub name: &'static str,
    /// The numbers of its rules that were kept or broken.
    pub checked: Vec<&'static str>,
    /// The numbers of its rules that this machine cannot check, or that were not chosen.
    pub not_checked: Vec<&'static str>,
}

impl Kind {
    pub fn verdict(&self) -> &'static str {
        match (self.checked.is_empty(), self.not_checked.is_empty()) {
            (false, true) => "checked",
            (false, false) => "partly checked",
            (true, false) => "not checked",
            (true, true) => "not promised",
        }
    }
}

pub fn kinds(results: &[(Rule, Verdict)]) -> Vec<Kind> {
    let kind = |(name, numbers): &(&'static str, &[&'static str])| {
        let mut kind = Kind { name, checked: Vec::new(), not_checked: Vec::new() };
        for number in *numbers {
            match results.iter().find(|(rule, _)| rule.number() == *number).map(|(_, verdict)| verdict) {
                Some(Verdict::Kept | Verdict::Broken(_)) => kind.checked.push(number),
                Some(Verdict::NotChecked(_)) | None => kind.not_checked.push(number),
                Some(Verdict::NotPromised) => {}
            }
        }
        kind
    };
    KINDS.iter().map(kind).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules;

    fn verdicts(of: impl Fn(&str) -> Verdict) -> Vec<(&'static str, &'static str)> {
        let results: Vec<_> = rules().into_iter().map(|rule| (rule, of(rule.number()))).collect();
        let unusual = kinds(&results).into_iter().filter(|kind| kind.verdict() != "checked");
        unusual.map(|kind| (kind.name, kind.verdict())).collect()
    }

    #[test]
    fn a_kind_is_checked_as_far_as_its_rules_are() {
        let lacking = || Verdict::NotChecked("no root".to_owned());
        assert_eq!(verdicts(|_| Verdict::Kept), []);
        let without_root = verdicts(|rule| if rule == "k06" { lacking() } else { Verdict::Kept });
        assert_eq!(without_root, [("omitted syncs", "partly checked")]);
        let without_both = verdicts(|rule| if ["k06", "k09"].contains(&rule) { lacking() } else { Verdict::Kept });
        assert_eq!(without_both, [("omitted syncs", "not checked")]);
        let no_syncs =
            verdicts(|rule| if ["k06", "k09"].contains(&rule) { Verdict::NotPromised } else { Verdict::Kept });
        assert_eq!(no_syncs, [("omitted syncs", "not promised")]);
    }
}
