//! Subvolumes of Btrfs have device numbers of their own, but fill and fail together.

use super::volume::{FileSystem, Volume};
use crate::executable::{PROGRAM, Run};

#[test]
#[ignore = "needs root, and tools for the file systems"]
fn subvolumes_are_one_file_system() {
    let volume = Volume::new(FileSystem::Btrfs);
    let [first, second] = ["a", "b"].map(|name| volume.root().join(name).display().to_string());
    for path in [&first, &second] {
        assert!(volume.command("btrfs").args(["subvolume", "create", path]).status().expect("it runs").success());
    }
    let mut check = volume.command(PROGRAM);
    check.args(["config", "check", "--json", &format!("--set=node.data_dir={first}")]);
    let said = check.arg(format!("--set=storage.disks={first},{second}")).run().out;
    assert!(said.contains(&format!("has {second}, which is on the same file system as {first}")), "{said}");
}
