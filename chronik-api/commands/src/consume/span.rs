//! Where reading a partition begins and ends.

use super::super::offsets::Place;
use chronik_client::{Client, ClientError, LATEST, Topic};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The offsets at which reading begins and at which it reaches the end that the partition had at first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub begin: i64,
    pub end: i64,
}

/// Looks up the spans of all partitions of `topic`.
pub(super) fn look_up(
    client: &mut Client,
    topic: &Topic,
    begin: Place,
) -> BTreeMap<i32, Result<Span, Rc<ClientError>>> {
    let mut found = client.offsets_or_errors(topic, begin.timestamp());
    let ends = client.offsets_or_errors(topic, LATEST).into_iter();
    let span = |(partition, end): (i32, Result<i64, _>)| {
        let unanswered = || Err(Rc::new(ClientError::not_yet("asking for offsets")));
        let found = found.remove(&partition).unwrap_or_else(unanswered);
        let span = end.and_then(|end| Ok(Span { begin: begin.resolve(found?, end), end }));
        (partition, span)
    };
    ends.map(span).collect()
}
