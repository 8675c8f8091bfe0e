//! Keeps the new ids of this cluster's registry apart from those of a mirror's source.
//!
//! A copier must not do this: two of them in opposite directions would raise each other's ids until none is left.

use super::in_context;
use chronik_wire::schemas::{Answer, Error, Request, Source, code};
use std::collections::BTreeMap;

/// The ids that are left to the source. It is half of what a chronik skips after a loss, so the two do not meet then.
pub(crate) const GAP: i32 = 500_000;
/// A reservation cannot be undone, so none takes the last ids.
const RESERVED_MAX: i32 = 2_000_000_000;

/// An id for each context, which is written as in `:.name:`.
pub(crate) type Highest = BTreeMap<String, i32>;

fn misfit() -> Error {
    Error::new(code::INTERNAL, "the registry's answer does not fit the request")
}

/// Returns the highest id of the context. With 0 it only reads.
fn reserve(here: &mut impl Source, context: &str, upto: i32) -> Result<i32, Error> {
    match here.ask(&Request::ReserveIds { subject: context.into(), upto })? {
        Answer::Number(id) => Ok(id),
        _ => Err(misfit()),
    }
}

/// The highest ids of the default context, and of those with subjects.
pub(crate) fn highest(here: &mut impl Source) -> Result<Highest, Error> {
    let Answer::Names(names) = here.ask(&Request::Contexts { page: Default::default() })? else { return Err(misfit()) };
    let contexts = names.iter().map(|name| in_context(Some(name)));
    contexts.map(|context| reserve(here, &context, 0).map(|id| (context, id))).collect()
}

/// Leaves [`GAP`] ids above these to the source, unless half of them are still left. Returns the new reservations.
pub(crate) fn stay_above(here: &mut impl Source, of_source: &Highest) -> Result<Highest, Error> {
    let mut reserved = Highest::new();
    for (context, id) in of_source {
        if reserve(here, context, 0)?.saturating_sub(*id) >= GAP / 2 {
            continue;
        }
        let upto = id.saturating_add(GAP);
        if upto > RESERVED_MAX {
            return Err(Error::new(code::TOO_LARGE, format!("{} has too few ids left above {id}", named(context))));
        }
        reserved.insert(context.clone(), reserve(here, context, upto)?);
    }
    Ok(reserved)
}

pub(super) fn named(context: &str) -> String {
    if context.is_empty() { "the default context".into() } else { format!("the context {context}") }
}
