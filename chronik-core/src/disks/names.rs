//! Which of several paths to one directory a node uses.

/// A path of `storage.disks`. `L` tells directories apart.
pub struct Listed<L> {
    /// `None` if it is unknown.
    pub location: Option<L>,
    /// The node has recorded a disk at this path.
    pub has_had_disk: bool,
}

/// What a path names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    /// The node uses this path.
    Own,
    OfDataDirectory,
    /// The directory of the path with this index, which the node uses.
    Of(usize),
}

/// A path that has had a disk is always used. The wrong disk may be mounted there, and its own disk must be reported as missing.
pub fn first_names<L: PartialEq>(data_directory: Option<L>, listed: &[Listed<L>]) -> Vec<Name> {
    let name = |(at, one): (usize, &Listed<L>)| {
        if one.location.is_none() || one.has_had_disk {
            return Name::Own;
        }
        if one.location == data_directory {
            return Name::OfDataDirectory;
        }
        let same = (0..listed.len()).filter(|other| listed[*other].location == one.location);
        let first = same.min_by_key(|other| !listed[*other].has_had_disk);
        first.filter(|first| *first != at).map_or(Name::Own, Name::Of)
    };
    listed.iter().enumerate().map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::Name::*;
    use super::*;

    /// The data directory is at 0, and the location -1 is unknown.
    fn names(paths: &[(i32, bool)]) -> Vec<Name> {
        let listed = |&(at, has_had_disk): &(i32, bool)| Listed { location: (at >= 0).then_some(at), has_had_disk };
        first_names(Some(0), &Vec::from_iter(paths.iter().map(listed)))
    }

    #[test]
    fn only_paths_that_never_had_a_disk_are_ignored() {
        assert_eq!(names(&[(1, false), (0, false), (1, false), (2, false)]), [Own, OfDataDirectory, Of(0), Own]);
        assert_eq!(names(&[(1, false), (1, true)]), [Of(1), Own]);
        assert_eq!(names(&[(1, true), (1, true), (0, true)]), [Own; 3]);
        assert_eq!(names(&[(-1, false), (-1, false)]), [Own; 2]);
    }
}
