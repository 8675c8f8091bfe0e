use super::DiskState::{self, *};
use super::identity::{Found, Identity, Known, Owner, Verdict};
use super::placement::{Movable, Space, imbalances, place};
use crate::ids::{LogId, NodeId};

const ME: NodeId = NodeId(1);

fn identity(id: &str, counter: u64) -> Identity {
    Identity { cluster: "own".into(), node: ME, id: id.into(), counter }
}

fn disk(id: &str, counter: u64) -> Found {
    Found::Disk { identity: identity(id, counter), has_logs: true }
}

/// Disk 1 has the id `a` and was at `/a`, disk 2 has `b` and was at `/b`. Both have the counter 5.
fn known() -> [Known; 2] {
    let known = |number, id: &str| Known {
        number,
        id: id.into(),
        path: format!("/{id}"),
        counter: Some(5),
        is_draining: false,
    };
    [known(1, "a"), known(2, "b")]
}

fn judge_with(known: &[Known], directories: &[(&str, Found)]) -> Vec<Verdict> {
    let used_paths = ["/a", "/b", "/forgotten"].map(str::to_owned).into();
    let directories: Vec<_> = directories.iter().map(|(path, found)| (*path, found)).collect();
    Owner { cluster: Some("own"), node: ME, known, used_paths: &used_paths }.judge(&directories)
}

fn judge(directories: &[(&str, Found)]) -> Vec<Verdict> {
    judge_with(&known(), directories)
}

fn offline(state: DiskState, number: u32) -> Verdict {
    Verdict::Offline(state, Some(number))
}

#[test]
fn disks_are_found_at_any_path() {
    assert_eq!(judge(&[("/a", disk("b", 5)), ("/b", disk("a", 6))]), [Verdict::Own(2), Verdict::Own(1)]);
    assert_eq!(judge(&[("/c", disk("b", 5))]), [Verdict::Own(2)]);
}

#[test]
fn an_empty_mount_point_is_never_a_new_disk() {
    let absent = [offline(Absent, 1), Verdict::Own(2)];
    assert_eq!(judge(&[("/a", Found::Empty), ("/b", disk("b", 5))]), absent);
    assert_eq!(judge(&[("/b", Found::Empty), ("/a", disk("b", 5))]), absent, "swapped");
    assert_eq!(judge(&[("/renamed", Found::Empty), ("/b", disk("b", 5))]), absent);
    let with = |path| judge(&[(path, Found::Empty), ("/a", disk("a", 5)), ("/b", disk("b", 5))])[0];
    assert_eq!([with("/forgotten"), with("/c")], [Verdict::Offline(Unused, None), Verdict::New]);
}

#[test]
fn a_new_disk_may_follow_a_drained_one() {
    let mut known = known();
    known[0].is_draining = true;
    assert_eq!(judge_with(&known, &[("/c", Found::Empty), ("/b", disk("b", 5))])[0], Verdict::New);
}

#[test]
fn other_disks_are_not_used() {
    let at_a = |found| judge(&[("/a", found), ("/b", disk("b", 5))])[0];
    let other = |identity| Found::Disk { identity, has_logs: false };
    assert_eq!(at_a(disk("a", 4)), offline(OlderCopy, 1));
    assert_eq!(at_a(disk("b", 5)), offline(Clone, 1), "the disk at its own path is the original");
    assert_eq!(at_a(disk("given up", 9)), offline(Unused, 1));
    assert_eq!(at_a(other(Identity { node: NodeId(2), ..identity("c", 5) })), offline(Foreign, 1));
    assert_eq!(at_a(other(Identity { cluster: "other".into(), ..identity("c", 5) })), offline(Foreign, 1));
    assert_eq!(at_a(Found::Unidentified), offline(Unidentified, 1));
    assert_eq!(at_a(Found::Unreadable("broken".into())), offline(Failed, 1));
    assert_eq!(judge(&[("/a", disk("a", 4)), ("/c", disk("a", 5))]), [Verdict::Offline(Clone, None), Verdict::Own(1)]);
}

#[test]
fn no_crash_makes_a_disk_or_its_data_directory_look_old() {
    let [mut known, _] = known();
    let mut found = identity("a", 5);
    for is_recorded in [false, false, true, true, false, true] {
        found.counter = known.next_counter(&found);
        assert!(!known.is_older(&found) && !known.is_outdated_by(&found));
        if is_recorded {
            known.counter = Some(found.counter);
        }
    }
    assert_eq!(found.counter, 8);
    assert!(known.is_older(&identity("a", 7)) && known.is_outdated_by(&identity("a", 10)));
}

fn spaces(used: &[u64]) -> Vec<Space> {
    let space =
        |(number, used): (u32, &u64)| Space { number, total_bytes: 1000, used_bytes: *used, ..Space::default() };
    (0..).zip(used).map(space).collect()
}

#[test]
fn new_replicas_are_spread_over_the_disks_with_space() {
    let mut disks = spaces(&[300, 220, 700, 250]);
    disks[1].replicas = 40;
    for _ in 0..9 {
        let chosen = place(&disks, 0, 100).expect("there is room");
        let disk = &mut disks[chosen as usize];
        disk.of_topic += 1;
        disk.replicas += 1;
    }
    assert_eq!(Vec::from_iter(disks.iter().map(|disk| disk.of_topic)), [3, 3, 0, 3]);
    disks[3].replicas = 2;
    assert_eq!(place(&disks, 0, 100), Some(3), "topics with one partition are spread, too");
}

#[test]
fn a_copy_needs_space_below_the_limit() {
    let disks = spaces(&[800, 700]);
    assert_eq!([150, 151].map(|bytes| place(&disks, bytes, 85)), [Some(1), None]);
    assert_eq!(place(&[Space::default()], u64::MAX, 85), Some(0), "a file system without a size");
}

/// Moves replicas until the balancer rests. Returns the used bytes of each disk.
fn balanced(mut replicas: Vec<(usize, u64)>, count: usize) -> Vec<u64> {
    for _ in 0..20 {
        let of_disk = |disk| replicas.iter().filter(|(on, _)| *on == disk).map(|(_, bytes)| bytes).sum();
        let used: Vec<u64> = (0..count).map(of_disk).collect();
        let disks = spaces(&used);
        let step = imbalances(&disks, &disks, 85).into_iter().find_map(|imbalance| {
            let on_source = (0..).zip(&replicas).filter(|(_, (on, _))| *on == imbalance.from as usize);
            let movable = on_source.map(|(partition, (_, bytes))| Movable {
                log: LogId { partition, ..LogId::default() },
                bytes: *bytes,
                spreads_topic: true,
            });
            Some((imbalance.to, imbalance.choose(movable.collect()))).filter(|(_, chosen)| !chosen.is_empty())
        });
        let Some((to, chosen)) = step else { return used };
        chosen.iter().for_each(|log| replicas[log.partition as usize].0 = to as usize);
    }
    panic!("the replicas move back and forth");
}

#[test]
fn balancing_evens_out_the_disks_and_ends() {
    assert_eq!(balanced(vec![(0, 50); 12], 2), [300, 300]);
    let three = balanced(vec![(0, 30); 30], 3);
    assert!(three.iter().all(|used| (240..=360).contains(used)), "{three:?}");
    assert_eq!(balanced(vec![(0, 600)], 2), [600, 0], "the move would only reverse the difference");
    assert_eq!(balanced(vec![(0, 30); 3], 2), [90, 0], "about equal");
    let nearly_full = [vec![(0, 20); 43], vec![(1, 780)]].concat();
    assert_eq!(balanced(nearly_full, 2), [820, 820]);
}
