//! Evaluates the alert rules of the manual against a real broker's metrics, without Prometheus: each condition of a rule
//! compares one metric, the increase of one, or the ratio of two, with a number or another metric. Rules of several lines compare
//! several scrapes, and are not evaluated.

use std::collections::BTreeSet;

const RULES: &str = include_str!("../../../chronik-api/docs/alerts.yml");
/// What follows `expr:` if the rule is on the next lines.
const SEVERAL_LINES: &str = ">";

/// Values of a metric, one for each of its series.
fn values(metrics: &str, name: &str) -> Vec<f64> {
    // The brokers of the tests have just started, so a counter shows how much it has increased.
    let counter = name.strip_prefix("increase(").and_then(|rest| rest.split_once('['));
    let name = counter.map_or(name, |(counter, _)| counter);
    let of_it = |line: &&str| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{']));
    let values: Vec<f64> =
        metrics.lines().filter(of_it).filter_map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
    // A metric about a problem has no series without the problem.
    let is_known = !values.is_empty() || metrics.contains(&format!("# TYPE {name} "));
    assert!(is_known, "the broker has no metric {name}");
    values
}

fn holds(metrics: &str, rule: &str) -> bool {
    // Prometheus itself makes `up`. It is 1 for a broker that has answered.
    !rule.starts_with("up{") && rule.split(" and ").all(|condition| is_met(metrics, condition))
}

fn is_met(metrics: &str, rule: &str) -> bool {
    let words: Vec<&str> = rule.split(' ').collect();
    let (values, compare, number) = match words[..] {
        [name, compare, number] => (values(metrics, name), compare, number),
        [one, "/", other, compare, number] => {
            (vec![values(metrics, one)[0] / values(metrics, other)[0]], compare, number)
        }
        _ => panic!("{rule:?} has an unknown form"),
    };
    let number: f64 = number.parse().unwrap_or_else(|_| self::values(metrics, number)[0]);
    values.into_iter().any(|value| match compare {
        "==" => value == number,
        "<" => value < number,
        ">" => value > number,
        _ => panic!("{rule:?} has an unknown form"),
    })
}

/// The alerts whose condition is true now. The duration that a rule requires is ignored.
pub fn pending(metrics: &str) -> BTreeSet<&'static str> {
    let after = |key: &'static str| RULES.lines().filter_map(move |line| line.trim().strip_prefix(key));
    let rules: Vec<_> = after("- alert: ").zip(after("expr: ")).collect();
    assert!(rules.len() > 5, "the rules are read");
    rules.into_iter().filter(|(_, rule)| *rule != SEVERAL_LINES && holds(metrics, rule)).map(|(name, _)| name).collect()
}
