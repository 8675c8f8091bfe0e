//! The rules for faults, and the decision which request a rule hits. No clock, no randomness: the same requests in the same order
//! get the same faults.

use super::OBSERVER;
use super::apis::{self, Part, Subject};
use chronik_core::metadata::group_config::GroupType;
use chronik_core::names::check_topic_name;
use chronik_kafka::handlers::APIS;
use chronik_proto_kafka::api::{fetch::FetchRequest, produce::ProduceRequest, share_fetch::ShareFetchRequest};
use chronik_proto_kafka::{ErrorCode, Request};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// Each request is compared with all rules. A test has a few.
const RULES_MAX: usize = 1_000;
/// Longer than any time-out of a client.
const DELAY_MAX: Duration = Duration::from_secs(3_600);

/// The APIs that only members of one type of groups send. Classic and consumer groups count as one, since they convert.
const OF_SHARE_GROUPS: [&str; 3] = ["ShareGroupHeartbeat", "ShareFetch", "ShareAcknowledge"];
const OF_STREAMS_GROUPS: [&str; 1] = ["StreamsGroupHeartbeat"];
const OF_OTHER_GROUPS: [&str; 5] = ["JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup", "ConsumerGroupHeartbeat"];

/// A rule as a test writes it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Wanted {
    api: Option<String>,
    topic: Option<String>,
    partition: Option<i32>,
    pub(super) group: Option<String>,
    client_id: Option<String>,
    after_records: Option<u64>,
    skip: Option<u64>,
    times: Option<u64>,
    for_ms: Option<u64>,
    /// A name or a number.
    error: Option<Value>,
    delay_ms: Option<u64>,
    lose: Option<Lost>,
    leader_change: Option<bool>,
    /// A member id, or `true`.
    expire_member: Option<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Lost {
    Request,
    Response,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Member {
    Named(String),
    /// The one that has sent the request.
    Sender,
}

/// What happens to a request that a rule hits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    Error(ErrorCode),
    Delay(Duration),
    Lose(Lost),
    LeaderChange,
    Expire(Member),
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error(code) => write!(f, "it gets {code}"),
            Self::Delay(delay) => write!(f, "its response waits {} ms", delay.as_millis()),
            Self::Lose(Lost::Request) => f.write_str("it is lost"),
            Self::Lose(Lost::Response) => f.write_str("its response is lost"),
            Self::LeaderChange => f.write_str("the leader changes"),
            Self::Expire(_) => f.write_str("its member expires"),
        }
    }
}

/// Selects topics and partitions.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    pub(super) topic: Option<String>,
    partition: Option<i32>,
}

impl Selection {
    pub fn contains(&self, topic: &str, partition: Option<i32>) -> bool {
        self.topic.as_ref().is_none_or(|wanted| wanted == topic)
            && (self.partition.is_none() || self.partition == partition)
    }

    fn of<'a>(&'a self, parts: &'a [Part]) -> impl Iterator<Item = &'a Part> {
        parts.iter().filter(|part| self.contains(&part.topic, part.partition))
    }
}

/// A valid rule with its counts.
#[derive(Debug)]
pub struct Rule {
    id: u64,
    pub(super) wanted: Wanted,
    api: Option<i16>,
    pub(super) selection: Selection,
    pub(super) effect: Effect,
    records: u64,
    skipped: u64,
    pub(super) hits: u64,
    first_hit: Option<Instant>,
}

fn error_code(error: &Value) -> Result<ErrorCode, String> {
    let mut known = (-1..).map(ErrorCode).take_while(|code| code.name().is_some()).filter(|code| code.is_error());
    let is_named = |code: &ErrorCode| match error.as_str() {
        Some(name) => code.name().is_some_and(|known| known.eq_ignore_ascii_case(name)),
        None => error.as_i64() == Some(code.0.into()),
    };
    known
        .find(is_named)
        .ok_or(format!("{error} is none of Kafka's errors. Write a name like \"NOT_ENOUGH_REPLICAS\", or its number"))
}

impl Wanted {
    fn effect(&self) -> Result<Effect, String> {
        let member = self.expire_member.as_ref().map(|member| match member {
            Value::String(id) => Ok(Member::Named(id.clone())),
            Value::Bool(true) => Ok(Member::Sender),
            other => Err(format!("expire_member is {other}. Write the id of a member, or true")),
        });
        let delay = self.delay_ms.map(Duration::from_millis);
        if delay > Some(DELAY_MAX) {
            return Err(format!("delay_ms may be at most {}", DELAY_MAX.as_millis()));
        }
        let all = [
            self.error.as_ref().map(error_code).transpose()?.map(Effect::Error),
            delay.map(Effect::Delay),
            self.lose.map(Effect::Lose),
            (self.leader_change == Some(true)).then_some(Effect::LeaderChange),
            member.transpose()?.map(Effect::Expire),
        ];
        let mut given = all.into_iter().flatten();
        match (given.next(), given.next()) {
            (Some(effect), None) => Ok(effect),
            _ => Err("a rule needs exactly one of error, delay_ms, lose, leader_change and expire_member".into()),
        }
    }

    /// Refuses names that no request has which rules see.
    fn check_names(&self) -> Result<(), String> {
        if let Some(topic) = &self.topic {
            let exact = "Write the whole name of one topic, or leave out \"topic\" for all";
            check_topic_name(topic).map_err(|why| format!("no topic can have the name {topic:?}: {why}. {exact}"))?;
        }
        if self.group.as_deref() == Some("") {
            return Err("group is empty. Write the id of one group, or leave out \"group\" for all".into());
        }
        if self.client_id.as_deref() == Some(OBSERVER) {
            return Err(format!(
                "no rule hits the client id {OBSERVER:?}, which `chronik dev` uses. Give the client another"
            ));
        }
        let api = self.api.as_deref().unwrap_or_default();
        match api.to_ascii_lowercase() {
            name if name.starts_with("sasl") => Err(format!(
                "no rule hits {api}, since rules apply only after the login. Write an API like \"Metadata\""
            )),
            name if name.contains("sharegroupstate") => Err(format!(
                "no rule hits {api}, since clients do not send it. Write \"ShareFetch\" or \"ShareAcknowledge\""
            )),
            _ => Ok(()),
        }
    }

    /// Refuses a rule that could never hit a request.
    pub fn checked(self) -> Result<Rule, String> {
        let effect = self.effect()?;
        let served = |name: &String| {
            let found = APIS.iter().find(|api| api.name.eq_ignore_ascii_case(name));
            found.map(|api| api.key).ok_or(format!("this broker serves no API {name:?}. Write a name like \"Produce\""))
        };
        let api = self.api.as_ref().map(served).transpose()?;
        self.check_names()?;
        let needs = |what: &str, has: fn(&apis::Api) -> bool, is_optional: bool| match api {
            None if is_optional => Ok(()),
            Some(key) if apis::find(key).is_some_and(has) => Ok(()),
            _ => {
                let names: Vec<&str> = apis::APIS.iter().filter(|api| has(api)).map(|api| api.name).collect();
                Err(format!("with {what}, \"api\" must be one of {}", names.join(", ")))
            }
        };
        match effect {
            Effect::Error(_) => needs("error", |_| true, false)?,
            Effect::LeaderChange => needs("leader_change", |api| api.names.needs_leader, false)?,
            Effect::Expire(_) => needs("expire_member", |api| api.names.member, true)?,
            Effect::Delay(_) | Effect::Lose(_) => {}
        }
        if self.topic.is_some() {
            needs("topic", |api| api.names.topics, true)?;
        }
        if self.partition.is_some() {
            needs("partition", |api| api.names.partitions, true)?;
        }
        if self.group.is_some() {
            needs("group", |api| api.names.groups, true)?;
        }
        if self.times == Some(0) || self.for_ms == Some(0) || self.partition.is_some_and(|partition| partition < 0) {
            return Err("times and for_ms must be at least 1, and partition at least 0".into());
        }
        let selection = Selection { topic: self.topic.clone(), partition: self.partition };
        Ok(Rule { id: 0, wanted: self, api, selection, effect, records: 0, skipped: 0, hits: 0, first_hit: None })
    }
}

impl Rule {
    /// Refuses an API that the members of the rule's group do not send. `kind` is `None` for a classic group.
    pub(super) fn check_group(&self, group: &str, kind: Option<GroupType>) -> Result<(), String> {
        let Some(api) = self.api.and_then(apis::find).map(|api| api.name) else { return Ok(()) };
        let (kind, own, commits_offsets) = match kind {
            Some(GroupType::Share) => ("share", &OF_SHARE_GROUPS[..], false),
            Some(GroupType::Streams) => ("streams", &OF_STREAMS_GROUPS[..], true),
            Some(GroupType::Consumer) | None => ("consumer", &OF_OTHER_GROUPS[..], true),
        };
        let is_of_one_type = [&OF_SHARE_GROUPS[..], &OF_STREAMS_GROUPS, &OF_OTHER_GROUPS].concat().contains(&api);
        match own.contains(&api) || api == "FindCoordinator" || commits_offsets && !is_of_one_type {
            true => Ok(()),
            false => Err(format!(
                "{group:?} is a {kind} group, whose members do not send {api}. Write one of {}",
                own.join(", ")
            )),
        }
    }

    pub(super) fn waits_for_a_request(&self) -> bool {
        let Wanted { api, topic, partition, client_id, after_records, skip, .. } = &self.wanted;
        [api, topic, client_id].iter().any(|filter| filter.is_some())
            || partition.is_some()
            || after_records.or(*skip).is_some()
    }

    fn is_done(&self, now: Instant) -> bool {
        let Wanted { times, for_ms, .. } = self.wanted;
        let is_over = self.first_hit.zip(for_ms).is_some_and(|(first, ms)| now - first >= Duration::from_millis(ms));
        is_over || self.hits >= times.unwrap_or(if for_ms.is_some() { u64::MAX } else { 1 })
    }

    fn awaits_records(&self) -> bool {
        self.wanted.after_records.is_some_and(|records| self.records < records)
    }

    fn is_for_client(&self, subject: &Subject) -> bool {
        self.wanted.client_id.as_ref().is_none_or(|id| *id == subject.client_id)
    }

    fn is_for_group(&self, subject: &Subject) -> bool {
        self.wanted.group.as_ref().is_none_or(|group| subject.groups.contains(group))
    }

    fn matches(&self, subject: &Subject) -> bool {
        let Selection { topic, partition } = &self.selection;
        // These effects are visible only in the parts of a response.
        let is_in_parts = matches!(self.effect, Effect::Error(_) | Effect::LeaderChange)
            && apis::find(subject.api).is_some_and(|api| api.names.is_split);
        let needs_part = topic.is_some() || partition.is_some() || is_in_parts;
        self.api.is_none_or(|api| api == subject.api)
            && self.is_for_client(subject)
            && self.is_for_group(subject)
            && (!needs_part || self.selection.of(&subject.parts).next().is_some())
            && match &self.effect {
                Effect::Expire(Member::Sender) => subject.member.is_some(),
                Effect::Expire(Member::Named(id)) => subject.member.as_ref() == Some(id),
                _ => true,
            }
    }

    fn listed(&self, now: Instant) -> Value {
        let mut listed = serde_json::to_value(&self.wanted).unwrap_or_default();
        if let Value::Object(fields) = &mut listed {
            fields.retain(|_, value| !value.is_null());
            let counts = [("id", self.id.into()), ("hits", self.hits.into()), ("done", self.is_done(now).into())];
            fields.extend(counts.map(|(name, value)| (name.to_owned(), value)));
        }
        listed
    }
}

/// All rules of a broker, in the order in which they were added.
#[derive(Debug, Default)]
pub struct Rules {
    all: Vec<Rule>,
    last_id: u64,
}

impl Rules {
    pub(super) fn check_room(&self) -> Result<(), String> {
        match self.all.len() < RULES_MAX {
            true => Ok(()),
            false => Err(format!("there are {RULES_MAX} rules already. DELETE /faults removes them")),
        }
    }

    /// Returns the rule as it is listed.
    pub(super) fn add(&mut self, rule: Rule, now: Instant) -> Value {
        self.last_id += 1;
        let rule = Rule { id: self.last_id, ..rule };
        let listed = rule.listed(now);
        self.all.push(rule);
        listed
    }

    /// The rules with their hits.
    pub fn list(&self, now: Instant) -> Vec<Value> {
        self.all.iter().map(|rule| rule.listed(now)).collect()
    }

    /// Removes one rule, or all. Returns them with their hits.
    pub fn remove(&mut self, id: Option<u64>, now: Instant) -> Vec<Value> {
        self.all.extract_if(.., |rule| id.is_none_or(|id| id == rule.id)).map(|rule| rule.listed(now)).collect()
    }

    fn live(&self, now: Instant) -> impl Iterator<Item = &Rule> {
        self.all.iter().filter(move |rule| !rule.is_done(now))
    }

    /// Whether any rule can still hit a request.
    pub(super) fn are_live(&self, now: Instant) -> bool {
        self.live(now).next().is_some()
    }

    /// Whether a rule needs the partitions of this client's fetches, which a fetch in a session does not name.
    pub(super) fn need_full_fetches(&self, subject: &Subject, now: Instant) -> bool {
        let selects = |rule: &Rule| rule.selection.topic.is_some() || rule.selection.partition.is_some();
        let needs = |rule: &Rule| rule.api.map_or(selects(rule), |api| api == FetchRequest::KEY);
        self.live(now).any(|rule| needs(rule) && rule.is_for_client(subject))
    }

    /// Whether a rule waits for records in the responses of this API.
    pub(super) fn await_fetched_records(&self, api: i16, now: Instant) -> bool {
        self.live(now).any(|rule| rule.api == Some(api) && rule.awaits_records())
    }

    /// Counts the records of a produce request or of a fetch response. Rules for Fetch and ShareFetch count their own responses,
    /// all others the produce requests.
    pub(super) fn count(&mut self, subject: &Subject) {
        for rule in &mut self.all {
            let fetches = rule.api.filter(|api| [FetchRequest::KEY, ShareFetchRequest::KEY].contains(api));
            let counted = fetches.unwrap_or(ProduceRequest::KEY);
            let is_own = rule.is_for_client(subject) && rule.is_for_group(subject);
            if subject.api == counted && (rule.api != Some(counted) || is_own) {
                let records: u64 = rule.selection.of(&subject.parts).map(|part| part.records).sum();
                rule.records = rule.records.saturating_add(records);
            }
        }
    }

    /// The fault for a request: that of the first rule that hits it. Later rules do not see the request then.
    pub(super) fn decide(&mut self, subject: &Subject, now: Instant) -> Option<(Effect, Selection)> {
        for rule in
            self.all.iter_mut().filter(|rule| !rule.is_done(now) && !rule.awaits_records() && rule.matches(subject))
        {
            if rule.skipped < rule.wanted.skip.unwrap_or(0) {
                rule.skipped += 1;
                continue;
            }
            rule.hits += 1;
            rule.first_hit.get_or_insert(now);
            return Some((rule.effect.clone(), rule.selection.clone()));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn checked(rule: Value) -> Result<Rule, String> {
        serde_json::from_value::<Wanted>(rule).map_err(|why| why.to_string())?.checked()
    }

    fn produce(topic: &str, records: u64) -> Subject {
        let parts = vec![Part { topic: topic.into(), partition: Some(0), records }];
        Subject { api: ProduceRequest::KEY, client_id: "c".into(), parts, ..Subject::default() }
    }

    /// Which of ten requests with ten records, one each second, the rule hits.
    fn hits(rule: Value) -> String {
        let (mut rules, start) = (Rules::default(), Instant::now());
        rules.add(checked(rule).expect("valid"), start);
        let hit = |second| {
            let is_hit = rules.decide(&produce("a", 10), start + Duration::from_secs(second)).is_some();
            rules.count(&produce("other", 100));
            rules.count(&produce("a", if is_hit { 0 } else { 10 }));
            if is_hit { 'x' } else { '.' }
        };
        (0..10).map(hit).collect()
    }

    #[test]
    fn conditions_choose_the_requests() {
        assert_eq!(hits(json!({"lose": "request"})), "x.........");
        assert_eq!(hits(json!({"delay_ms": 1, "skip": 2, "times": 3})), "..xxx.....");
        assert_eq!(hits(json!({"delay_ms": 1, "topic": "a", "after_records": 25, "skip": 1})), "....x.....");
        assert_eq!(hits(json!({"delay_ms": 1, "topic": "a", "after_records": 20})), "..x.......");
        assert_eq!(hits(json!({"delay_ms": 1, "skip": 1, "for_ms": 4000})), ".xxxx.....");
        assert_eq!(hits(json!({"delay_ms": 1, "for_ms": 4000, "times": 2})), "xx........");
    }

    #[test]
    fn each_filter_must_match() {
        let all = json!({"api": "produce", "topic": "a", "partition": 0, "client_id": "c", "error": 19});
        assert_eq!(hits(all.clone()), "x.........");
        let others = json!({"api": "Fetch", "topic": "b", "partition": 1, "client_id": "d"});
        for (filter, other) in others.as_object().expect("an object") {
            let mut rule = all.clone();
            rule[filter] = other.clone();
            assert_eq!(hits(rule), "..........", "{filter}");
        }
        assert_eq!(hits(json!({"group": "g", "delay_ms": 1})), "..........");
    }

    #[test]
    fn rules_that_could_never_hit_are_refused() {
        for (rule, said) in [
            (json!({"api": "Produce"}), "exactly one of"),
            (json!({"lose": "request", "delay_ms": 1}), "exactly one of"),
            (json!({"lose": "all"}), "`request` or `response`"),
            (json!({"loose": "request"}), "unknown field `loose`"),
            (json!({"api": "Publish", "delay_ms": 1}), "serves no API \"Publish\""),
            (json!({"api": "Produce", "error": "NONE"}), "none of Kafka's errors"),
            (json!({"error": "NOT_COORDINATOR"}), "must be one of Produce, Fetch"),
            (json!({"api": "DescribeAcls", "error": 7}), "must be one of"),
            (json!({"api": "Heartbeat", "leader_change": true}), "must be one of Produce, Fetch, ListOffsets"),
            (json!({"api": "Heartbeat", "topic": "a", "delay_ms": 1}), "with topic"),
            (json!({"api": "Produce", "group": "g", "delay_ms": 1}), "with group"),
            (json!({"api": "Produce", "expire_member": true}), "with expire_member"),
            (json!({"api": "ShareGroupHeartbeat", "topic": "a", "delay_ms": 1}), "with topic"),
            (json!({"topic": "orders-*", "delay_ms": 1}), "no topic can have the name"),
            (json!({"topic": "", "delay_ms": 1}), "no topic can have the name"),
            (json!({"group": "", "delay_ms": 1}), "group is empty"),
            (json!({"client_id": OBSERVER, "delay_ms": 1}), "`chronik dev` uses"),
            (json!({"api": "SaslAuthenticate", "lose": "request"}), "only after the login"),
            (json!({"api": "WriteShareGroupState", "delay_ms": 1}), "clients do not send it"),
            (json!({"expire_member": false}), "the id of a member"),
            (json!({"delay_ms": 1, "times": 0}), "at least 1"),
            (json!({"delay_ms": u64::MAX}), "at most"),
        ] {
            let why = checked(rule.clone()).expect_err("refused");
            assert!(why.contains(said), "{rule}: {why}");
        }
    }
}
