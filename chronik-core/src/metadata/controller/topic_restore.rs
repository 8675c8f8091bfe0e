//! Creates a topic that is restored from a backup, and opens it when it is complete. In between, it takes copies like a mirrored
//! topic ([`crate::metadata::mirror`]). Both requests can be repeated.

use super::mirrors::{SOURCE_EPOCH_MAX, at_base_epoch, completed, cut, in_next_epoch, new_topic};
use super::{Decision, MirrorError, create_topics};
use crate::ids::TopicId;
use crate::metadata::image::{Image, Partition};
use crate::metadata::mirror::{Mirror, NewMirror, Source};
use crate::metadata::records::Record;
use crate::metadata::snapshot::partition_record;
use crate::metadata::topic_config;
use crate::names;
use crate::time::Timestamp;

/// What must be equal for a restore to continue. [`Source::addresses`] has the command's options for people, and a checksum of the
/// copy as its last word.
fn identity(source: &Source) -> (&str, TopicId, Option<&str>) {
    (&source.cluster_id, source.topic_id, source.addresses.rsplit(' ').next())
}

/// Creates the topic, unless the same restore has done so. Replies with its id. `defaults` are those of the backup's cluster: the
/// topic gets each one that differs here, so that it deletes no records that it kept there.
pub fn begin_restore(
    image: &Image,
    new: &NewMirror,
    defaults: &[(String, String)],
    now: Timestamp,
    new_id: impl FnMut() -> TopicId,
) -> Result<Decision<TopicId>, MirrorError> {
    let name = cut(&new.name);
    let refuse = |why: String| Err(MirrorError::Restore(why));
    if names::is_internal(&name) {
        return refuse(format!("{name} is the name of an internal topic. Choose another one with --as"));
    }
    if cut(&new.source.cluster_id) != new.source.cluster_id
        || new.leader_epochs.iter().any(|it| it.0 > SOURCE_EPOCH_MAX)
    {
        return Err(MirrorError::Invalid { name, why: "the cluster id or a leader epoch of the backup is too large" });
    }
    if let Some(topic) = image.topic(&name) {
        return match topic.mirror.as_ref().filter(|_| topic.is_being_restored()).map(|mirror| &mirror.source) {
            Some(source) if identity(source) == identity(&new.source) => Ok(Decision::new(Vec::new(), topic.id)),
            Some(source) => refuse(format!(
                "topic {name} is being restored from other records or with other options: {} of cluster {}. Repeat that command, \
                 or delete the topic",
                source.addresses, source.cluster_id
            )),
            None => refuse(format!(
                "topic {name} exists, and is never overwritten. Choose another name with --as, or delete it. If it returns \
                 after the deletion, a client creates it automatically: stop its clients first"
            )),
        };
    }
    let mut topic = new_topic(new);
    for (name, value) in defaults {
        let differs = topic_config::definition(name).is_some_and(|def| image.topic_default(def) != *value);
        if differs && topic.configs.iter().all(|(own, _)| own != name) {
            topic.configs.push((name.clone(), Some(value.clone())));
        }
    }
    let Decision { records, mut reply } = create_topics(image, &[topic], new_id);
    let id = reply.remove(0).1.map_err(|why| MirrorError::Create { name, why })?.id;
    let mut records = Vec::from_iter(records.into_iter().map(|record| match record {
        Record::Partition(partition) => at_base_epoch(new, partition),
        other => other,
    }));
    let mirror =
        Mirror { since: now, created: now, source: new.source.clone(), is_of_backup: true, ..Mirror::default() };
    records.push(completed(mirror, new).to_record(id));
    Ok(Decision::new(records, id))
}

/// Opens the topic for clients. Replies with its name, unless it was open already.
pub fn end_restore(image: &Image, id: TopicId, now: Timestamp) -> Result<Decision<Option<String>>, MirrorError> {
    let topic = image.topic_by_id(id).ok_or_else(|| MirrorError::Restore("it was deleted meanwhile".into()))?;
    let Some(mirror) = topic.mirror.as_ref().filter(|_| topic.is_being_restored()) else {
        return Ok(Decision::new(Vec::new(), None));
    };
    // The next leader epoch fences the copies of a second command.
    let fenced: Vec<Partition> = topic.partitions.iter().map(in_next_epoch).collect();
    let mut records = vec![mirror.restored(fenced.iter().map(|state| state.leader_epoch), now).to_record(id)];
    records.extend((0..).zip(&fenced).map(|(number, state)| partition_record(id, number, state)));
    Ok(Decision::new(records, Some(topic.name.to_string())))
}
