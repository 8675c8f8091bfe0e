//! Warnings about records that a share group will not get after a topic is deleted or restored.

use crate::configs::{Described, Owner};
use crate::hints::explained;
use crate::plans::{Remark, group_in_command};
use chronik_client::offsets::Offsets;
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::dead_letters::{LETTERS, TAKES_LETTERS};

pub fn value<'a>(configs: &'a [Described], name: &str) -> &'a str {
    configs.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref()).unwrap_or_default().trim()
}

/// Names the share groups that may have passed the restored records of a topic. Retention moves their start offsets, also
/// during a pause, and nothing records whether they had finished those records.
pub(crate) fn check_restored(client: &mut Client, topic: &str) -> Vec<Remark> {
    let unknown = |who: &str, why: ClientError| {
        Remark::Note(format!("It is not known whether {who} has passed the restored records: {}", explained(&why)))
    };
    let all = match crate::group::all(client) {
        Ok(all) => all,
        Err(why) => return vec![unknown("a share group", why)],
    };
    let mut remarks = Vec::new();
    for listed in all.iter().filter(|it| it.group_type.eq_ignore_ascii_case("share")) {
        let group: &str = &listed.group_id;
        match Offsets::Start.read(client, group) {
            Ok(starts) if starts.iter().any(|((name, _), start)| name == topic && start.offset > 0) => {
                remarks.push(Remark::Warning(format!(
                    "share group {group} does not get restored records before its start offsets, even if it never finished \
                     them. To deliver all records again, finished ones too, stop its workers and run \
                     `chronik group reset-offsets {} --topic {topic} --to-start`.", group_in_command(group)
                )));
            }
            Ok(_) => {}
            Err(why) => remarks.push(unknown(&format!("share group {group}"), why)),
        }
    }
    remarks
}

/// Names the share groups whose dead letters go to a topic that is about to be deleted.
pub(crate) fn check_deleted(client: &mut Client, topic: &str) -> Vec<Remark> {
    let configs = Owner::Topic(topic).describe(client, To::Any, &[TAKES_LETTERS]).unwrap_or_default();
    if !value(&configs, TAKES_LETTERS).eq_ignore_ascii_case("true") {
        return Vec::new();
    }
    // The list lacks groups that have not begun, and those that the user may not see.
    let mut remarks =
        vec![Remark::Warning(format!("{topic} is a dead-letter topic. Failed jobs wait while it is missing."))];
    let all = crate::group::all(client).unwrap_or_default();
    for listed in all.iter().filter(|it| it.group_type.eq_ignore_ascii_case("share")) {
        let group: &str = &listed.group_id;
        if Owner::Group(group).describe(client, To::Any, &[LETTERS]).is_ok_and(|it| value(&it, LETTERS) == topic) {
            remarks.push(Remark::Note(format!(
                "  Group {group} uses it. Name another with `chronik group configure {} {LETTERS}=TOPIC`.",
                group_in_command(group)
            )));
        }
    }
    remarks
}
