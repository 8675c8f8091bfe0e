//! The user that the broker runs as. Root may read and write everything, so a check by root would miss files that the broker
//! cannot use.

use rustix::process::geteuid;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// If root runs this command, gives up its rights for those of the owner of the data directory, and returns the name of that
/// user. Call it before threads are started: it applies to this thread, and to those that it starts.
pub(super) fn become_owner(data_directory: &Path) -> io::Result<Option<String>> {
    let Ok(directory) = fs::metadata(data_directory) else { return Ok(None) };
    let owner = directory.uid();
    if !geteuid().is_root() || owner == 0 {
        return Ok(None);
    }
    let database = |path| fs::read_to_string(path).unwrap_or_default();
    let users = database("/etc/passwd");
    let user = users.lines().map(|line| line.split(':').collect::<Vec<_>>());
    let user =
        user.filter_map(|fields| Some((fields.first().copied()?, fields.get(2).copied()?, fields.get(3).copied()?)));
    let known = user.into_iter().find(|(_, id, _)| id.parse() == Ok(owner));
    let group = known.and_then(|(_, _, group)| group.parse().ok()).unwrap_or(directory.gid());
    let name = known.map_or_else(|| owner.to_string(), |(name, _, _)| name.to_owned());
    let groups = database("/etc/group");
    let further = groups.lines().filter_map(|line| {
        let fields: Vec<_> = line.split(':').collect();
        let is_member = fields.get(3)?.split(',').any(|member| member == name);
        fields.get(2)?.parse().ok().filter(|_| is_member)
    });
    let groups: Vec<u32> = [group].into_iter().chain(further).collect();
    chronik_node::platform::become_user(owner, group, &groups)?;
    Ok(Some(name))
}
