//! Groups: their list, the [`reset`] of their offsets, and the [`losses`] that a change causes them.

pub mod losses;
pub mod reset;
use chronik_client::{Client, ClientError, Role, check};
use chronik_proto_kafka::api::list_groups::{ListGroupsRequest, ListedGroup};

/// The groups that the user may describe, by name.
pub fn all(client: &mut Client) -> Result<Vec<ListedGroup>, ClientError> {
    client.metadata(Some(&[]), false)?;
    let mut groups: Vec<ListedGroup> = Vec::new();
    for node in client.all_nodes() {
        // Each node returns the groups that it coordinates.
        groups.extend(client.call(Role::Fixed(node), &ListGroupsRequest::default(), |answer| {
            check(answer.error_code, None, || "listing groups".into()).map(|()| answer.groups)
        })?);
    }
    groups.sort_by(|a, b| a.group_id.cmp(&b.group_id));
    Ok(groups)
}
