//! Tests of the registry's state machine, with a simulated log.

mod decisions;
mod log;
mod random;

use super::*;
use crate::coordinator::simulation::Simulation;
use crate::coordinator::snapshot;
use chronik_base::rng::mix;
use std::sync::Arc;

struct Registry {
    sim: Simulation<Coordinator<u32>>,
    next_key: u32,
    skipped: i32,
}

/// The digest and the guid are the host's, so any function of the same fields serves here.
fn hash(text: &str) -> Hash {
    let bits = text.bytes().fold(0, |bits, byte| mix(bits ^ u64::from(byte)));
    Hash::of_bytes(u128::from(bits).to_be_bytes())
}

fn content(subject: &str, text: &str, references: &[(&str, i32)]) -> Arc<Content> {
    let reference =
        |&(subject, version): &(&str, i32)| Reference { name: subject.into(), subject: subject.into(), version };
    let all = format!("{text} {references:?}");
    Arc::new(Content {
        digest: hash(&subject::join(subject::split(subject).0, &all)),
        guid: hash(&all),
        format: "AVRO".into(),
        text: text.into(),
        references: references.iter().map(reference).collect(),
        ..Content::default()
    })
}

fn id_and_version(done: Done) -> (i32, i32) {
    let Done::Registered(found) = done else { panic!("{done:?}") };
    (found.id, found.version)
}

fn level(name: &str) -> Config {
    Config { compatibility: Some(name.into()), ..Config::default() }
}

impl Registry {
    fn new() -> Self {
        Self::with(snapshot::Settings::default(), Limits::default())
    }

    fn with(snapshot: snapshot::Settings, limits: Limits) -> Self {
        Self { sim: Simulation::of(Coordinator::new(snapshot, limits)), next_key: 0, skipped: 0 }
    }

    fn state(&self) -> &State {
        self.sim.coordinator.state()
    }

    /// Returns the key of the reply.
    fn begin(&mut self, command: Command) -> u32 {
        self.next_key += 1;
        self.sim.coordinator.execute(command, self.next_key);
        self.sim.collect();
        self.next_key
    }

    fn begin_confirmation(&mut self) -> u32 {
        self.next_key += 1;
        self.sim.coordinator.confirm(self.next_key);
        self.sim.collect();
        self.next_key
    }

    fn reply(&mut self, key: u32) -> Option<Result<Done, u32>> {
        Some(self.sim.replies.remove(&key)?.map_err(|why| why.code))
    }

    fn run(&mut self, command: Command) -> Result<Done, u32> {
        let key = self.begin(command);
        self.sim.commit_writes();
        self.reply(key).expect("a reply")
    }

    fn registration(&self, subject: &str, content: Arc<Content>) -> Command {
        let basis = self.state().basis(subject, &content.references);
        Command::Register { subject: subject.into(), content, version: None, basis, skipped: self.skipped }
    }

    /// Returns the id and the version.
    fn register(&mut self, subject: &str, text: &str) -> Result<(i32, i32), u32> {
        self.register_with(subject, text, &[])
    }

    fn register_with(&mut self, subject: &str, text: &str, references: &[(&str, i32)]) -> Result<(i32, i32), u32> {
        self.run(self.registration(subject, content(subject, text, references))).map(id_and_version)
    }

    fn import(&mut self, subject: &str, text: &str, id: i32, version: Option<i32>) -> Result<(i32, i32), u32> {
        let (subject, content) = (subject.to_owned(), content(subject, text, &[]));
        self.run(Command::Import { subject, content, id, version, is_deleted: false, skipped: self.skipped })
            .map(id_and_version)
    }

    fn delete(&mut self, subject: &str, version: Option<i32>, is_permanent: bool) -> Result<Vec<i32>, u32> {
        match self.run(Command::Delete { subject: subject.into(), version, is_permanent })? {
            Done::Deleted(versions) => Ok(versions),
            other => panic!("{other:?}"),
        }
    }

    fn erase(&mut self, subject: &str) {
        assert!(self.delete(subject, None, false).is_ok() && self.delete(subject, None, true).is_ok());
    }

    fn set_mode(&mut self, subject: &str, mode: Mode, is_forced: bool) -> Result<(), u32> {
        self.run(Command::SetMode { subject: subject.into(), mode: Some(mode), is_forced }).map(drop)
    }

    fn configure(&mut self, subject: &str, config: Option<Config>) -> Result<Done, u32> {
        self.run(Command::Configure { subject: subject.into(), config })
    }

    fn text(&self, context: &str, id: i32) -> Option<&str> {
        self.state().schema(context, id).ok().map(|content| content.text.as_str())
    }
}
