//! The part of `chronik topic replicas --reduce` that removes replicas.

use crate::cluster::scrub::verify_leaders;
use crate::moves::Look;
use crate::{ClientArgs, output};
use chronik_admin::configs::{self, Owner};
use chronik_admin::failure;
use chronik_admin::failure::Failure;
use chronik_admin::text::counted;
use chronik_client::{Client, To};
use chronik_core::metadata::guards::MIN_REPLICAS;
use chronik_wire::operations::ReduceReplicas;
use chronik_wire::operations::reports::Reduced;
use chronik_wire::printable;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Reduction {
    replicas: usize,
    is_for_all: bool,
    /// The fewest replicas of new topics, if that is more and the user may read it.
    pub minimum: Option<usize>,
    /// What the controller would do with each topic that has too many replicas.
    topics: BTreeMap<String, Reduced>,
}

impl Reduction {
    /// Checks the named topics, or all if there are no names. Changes nothing.
    pub fn plan(client: &mut Client, look: &Look, names: &BTreeSet<&str>, replicas: usize) -> Result<Self, Failure> {
        let minimum =
            configs::value(client, To::Any, Owner::AllBrokers, MIN_REPLICAS, "asking for the minimum of replicas");
        let minimum = minimum.ok().and_then(|it| it.trim().parse::<usize>().ok()).filter(|it| *it > replicas);
        let mut reduction = Self { replicas, minimum, is_for_all: names.is_empty(), topics: BTreeMap::new() };
        let mut names = names.clone();
        if reduction.is_for_all {
            check_all(look, replicas)?;
            names.extend(look.partitions.iter().filter(|it| it.replicas.len() > replicas).map(|it| &*it.topic));
        }
        for name in names {
            let reduced = reduction.ask(client, name, true)?;
            if reduced.surplus > 0 || reduced.note.is_some() {
                reduction.topics.insert(name.to_owned(), reduced);
            }
        }
        if let Some(minimum) = reduction.minimum {
            failure::note(&format!(
                "chronik: warning: {replicas} is below {MIN_REPLICAS}, which is {minimum}. That minimum applies only to new \
                 topics, and does not prevent this reduction."
            ));
        }
        Ok(reduction)
    }

    fn ask(&self, client: &mut Client, topic: &str, dry_run: bool) -> Result<Reduced, Failure> {
        let request =
            ReduceReplicas { topic: topic.into(), replicas: self.replicas, is_for_all: self.is_for_all, dry_run };
        Ok(client.operate(&request, &format!("removing replicas of {topic}"))?)
    }

    /// The leaders stay, so their records are verified first.
    pub fn execute(&self, client: &mut Client, args: &ClientArgs) -> Result<(), Failure> {
        for (topic, _) in self.changed() {
            verify_leaders(client, args, topic)?;
            while self.ask(client, topic, false)?.continues {}
        }
        Ok(())
    }

    fn changed(&self) -> impl Iterator<Item = (&String, usize)> {
        self.topics.iter().map(|(topic, reduced)| (topic, reduced.surplus)).filter(|(_, surplus)| *surplus > 0)
    }

    fn notes(&self) -> impl Iterator<Item = &String> {
        self.topics.values().filter_map(|reduced| reduced.note.as_ref())
    }

    /// Whether no topic keeps more replicas.
    pub fn is_exact(&self) -> bool {
        self.notes().next().is_none()
    }

    pub fn print(&self) -> Result<(), Failure> {
        let replicas = counted(self.changed().map(|(_, surplus)| surplus).sum(), "replica");
        output::line(&format!("{replicas} to remove, of {}.", counted(self.changed().count(), "topic")))?;
        self.notes().try_for_each(|note| output::line(&format!("The internal {}.", printable(note))))
    }

    pub fn to_json(&self) -> Value {
        let topic =
            |(topic, it): (&String, &Reduced)| json!({ "topic": topic, "replicas": it.surplus, "note": it.note });
        self.topics.iter().map(topic).collect()
    }
}

/// Refuses a request for all topics that would miss some, or that new topics cannot follow.
fn check_all(look: &Look, replicas: usize) -> Result<(), Failure> {
    if let hidden @ 1.. =
        look.moves.counts.hidden_partitions.range(replicas + 1..).map(|(_, partitions)| partitions).sum::<usize>()
    {
        return Err(Failure::failed(format!(
            "nothing was changed: topics that this user may not describe have {} with more than {replicas} replicas. Repeat \
             the command with the right to alter the configurations of all topics, or name the topics",
            counted(hidden, "partition")
        )));
    }
    match look.moves.default_in_sync_min {
        least if least > replicas => Err(Failure::failed(format!(
            "nothing was changed: new topics cannot have fewer replicas than min.insync.replicas, which is {least}. Lower \
             that first with `chronik broker configure min.insync.replicas={replicas}`, or name the topics"
        ))),
        _ => Ok(()),
    }
}
