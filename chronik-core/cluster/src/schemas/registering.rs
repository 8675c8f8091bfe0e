//! Requests with a schema: finds it in a subject, compares it with the subject's versions, and registers or imports it.
//!
//! The lock of the state is held only to read. A new version is written only if its [`Basis`] is still the same.

use super::annotations::{self, Annotations};
use super::content;
use super::leader::{Step, Work};
use super::unavailable;
use chronik_core::schemas::{Basis, Command, Content, Found, Hash, Level, Mode, REFERENCES_MAX, Reference};
use chronik_runtime::lock;
use chronik_schema::{Schema as Parsed, SchemaError};
use chronik_wire::schemas::{Answer, Error, LATEST, Request, Schema, Verdict, check_rules, code, subject};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

/// The identities that are remembered, with about 80 bytes each.
const IDENTITIES_MAX: usize = 100_000;
/// The name of a reference: that of a type, a path or a URL.
const NAME_BYTES_MAX: usize = 2_000;
/// The incompatibilities in the message of a refusal. A check with `verbose` lists all.
const REASONS_MAX: usize = 5;

/// The digests of [`Parsed::identity`] of stored schemas, by their digest and id and by `normalize`. Without them each new version
/// would parse all earlier ones.
pub(super) type Identities = Mutex<BTreeMap<(Hash, i32, bool), Hash>>;

/// The schema of a request, and the subject as it is now.
struct Sent {
    format: &'static str,
    text: String,
    references: Vec<Reference>,
    /// `None` if absent.
    metadata: Option<String>,
    rules: Option<String>,
    /// Those that a new version would have.
    annotations: Annotations,
    normalizes: bool,
    /// The version that a registration asks for. With [`LATEST`] it is the latest one or a new one.
    version: Option<i32>,
    basis: Basis,
    /// The newest first.
    versions: Vec<Found>,
}

impl Sent {
    fn content(&self, text: String, Annotations { metadata, rules }: Annotations) -> Content {
        let (format, references) = (self.format.to_owned(), self.references.clone());
        Content { format, text, references, metadata, rules, ..Content::default() }
    }

    fn as_sent(&self) -> Annotations {
        Annotations {
            metadata: self.metadata.clone().unwrap_or_default(),
            rules: self.rules.clone().unwrap_or_default(),
        }
    }

    fn live(&self) -> impl Iterator<Item = &Found> {
        self.versions.iter().filter(|found| !found.is_deleted)
    }

    /// Whether the requested version allows this one as the answer.
    fn admits(&self, found: &Found) -> bool {
        match self.version {
            None => true,
            Some(LATEST) => self.live().next().is_some_and(|latest| latest.version == found.version),
            Some(version) => version == found.version,
        }
    }

    /// The metadata and the rules that a new version is stored with.
    fn new_annotations(&self) -> Result<Annotations, Error> {
        let mut own = self.annotations.clone();
        if self.version.is_some() {
            let next = self.basis.versions.last_key_value().map_or(1, |(last, _)| last.saturating_add(1));
            own.metadata = annotations::numbered(&own.metadata, next)?;
        }
        Ok(own)
    }
}

fn annotations_of(content: &Content) -> Annotations {
    Annotations { metadata: content.metadata.clone(), rules: content.rules.clone() }
}

fn positive(number: Option<i32>) -> Option<i32> {
    number.filter(|number| *number > 0)
}

impl Work {
    /// The schema of the request, and its parameter `normalize`.
    fn schema(&self) -> Result<(&Schema, bool), Error> {
        match &*self.request {
            Request::Register { schema, normalize, .. }
            | Request::Find { schema, normalize, .. }
            | Request::Check { schema, normalize, .. } => Ok((schema, *normalize)),
            other => Err(Error::new(code::INTERNAL, format!("{} has no schema.", other.name()))),
        }
    }

    /// The references of the request, with the numbers of latest versions.
    fn references(&self, schema: &Schema) -> Result<Vec<Reference>, Error> {
        if schema.references.len() > REFERENCES_MAX {
            let why =
                format!("The schema has {} references, and the limit is {REFERENCES_MAX}.", schema.references.len());
            return Err(Error::new(code::TOO_LARGE, format!("{why} Join some of them.")));
        }
        let mut references = Vec::with_capacity(schema.references.len());
        for it in &schema.references {
            let invalid = |why: &str| {
                Error::new(code::INVALID_SCHEMA, format!("The reference '{:.200}' is invalid: {why}", it.name))
            };
            if it.name.is_empty() || it.name.len() > NAME_BYTES_MAX || (it.version < 1 && it.version != LATEST) {
                return Err(invalid(&format!(
                    "it needs a name of up to {NAME_BYTES_MAX} bytes, and a version from 1."
                )));
            }
            subject::checked(&it.subject).map_err(|why| invalid(&why.message))?;
            let mut version = it.version;
            if version == LATEST {
                let referenced = subject::referenced(self.context(), &it.subject);
                let latest = self.read(|state| Ok(state.version(&referenced, LATEST, false)))?;
                version = latest.map_err(|why| invalid(&why.message))?.version;
            }
            references.push(Reference { name: it.name.clone(), subject: it.subject.clone(), version });
        }
        Ok(references)
    }

    /// The id that the request imports, if it does.
    fn imported_id(&self) -> Result<Option<i32>, Error> {
        let Request::Register { schema, .. } = &*self.request else { return Ok(None) };
        let Some(id) = positive(schema.id) else { return Ok(None) };
        self.read(|state| Ok((state.mode(&self.subject) == Mode::Import).then_some(id)))
    }

    fn sent(&self) -> Result<Sent, Error> {
        let (schema, normalize) = self.schema()?;
        content::check_size(&schema.schema, &[])?;
        let mut format = content::format(schema.schema_type.as_deref())?;
        let (mut text, mut references) = (schema.schema.clone(), self.references(schema)?);
        let version = schema.version.filter(|version| self.request.is_write() && (*version > 0 || *version == LATEST));
        let mut metadata = schema.metadata.as_ref().map(annotations::metadata_text).transpose()?;
        if version.is_some() {
            metadata = metadata.as_deref().map(annotations::unnumbered).transpose()?;
        }
        let rules = schema.rule_set.as_ref().map(annotations::rules_text).transpose()?;
        let (basis, normalizes, latest) = self.read(|state| {
            let latest = state.version(&self.subject, LATEST, false).ok().map(|found| found.content);
            // A request without a text changes the metadata or the rules of the latest version.
            if let Some(latest) = latest.as_ref().filter(|_| text.is_empty() && (metadata.is_some() || rules.is_some()))
            {
                (text, references) = (latest.text.clone(), latest.references.clone());
                format = content::format(Some(&latest.format))?;
            }
            let normalizes = normalize || state.config(&self.subject).normalizes == Some(true);
            if normalizes {
                references.sort();
                references.dedup();
            }
            Ok((state.basis(&self.subject, &references), normalizes, latest.unwrap_or_default()))
        })?;
        if text.is_empty() {
            let why = match latest.text.is_empty() {
                true => format!("The request has no schema, and subject '{}' has no version.", self.subject),
                false => "The request has no schema.".to_owned(),
            };
            let message = format!("{why} Send the text as a string in the field 'schema'.");
            return Err(Error::new(code::INVALID_SCHEMA, message));
        }
        let annotations = Annotations {
            metadata: metadata.clone().map_or_else(|| annotations::unnumbered(&latest.metadata), Ok)?,
            rules: rules.clone().unwrap_or_else(|| latest.rules.clone()),
        };
        let (annotations, versions) = (annotations.configured(&basis.config)?, self.newest_first(&basis.versions)?);
        let format = format.name();
        Ok(Sent { format, text, references, metadata, rules, annotations, normalizes, version, basis, versions })
    }

    /// Answers without parsing if a version has the very text of the request.
    pub(crate) fn find_equal_text(&self) -> Result<Option<Answer>, Error> {
        if matches!(*self.request, Request::Check { .. }) || self.imported_id()?.is_some() {
            return Ok(None);
        }
        let sent = self.sent()?;
        let equal = sent.live().filter(|it| it.content.text == sent.text && self.may_match(&sent, &it.content));
        self.choose(&sent, equal.collect()).map(|found| self.answer_existing(found)).transpose()
    }

    /// Whether the format and the references of a stored schema fit. A request may have the referenced types in its text.
    fn may_match(&self, sent: &Sent, stored: &Content) -> bool {
        let resolved = |references: &[Reference]| -> BTreeSet<(String, String, i32)> {
            let each = references.iter();
            each.map(|it| (it.name.clone(), subject::referenced(self.context(), &it.subject), it.version)).collect()
        };
        stored.format == sent.format
            && (sent.references.is_empty()
                || sent.references == stored.references
                || resolved(&sent.references) == resolved(&stored.references))
    }

    /// Of versions with the request's text, the one with its metadata and rules.
    ///
    /// What the request lacks may be anything. Otherwise a serializer that sends none would add a version, or be refused, after
    /// each change of the metadata. But a registration adds what the configuration demands now.
    fn choose<'a>(&self, sent: &Sent, equal: Vec<&'a Found>) -> Option<&'a Found> {
        let is_find = matches!(*self.request, Request::Find { .. });
        let compares_numbers = annotations::is_numbered(&sent.annotations.metadata);
        let rank = |found: &Found| {
            let mut stored = annotations_of(&found.content);
            if !compares_numbers {
                stored.metadata = annotations::unnumbered(&stored.metadata).ok()?;
            }
            let filled = Annotations {
                metadata: sent.metadata.clone().unwrap_or_else(|| stored.metadata.clone()),
                rules: sent.rules.clone().unwrap_or_else(|| stored.rules.clone()),
            };
            let ranks = [
                stored == sent.annotations,
                stored == sent.as_sent() || (is_find && stored == filled),
                filled.configured(&sent.basis.config).is_ok_and(|it| it == stored),
            ];
            Some((found.is_deleted, ranks.iter().position(|matches| *matches)?))
        };
        let admitted = equal.into_iter().filter(|found| sent.admits(found));
        admitted.filter_map(|found| Some((rank(found)?, found))).min_by_key(|it| it.0).map(|it| it.1)
    }

    fn answer_existing(&self, found: &Found) -> Result<Answer, Error> {
        match &*self.request {
            Request::Register { schema, .. } if positive(schema.id).is_some_and(|id| id != found.id) => {
                let why = format!("Subject '{}' has this schema with the id {}.", self.subject, found.id);
                Err(Error::new(code::NOT_PERMITTED, format!("{why} Leave the id out, or set the mode IMPORT.")))
            }
            _ => self.answer_with(found),
        }
    }

    /// Finds the request's schema among all versions. One that is not deleted is preferred.
    fn find<'a>(&self, sent: &'a Sent, parsed: &Parsed, printed: &str) -> Result<Option<&'a Found>, Error> {
        let candidates = || sent.versions.iter().filter(|it| self.may_match(sent, &it.content));
        let is_printed =
            |it: &&Found| it.content.text == printed && it.content.references.len() == sent.references.len();
        if let Some(found) = self.choose(sent, candidates().filter(is_printed).collect()).filter(|it| !it.is_deleted) {
            return Ok(Some(found));
        }
        let identity = content::digest(&[parsed.identity(sent.normalizes).as_bytes()]);
        let mut equal = Vec::new();
        for found in candidates() {
            if is_printed(&found) || self.identity(found, sent.normalizes)? == Some(identity) {
                equal.push(found);
            }
        }
        Ok(self.choose(sent, equal))
    }

    /// `None` if the version cannot be parsed.
    fn identity(&self, found: &Found, normalizes: bool) -> Result<Option<Hash>, Error> {
        let (identities, key) = (&self.registry.identities, (found.content.digest, found.id, normalizes));
        if let Some(known) = lock(identities).get(&key) {
            return Ok(Some(*known));
        }
        let Ok(parsed) = self.parse_version(found)? else { return Ok(None) };
        let identity = content::digest(&[parsed.identity(normalizes).as_bytes()]);
        let mut identities = lock(identities);
        if identities.len() >= IDENTITIES_MAX {
            // The keys begin with a digest, so this removes any one.
            identities.pop_first();
        }
        identities.insert(key, identity);
        Ok(Some(identity))
    }

    /// Fails after the request's deadline.
    fn parse_version(&self, found: &Found) -> Result<Result<Parsed, Error>, Error> {
        if self.registry.runtime.monotonic() >= self.deadline {
            return Err(unavailable("the comparison with the versions of the subject has taken too long"));
        }
        self.parse_stored(self.context(), &found.content)
    }

    pub fn compare(&self) -> Result<Step, Error> {
        if let Some(id) = self.imported_id()? {
            return self.import(id).map(Step::Write);
        }
        let sent = self.sent()?;
        if let Request::Find { deleted, .. } = *self.request {
            self.read(|state| Ok(state.versions(&self.subject, deleted).map(drop)?))?;
        }
        let sources = self.read(|state| Ok(state.sources(self.context(), &sent.references)?))?;
        let parsed = content::parse(sent.format, &sent.text, &sources)?;
        let printed = parsed.print(sent.normalizes);
        let verdict = |messages: Vec<String>, is_verbose: bool| {
            let is_compatible = messages.is_empty();
            Ok(Step::Answer(Answer::Verdict(Verdict { is_compatible, messages: is_verbose.then_some(messages) })))
        };
        if let Request::Check { version: Some(version), verbose, .. } = *self.request {
            let other = match self.read(|state| Ok(state.version(&self.subject, version, false)))? {
                Err(_) if version == LATEST => None,
                other => Some(other?),
            };
            return verdict(self.check(&sent, &parsed, other.iter().collect())?, verbose);
        }
        let found = self.find(&sent, &parsed, &printed)?;
        match (&*self.request, found) {
            (Request::Find { deleted, .. }, Some(found)) if *deleted || !found.is_deleted => {
                self.answer_with(found).map(Step::Answer)
            }
            (Request::Find { .. }, _) => {
                let message = format!("Schema not found: no version of subject '{}' has it.", self.subject);
                Err(Error::new(code::SCHEMA_NOT_FOUND, message))
            }
            (Request::Check { verbose, .. }, Some(found)) if !found.is_deleted => verdict(Vec::new(), *verbose),
            (Request::Check { verbose, .. }, _) => {
                verdict(self.check(&sent, &parsed, sent.live().collect())?, *verbose)
            }
            (_, Some(found)) if !found.is_deleted => self.answer_existing(found).map(Step::Answer),
            (_, deleted) => {
                self.check_new(&sent, &parsed)?;
                let annotations = sent.new_annotations()?;
                // A soft-deleted schema gets its id again, also if its text was imported.
                let is_same = |it: &&Found| {
                    it.content.references == sent.references && annotations_of(&it.content) == annotations
                };
                let content = match deleted.filter(is_same) {
                    Some(deleted) => deleted.content.clone(),
                    None => {
                        content::check_size(&printed, &sources)?;
                        content::seal(self.context(), sent.content(printed, annotations), None)?
                    }
                };
                let (subject, version) = (self.subject.clone(), positive(sent.version));
                Ok(Step::Write(Command::Register {
                    subject,
                    content,
                    version,
                    basis: sent.basis,
                    skipped: self.skipped,
                }))
            }
        }
    }

    /// Checks that a schema may become the next version.
    fn check_new(&self, sent: &Sent, parsed: &Parsed) -> Result<(), Error> {
        let subject = &self.subject;
        sent.basis.check_mode(subject)?;
        if let Some(id) = positive(self.schema()?.0.id) {
            let why = format!("The request has the id {id}, and subject '{subject}' is not in the mode IMPORT.");
            return Err(Error::new(code::NOT_PERMITTED, format!("{why} Leave the id out, or set that mode.")));
        }
        let reasons = self.check(sent, parsed, sent.live().collect())?;
        if reasons.is_empty() {
            return Ok(());
        }
        let level = sent.basis.config.level().name;
        let mut message = format!("The schema is incompatible with subject '{subject}', whose level is {level}.");
        message.extend(reasons.iter().take(REASONS_MAX).map(|reason| format!(" {reason}.")));
        if reasons.len() > REASONS_MAX {
            message += &format!(" `chronik schema check` lists all {} reasons.", reasons.len());
        }
        if matches!(*self.request, Request::Register { force: true, .. }) {
            message += " force=true does not skip this check here. Set the level NONE for this version.";
        }
        Err(Error::new(code::INCOMPATIBLE, message))
    }

    /// Applies the rules that an import does not. A subject whose latest version breaks them may go on to do so: a corrected name
    /// would be another type.
    fn check_strictly(&self, sent: &Sent, parsed: &Parsed) -> Result<(), Error> {
        let latest = sent.live().next();
        if let Some(rules) = &self.schema()?.0.rule_set
            && sent.rules.as_ref() != latest.map(|latest| &latest.content.rules)
        {
            check_rules("ruleSet", rules)?;
        }
        let Err(why) = parsed.check_new() else { return Ok(()) };
        if let (SchemaError::Invalid(_), Some(latest)) = (&why, latest.filter(|it| it.content.format == sent.format))
            && !self.parse_version(latest)?.is_ok_and(|latest| latest.check_new().is_ok())
        {
            return Ok(());
        }
        Err(content::refusal(why, "schema"))
    }

    /// Compares a new schema with those of these versions that the subject's configuration selects.
    fn check(&self, sent: &Sent, parsed: &Parsed, versions: Vec<&Found>) -> Result<Vec<String>, Error> {
        self.check_strictly(sent, parsed)?;
        let (config, level) = (&sent.basis.config, sent.basis.config.level());
        let group_of = |metadata: &str| annotations::property(metadata, config.group.as_deref()?);
        let group = group_of(&sent.annotations.metadata);
        let in_group = versions.into_iter().filter(|found| group_of(&found.content.metadata) == group);
        self.incompatibilities(parsed, level, in_group.take(if level.is_transitive { usize::MAX } else { 1 }).collect())
    }

    /// The reasons against the first of these versions that has any.
    fn incompatibilities(&self, new: &Parsed, level: Level, versions: Vec<&Found>) -> Result<Vec<String>, Error> {
        let mut reasons = Vec::new();
        for found in versions.into_iter().filter(|_| level.is_backward || level.is_forward) {
            let version = found.version;
            match self.parse_version(found)? {
                Ok(old) => {
                    let backward = if level.is_backward { new.reads(&old) } else { Vec::new() };
                    let forward = if level.is_forward { old.reads(new) } else { Vec::new() };
                    reasons.extend(backward.iter().map(|why| {
                        format!("The new schema (reader) cannot read the records of version {version} (writer): {why}")
                    }));
                    reasons.extend(forward.iter().map(|why| {
                        format!("Version {version} (reader) cannot read the records of the new schema (writer): {why}")
                    }));
                }
                Err(why) => reasons.push(format!(
                    "Version {version} cannot be compared, so delete it or set the level NONE. {}",
                    why.message.trim_end_matches('.')
                )),
            }
            if !reasons.is_empty() {
                break;
            }
        }
        Ok(reasons)
    }

    /// Nothing is printed, inherited or merged, so that the schema stays what it is in the other registry.
    fn import(&self, id: i32) -> Result<Command, Error> {
        self.access.require_cluster(&self.request, &self.subject)?;
        let (schema, _) = self.schema()?;
        content::check_size(&schema.schema, &[])?;
        let content = Content {
            format: content::format(schema.schema_type.as_deref())?.name().to_owned(),
            text: schema.schema.clone(),
            references: self.references(schema)?,
            metadata: schema.metadata.as_ref().map(annotations::metadata_text).transpose()?.unwrap_or_default(),
            rules: schema.rule_set.as_ref().map(annotations::rules_text).transpose()?.unwrap_or_default(),
            ..Content::default()
        };
        if !matches!(*self.request, Request::Register { force: true, .. }) {
            let remedy = |why: Error| Error { message: format!("{why} (force=true imports it nevertheless)"), ..why };
            self.parse_stored(self.context(), &content)?.map_err(remedy)?;
        }
        let guid = schema.guid.as_deref().filter(|guid| !guid.is_empty()).map(|guid| {
            guid.parse()
                .map_err(|why| Error::new(code::INVALID_SCHEMA, format!("The guid '{guid:.80}' is invalid: {why}.")))
        });
        Ok(Command::Import {
            subject: self.subject.clone(),
            content: content::seal(self.context(), content, guid.transpose()?)?,
            id,
            version: positive(schema.version),
            is_deleted: schema.deleted,
            skipped: self.skipped,
        })
    }
}
