//! Subvolumes of Btrfs have device numbers of their own, but fill and fail together.

use super::volume::{FileSystem, Volume};

#[test]
#[ignore = "needs root, and tools for the file systems"]
fn subvolumes_are_one_file_system() {
    let volume = Volume::new(FileSystem::Btrfs);
    let [first, second] = ["a", "b"].map(|name| volume.root().join(name).display().to_string());
    for path in [&first, &second] {
        assert!(volume.command("btrfs").args(["subvolume", "create", path]).status().expect("it runs").success());
    }
    let mut check = volume.command(env!("CARGO_BIN_EXE_chronik"));
    check.args(["config", "check", "--json", &format!("--set=node.data_dir={first}")]);
    let output = check.arg(format!("--set=storage.disks={first},{second}")).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains(&format!("has {second}, which is on the same file system as {first}")), "{said}");
}
