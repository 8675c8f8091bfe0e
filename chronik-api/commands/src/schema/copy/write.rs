//! Carries out a plan.
//!
//! Only one subject at a time is in the mode IMPORT, so the clients of the others are not disturbed. It gets its mode back also
//! after a failure or a signal.

use super::super::registry::Registry;
use super::Report;
use super::catalog::{Catalog, Key, context_of, named, needs};
use super::plan::{IMPORT, Plan};
use chronik_admin::failure::Failure;
use chronik_admin::schema::registry::{NO_ROUTE, failure, found, is_gone};
use chronik_admin::text;
use chronik_wire::schemas::{Error, Request, Schema, Source, code};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The time between two lines about the progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);
const REPEAT: &str = "Repeat the command to copy the rest.";
const OTHERS: &str = "All that the target allows is copied.";
const LOCKED: &str = "If a switch has locked the subject's topic there, `chronik mirror return` lifts the lock. \
    A topic that stays in this cluster needs no schemas there.";

struct Writer<'a> {
    plan: &'a Plan,
    source: &'a Catalog,
    /// What the target had before.
    known: &'a Catalog,
    target: &'a mut Registry,
    report: &'a mut Report,
    /// The subject whose mode must be restored.
    opened: Option<String>,
    /// Whether that subject is known to be in the mode IMPORT.
    is_importing: bool,
    /// The target refuses the fields `guid` and `deleted`.
    is_strict: bool,
    /// The first step for which the login has no right.
    denied: Option<Error>,
    stop: Arc<AtomicBool>,
}

/// Why a step has failed.
enum Fault {
    /// The target refuses this one step.
    Refused(String),
    /// The login has no right to this step. It may have the rights to other subjects.
    Denied(Error),
    /// Further steps are useless.
    Fatal(Failure),
}

impl From<Error> for Fault {
    fn from(why: Error) -> Self {
        match why.status() {
            400 | 409 | 413 | 422 => Self::Refused(why.message),
            403 => Self::Denied(why),
            _ => Self::Fatal(failure("writing to the target")(why).with_hint(REPEAT)),
        }
    }
}

pub(super) fn write(
    plan: &Plan,
    source: &Catalog,
    known: &Catalog,
    target: &mut Registry,
    report: &mut Report,
    stop: Arc<AtomicBool>,
) -> Result<(), Failure> {
    let mut writer = Writer {
        plan,
        source,
        known,
        target,
        report,
        opened: None,
        is_importing: false,
        is_strict: false,
        denied: None,
        stop,
    };
    let done = writer.reserve_ids().and_then(|()| writer.versions()).and_then(|()| writer.settings());
    let denied = writer.denied.take().map(failure("writing to the target"));
    let done = done.and(denied.map_or(Ok(()), |why| Err(why.with_hint(LOCKED).with_hint(OTHERS))));
    match (done, writer.close()) {
        (Err(why), Err(also)) => Err(why.with_hint(also.text())),
        (done, closed) => done.and(closed),
    }
}

impl Writer<'_> {
    /// It comes first, so that clients of the target take none of the ids meanwhile.
    fn reserve_ids(&mut self) -> Result<(), Failure> {
        for (context, &upto) in &self.source.highest {
            let known = self.known.highest.get(context).copied().unwrap_or(0);
            if upto <= known {
                continue;
            }
            match self.target.ask(&Request::ReserveIds { subject: context.clone(), upto }) {
                Err(why) if why.error_code == NO_ROUTE => {
                    let of_context = self.source.versions.iter().filter(|(key, _)| context_of(&key.0) == *context);
                    let last = of_context.filter_map(|(_, schema)| schema.id).fold(known, i32::max);
                    let in_context = if context.is_empty() { String::new() } else { format!(" in {context}") };
                    self.report.warnings.extend((last < upto).then(|| {
                        format!(
                            "the source has used or skipped the ids up to {upto}{in_context}, and the target may give those above \
                             {last} to other schemas: ids cannot be reserved over HTTP"
                        )
                    }));
                }
                answer => drop(answer.map_err(failure("reserving the ids in the target"))?),
            }
        }
        Ok(())
    }

    /// Runs a step, unless a signal has come. Returns whether the target has accepted it.
    fn step(&mut self, what: &str, step: &mut dyn FnMut(&mut Self) -> Result<(), Fault>) -> Result<bool, Failure> {
        if self.stop.load(Ordering::Relaxed) {
            return Err(Failure::failed("the copy was interrupted").with_hint(REPEAT));
        }
        match step(self) {
            Ok(()) => return Ok(true),
            Err(Fault::Fatal(why)) => return Err(why),
            Err(Fault::Denied(why)) => {
                self.report.problems.push(format!("the target refuses {what}: {}", why.message));
                self.denied.get_or_insert(why);
            }
            Err(Fault::Refused(why)) => self.report.problems.push(format!("the target refuses {what}: {why}")),
        }
        Ok(false)
    }

    fn versions(&mut self) -> Result<(), Failure> {
        let (plan, source) = (self.plan, self.source);
        let referenced: BTreeSet<Key> =
            source.versions.iter().flat_map(|(key, schema)| needs(&key.0, schema)).collect();
        let (mut refused, mut deferred, mut last_line) = (BTreeSet::new(), Vec::new(), Instant::now());
        for (key, renumbered) in &plan.versions {
            let (schema, what) = (&source.versions[key], named(key));
            if let Some(missing) = needs(&key.0, schema).iter().find(|it| refused.contains(*it)) {
                self.report.problems.push(format!("{what} is not copied: it refers to {}", named(missing)));
                refused.insert(key.clone());
                continue;
            }
            let (at, deleted) = ((key.0.clone(), renumbered.unwrap_or(key.1)), schema.deleted || renumbered.is_some());
            let is_written = self.step(&what, &mut |writer| {
                let is_deleted = writer.register(&at, schema, deleted)?;
                writer.report.copied += 1;
                // Some registries take no schema that the subject has, and no reference to a deleted version.
                match (deleted && !is_deleted, referenced.contains(&at)) {
                    (true, true) => deferred.push(at.clone()),
                    (true, false) => writer.delete(&at)?,
                    (false, _) => {}
                }
                Ok(())
            })?;
            refused.extend((!is_written).then(|| key.clone()));
            if last_line.elapsed() >= PROGRESS_EVERY {
                chronik_admin::failure::note(&format!(
                    "copied {} of {} versions",
                    self.report.copied,
                    plan.versions.len()
                ));
                last_line = Instant::now();
            }
        }
        for (key, is_counted) in
            deferred.iter().rev().map(|key| (key, false)).chain(plan.deletions.iter().rev().map(|key| (key, true)))
        {
            let is_done = self.step(&format!("to delete {}", named(key)), &mut |writer| writer.delete(key))?;
            self.report.deleted += usize::from(is_done && is_counted);
        }
        Ok(())
    }

    /// Returns whether the version is stored as soft-deleted.
    fn register(&mut self, key: &Key, original: &Schema, deleted: bool) -> Result<bool, Fault> {
        let (subject, version) = key.clone();
        self.open(&subject)?;
        let whole = Schema { subject: None, version: Some(version), deleted, max_id: None, ..original.clone() };
        let plain = Schema { guid: None, deleted: false, ..whole.clone() };
        let may_be_strict = matches!(self.target, Registry::Http(_)) && !self.is_strict && plain != whole;
        let mut send = |schema| {
            let (subject, normalize, serialized, force) = (subject.clone(), false, false, true);
            self.target.schema(&Request::Register { subject, schema, normalize, serialized, force })
        };
        let mut stored = match send(if self.is_strict { plain.clone() } else { whole }) {
            // The errors about a schema have codes of their own.
            Err(why) if may_be_strict && matches!(why.error_code, 400 | 422) => {
                send(plain).inspect(|_| self.is_strict = true)
            }
            answer => answer,
        }?;
        let what = named(key);
        if stored.id != original.id {
            let (id, wanted) = (text::or_dash(stored.id), text::or_dash(original.id));
            let why = format!("the target has given {what} the id {id} instead of {wanted}, so it cannot keep ids");
            return Err(Fault::Fatal(Failure::failed(why).with_hint("Delete that version there.")));
        }
        // Some registries answer only with the id.
        if stored.version != Some(version) || stored.guid.is_none() {
            let read = found(self.target.version(&subject, version, true))?.filter(|it| it.id == original.id);
            stored =
                read.ok_or_else(|| Fault::Refused("it has accepted the schema, but not as this version".into()))?;
        }
        self.report.compare(key, original, &stored);
        Ok(stored.deleted)
    }

    fn delete(&mut self, (subject, version): &Key) -> Result<(), Fault> {
        self.open(subject)?;
        // Confluent removes the mode of a subject with its last version.
        self.is_importing = false;
        match self.target.ask(&Request::DeleteVersion { subject: subject.clone(), version: *version, permanent: false })
        {
            Err(why) if !is_gone(&why) => Err(why.into()),
            _ => Ok(()),
        }
    }

    fn settings(&mut self) -> Result<(), Failure> {
        let plan = self.plan;
        for (scope, config) in &plan.configs {
            let what = if scope.is_empty() {
                "the global configuration".into()
            } else {
                format!("the configuration of {scope}")
            };
            let is_done = self.step(&what, &mut |writer| {
                // The subject may be read-only.
                if *scope != context_of(scope) {
                    writer.open(scope)?;
                }
                Ok(writer
                    .target
                    .ask(&Request::SetConfig { subject: scope.clone(), config: config.clone() })
                    .map(drop)?)
            })?;
            self.report.settings += usize::from(is_done);
        }
        self.close()?;
        for subject in plan.modes.keys() {
            let is_done =
                self.step(&format!("the mode of {subject}"), &mut |writer| Ok(writer.restore_mode(subject)?))?;
            self.report.settings += usize::from(is_done);
        }
        Ok(())
    }

    /// Puts a subject into the mode IMPORT.
    fn open(&mut self, subject: &str) -> Result<(), Fault> {
        if self.opened.as_deref() != Some(subject) {
            self.close().map_err(Fault::Fatal)?;
        }
        let inherits = self.known.modes.get(subject).is_none_or(|own| own == IMPORT);
        if self.is_importing || (inherits && self.known.inherited_mode(subject) == IMPORT) {
            return Ok(());
        }
        // Without `force`, Confluent would remove the soft-deleted versions.
        let answer = self.target.ask(&Request::SetMode { subject: subject.into(), mode: IMPORT.into(), force: true });
        if !answer.as_ref().is_err_and(|why| why.status() < 500) {
            self.opened = Some(subject.into());
        }
        self.is_importing = answer.is_ok();
        answer.map(drop).map_err(|why| match why.status() {
            404 | 405 | 422 if why.error_code != code::INVALID_SUBJECT => {
                Fault::Fatal(failure(format!("setting the mode IMPORT for {subject} in the target"))(why).with_hint(
                    "Ids stay only in that mode. Allow it there (Confluent: mode.mutability), or set it for the whole registry.",
                ))
            }
            _ => why.into(),
        })
    }

    /// Restores the mode of the subject that is open.
    fn close(&mut self) -> Result<(), Failure> {
        self.is_importing = false;
        let Some(subject) = self.opened.take() else { return Ok(()) };
        let doing =
            format!("subject {subject} of the target may still be in the mode IMPORT, which a repeated copy ends");
        self.restore_mode(&subject).map_err(failure(doing))
    }

    fn restore_mode(&mut self, subject: &str) -> Result<(), Error> {
        let wanted = self.plan.modes.get(subject).cloned().unwrap_or_else(|| self.known.modes.get(subject).cloned());
        let mode = match wanted {
            Some(mode) => mode,
            None => match self.target.ask(&Request::DeleteMode { subject: subject.into() }) {
                // Older registries can only set a mode.
                Err(why) if matches!(why.error_code, NO_ROUTE | 405) => self.known.inherited_mode(subject).to_owned(),
                answer => return found(answer).map(drop),
            },
        };
        self.target.ask(&Request::SetMode { subject: subject.into(), mode, force: true }).map(drop)
    }
}
