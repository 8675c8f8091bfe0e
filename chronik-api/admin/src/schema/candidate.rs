//! Checks and registers a schema, for the command and the console.

use super::references;
use crate::schema::registry::{NO_ROUTE, found, is_gone, schema_of, version_of};
use chronik_wire::schemas::{
    Answer, Config, Deleted, Error, LATEST, Page, Request, Schema, Source, Verdict, code, decoder,
};

/// A schema for a subject.
#[derive(Debug)]
pub struct Candidate {
    pub subject: String,
    pub schema: Schema,
    pub normalize: bool,
}

/// What a check has found.
#[derive(Debug)]
pub enum Finding {
    /// A registration would return this version, without any check.
    Registered(Option<i32>),
    NewSubject,
    Compatible,
    Incompatible(Vec<String>),
    Invalid(String),
    /// The subject has the mode READONLY. The text has the remedy.
    ReadOnly(String),
}

const UNKNOWN_LEVEL: &str = "The subject's level of compatibility decides which versions were compared.";

fn compared(config: &Config, versions: &[i32]) -> String {
    let (Some(level), Some(latest)) = (&config.compatibility_level, versions.last()) else {
        return UNKNOWN_LEVEL.into();
    };
    let which = match (level.as_str(), level.ends_with("_TRANSITIVE"), &config.compatibility_group) {
        ("NONE", ..) => "no version".to_owned(),
        (_, true, Some(property)) => format!("all versions that have the same {property}"),
        (_, false, Some(property)) => format!("only the latest version that has the same {property}"),
        (_, true, None) if versions.len() > 1 => format!("all {} versions up to version {latest}", versions.len()),
        _ => format!("only version {latest}"),
    };
    format!("With the level {level}, it was compared with {which}.")
}

impl Candidate {
    /// Removes the spaces at the ends of a typed subject, unless a subject with exactly that name exists.
    pub fn resolve_subject(&mut self, registry: &mut dyn Source) -> Result<(), Error> {
        let trimmed = self.subject.trim();
        if trimmed != self.subject && found(version_of(registry, &self.subject, LATEST, false))?.is_none() {
            self.subject = trimmed.to_owned();
        }
        Ok(())
    }

    /// Replaces "latest" by numbers, which all registries accept. The error has the subject of the reference.
    pub fn pin_references(&mut self, registry: &mut dyn Source) -> Result<(), (String, Error)> {
        for reference in self.schema.references.iter_mut().filter(|it| it.version == LATEST) {
            let subject = references::subject_of(reference, &self.subject);
            let latest = version_of(registry, &subject, LATEST, false).map_err(|why| (subject, why))?;
            reference.version = latest.version.unwrap_or(LATEST);
        }
        Ok(())
    }

    /// Returns the version that has the schema, and whether it is new.
    pub fn register(&self, registry: &mut dyn Source) -> Result<(Schema, bool), Error> {
        let before = found(version_of(registry, &self.subject, LATEST, false))?.and_then(|it| it.version);
        let (subject, schema, normalize) = (self.subject.clone(), self.schema.clone(), self.normalize);
        let mut stored =
            schema_of(registry, &Request::Register { subject, schema, normalize, serialized: false, force: false })?;
        // Some registries answer only with the id.
        if stored.version.is_none() {
            stored = self.find(registry)?.unwrap_or(stored);
        }
        let is_new = stored.version > before;
        Ok((
            Schema { subject: Some(self.subject.clone()), schema_type: self.schema.schema_type.clone(), ..stored },
            is_new,
        ))
    }

    /// Whether the subject would accept the schema. With `version`, it is compared only with that one.
    pub fn check(&self, registry: &mut dyn Source, version: Option<i32>) -> Result<Finding, Error> {
        match self.judge(registry, version) {
            Err(why) if matches!(why.error_code, code::INVALID_SCHEMA | code::TOO_LARGE) => {
                Ok(Finding::Invalid(why.message))
            }
            Ok(Finding::Compatible | Finding::NewSubject) if version.is_none() && self.is_read_only(registry) => Ok(
                Finding::ReadOnly("The subject is in the mode READONLY. Set the mode READWRITE to change it.".into()),
            ),
            finding => finding,
        }
    }

    /// A sentence that says with which versions the registry compares a new schema.
    pub fn compared(&self, registry: &mut dyn Source) -> String {
        let subject = self.subject.clone();
        let config = registry.ask(&Request::Config { subject: subject.clone(), default_to_global: true });
        let versions = registry.ask(&Request::Versions { subject, deleted: Deleted::Without, page: Page::default() });
        match (config, versions) {
            (Ok(Answer::Config(config)), Ok(Answer::Numbers(versions))) => compared(&config, &versions),
            _ => UNKNOWN_LEVEL.into(),
        }
    }

    /// The version of the subject that has this schema.
    fn find(&self, registry: &mut dyn Source) -> Result<Option<Schema>, Error> {
        let (subject, schema, normalize) = (self.subject.clone(), self.schema.clone(), self.normalize);
        found(schema_of(registry, &Request::Find { subject, schema, normalize, deleted: false, serialized: false }))
    }

    /// Not all registries have modes, and the user may lack the right to read them.
    fn is_read_only(&self, registry: &mut dyn Source) -> bool {
        let request = Request::Mode { subject: self.subject.clone(), default_to_global: true };
        matches!(registry.ask(&request), Ok(Answer::Mode(answer)) if answer.mode == "READONLY")
    }

    fn judge(&self, registry: &mut dyn Source, version: Option<i32>) -> Result<Finding, Error> {
        if version.is_none() {
            match version_of(registry, &self.subject, LATEST, false) {
                Err(why) if is_gone(&why) => return self.check_first(registry),
                latest => drop(latest?),
            }
            if let Some(stored) = self.find(registry)? {
                return Ok(Finding::Registered(stored.version));
            }
        }
        let mut compare = |version| {
            let (subject, schema) = (self.subject.clone(), self.schema.clone());
            registry.ask(&Request::Check { subject, version, schema, normalize: self.normalize, verbose: true })
        };
        let answer = match compare(version) {
            // Some registries have only the route with a version, and apply the level there.
            Err(why) if version.is_none() && matches!(why.error_code, NO_ROUTE | 405) => compare(Some(LATEST)),
            answer => answer,
        };
        match answer? {
            Answer::Verdict(Verdict { is_compatible: true, .. }) => Ok(Finding::Compatible),
            Answer::Verdict(verdict) => Ok(Finding::Incompatible(verdict.messages.unwrap_or_default())),
            _ => Err(Error::new(code::INTERNAL, "the registry's answer is no verdict")),
        }
    }

    /// Registries differ in what they answer for a subject without versions, so the schema is parsed here.
    fn check_first(&self, registry: &mut dyn Source) -> Result<Finding, Error> {
        let mut load = |subject: &str, version| version_of(registry, subject, version, false);
        let parsed = match references::all(&self.schema, &self.subject, &mut load) {
            Err(why) if why.status() != 404 => return Err(why),
            texts => texts.map_err(|why| why.message).and_then(|texts| decoder::parse(&self.schema, &texts)),
        };
        let checked = parsed.and_then(|parsed| parsed.check_new().map_err(|why| why.to_string()));
        Ok(checked.map_or_else(Finding::Invalid, |()| Finding::NewSubject))
    }
}
