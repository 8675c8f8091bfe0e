//! A data directory that refuses test writes.

use super::remedy::Defect;
use super::{Kind, Problem, Remedy};
use crate::ids::NodeId;
use crate::outlier::data_directory::Fault;

const MAKE_ROOM: &str =
    "Free up space on that file system: enlarge it, or move other files away. It may also lack inodes.";

pub(super) fn problem(node: NodeId, path: &str, fault: &Fault) -> Problem {
    let (state, remedies) = match fault {
        Fault::Full => ("is full".to_owned(), vec![Remedy::MakeRoom { node, advice: MAKE_ROOM.into() }]),
        Fault::Failing(why) => (
            format!("cannot be written: {why}"),
            vec![Remedy::MountDataDirectory, Remedy::ExchangeDisk { node: Some(node), defect: Defect::Lost }],
        ),
    };
    let what = format!("The data directory {path} of node {node} {state}.");
    Problem::with_remedies(Kind::DataDirectoryUnwritable, true, what, remedies)
}
