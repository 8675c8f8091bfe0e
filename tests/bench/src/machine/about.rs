//! Describes the machine, for every report.

use super::{number_after, read};
use std::path::Path;

/// Names and values in the order of the output.
pub fn machine() -> Vec<(&'static str, String)> {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let info = read("/proc/cpuinfo");
    let field = |name: &str| {
        let line = info.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        line.trim_start_matches(|c: char| c == ':' || c.is_whitespace()).to_owned()
    };
    let mut model = field("model name");
    if model.is_empty() {
        model = format!("{} of unknown model", std::env::consts::ARCH);
    }
    let is_virtual = field("flags").split_whitespace().any(|flag| flag == "hypervisor");
    let memory = number_after(&read("/proc/meminfo"), "MemTotal:") / (1 << 20);
    let kernel = read("/proc/sys/kernel/osrelease").trim().to_owned();
    let load = read("/proc/loadavg").split_whitespace().take(3).collect::<Vec<_>>().join(" ");
    let clock = read("/sys/devices/system/clocksource/clocksource0/current_clocksource").trim().to_owned();
    vec![
        ("processors", format!("{cores}, {model}{}", if is_virtual { ", virtual" } else { "" })),
        ("memory", format!("{memory} GiB")),
        ("kernel", format!("{} {kernel}", std::env::consts::OS)),
        ("clock", clock),
        ("load before", load),
        ("chronik-bench", format!("{}{}{}", env!("CARGO_PKG_VERSION"), checksum(Path::new("/proc/self/exe")), build())),
        #[cfg(not(feature = "librdkafka"))]
        ("librdkafka", "not in this build".to_owned()),
        #[cfg(feature = "librdkafka")]
        ("librdkafka", rdkafka::util::get_rdkafka_version().1),
    ]
}

/// Identifies the build of a program: the beginning of what `sha256sum` prints, after a comma. Empty if it cannot be read.
pub fn checksum(program: &Path) -> String {
    let Ok(bytes) = std::fs::read(program) else { return String::new() };
    let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
    digest.as_ref().iter().take(6).fold(", SHA-256 ".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// A note if this is not a release build.
fn build() -> &'static str {
    if cfg!(debug_assertions) { ", unoptimised: its figures mean nothing" } else { "" }
}

/// The type of the directory's file system according to /proc/mounts.
pub fn filesystem(directory: &Path) -> String {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    let found = mounts.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let (_, mount_point, kind) = (words.next()?, words.next()?, words.next()?);
        directory.starts_with(mount_point).then(|| (mount_point.len(), kind.to_owned()))
    });
    found.max().map_or_else(|| "of unknown kind".to_owned(), |(_, kind)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_system_is_that_of_the_innermost_mount() {
        assert_eq!(filesystem(Path::new("/proc/self")), "proc");
        assert_ne!(filesystem(&std::env::temp_dir()), "of unknown kind");
    }
}
