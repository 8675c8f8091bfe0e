//! All rules in the order of the report.

use crate::{borders, damage, interrupted, judge, killed, lifetimes, process, ranges, slow_disk, unfinished};
use chronik_conformance::wal;

/// The capability that an engine or the test environment needs for a rule to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    /// Written data survives the process.
    Process,
    /// The capability `CK_CAP_SEGMENTS`.
    Segments,
    /// The capability `CK_CAP_REPLACE`.
    Replace,
    /// The capability `CK_CAP_SET_ASIDE`.
    SetAside,
    /// `CK_CAP_SET_ASIDE`, and written data survives the process.
    SetAsideProcess,
    /// Written data survives the process, and this process may mount a device.
    Device,
    /// Synced data survives a power failure, and this process may mount a disk on which one can be simulated.
    PowerCut,
    /// Synced data survives a power failure, and a C compiler builds the library that makes syncs slow or fail.
    SlowDisk,
    /// Synced data survives a power failure.
    PowerLoss,
    /// `CK_CAP_REPLACE`, and written data survives the process.
    ReplaceProcess,
}

/// One requirement of the contract.
#[derive(Clone, Copy)]
pub struct Rule {
    /// A letter and a number, followed by words.
    pub name: &'static str,
    pub says: &'static str,
    pub needs: Needs,
    pub(crate) check: Check,
}

/// How to check the rule. A panic means that the rule is broken.
#[derive(Clone, Copy)]
pub(crate) enum Check {
    /// The rule of the same name in the conformance suite.
    Suite,
    Own(fn(&judge::Judge)),
}

impl Rule {
    /// The letter and the number, such as `k01`.
    pub fn number(&self) -> &'static str {
        self.name.split('_').next().unwrap_or(self.name)
    }
}

/// Defines this crate's rules: name, required capability, sentence and function.
macro_rules! own_rules {
    ($($name:ident, $needs:ident: $says:literal, $check:path;)*) => {
        &[$(Rule { name: stringify!($name), says: $says, needs: Needs::$needs, check: Check::Own($check) }),*]
    };
}

const OWN: &[Rule] = own_rules! {
    p01_loads, Nothing: "the file loads, its table can be used, and an engine starts and closes", process::loads;
    p02_newer_host, Nothing: "a host of a later minor version, whose structs are larger, can use the plug-in and finds \
        the data that others have stored", process::newer_host;
    p03_buffers_stay, Nothing: "buffers returned by a read do not change until they are released, even after log and engine are \
        closed", process::buffers_stay;
    p04_signals, Nothing: "threads of the plug-in block all signals, except those that the runtime of a language may use", process::signals;
    p05_process, Nothing: "working directory, umask, locale and signal handlers of the process are not changed, except for the \
        handlers that the runtime of a language installs at loading, and no process is forked",
        process::process_is_unchanged;
    p06_leaks, Nothing: "a log that is closed and released keeps no file open, no thread and no buffer, and a closed \
        engine keeps no bytes of appends",
        process::leaks;
    p07_engines_apart, Nothing: "engines over different directories do not affect each other", process::engines_apart;
    p08_cancelled, Nothing: "calls whose callers stopped waiting still complete, before their log is closed",
        process::cancelled;
    p09_returns_soon, Nothing: "calls on a log return quickly, including those that need the disk: blocking work is done on threads of \
        the plug-in", process::returns_soon;
    p10_older_host, Nothing: "a host of an earlier minor version, which knows fewer functions, can use the plug-in and finds the \
        data that others have stored", process::older_host;
    n01_large_numbers, Nothing: "offsets, epochs and timestamps may use the whole range of their types, also after a restart",
        ranges::numbers;
    n02_similar_ids, Nothing: "logs whose ids differ in any byte are separate, and there may be many of them", ranges::names;
    n03_sizes, Nothing: "runs, keys and values may be large or many, and have any bytes", ranges::sizes;
    n04_every_offset, Nothing: "a truncation at any offset, at or beside the border of a run, a gap or a segment, leaves the \
        right runs, epoch and timestamp", ranges::borders;
    b01_lent_memory, Nothing: "the memory of a call is not used after its completion, and each change concerns only its log",
        lifetimes::lent_memory;
    b02_pending_calls, Nothing: "arguments are not used after their call has returned, and later calls do not change earlier \
        results", lifetimes::pending_calls;
    b03_removed_while_read, Nothing: "a read of a run that is being removed returns it whole, or does not return it",
        lifetimes::removed_while_read;
    k01_killed_appending, Process: "completed appends survive SIGKILL, and pending ones survive up to \
        the end of some run", killed::appending;
    k02_killed_changing, Process: "a truncation or reset that SIGKILL interrupts has taken effect completely or not at all",
        killed::changing;
    k03_killed_values, Process: "a change of small values that SIGKILL interrupts is atomic", killed::values;
    k04_killed_creating, Process: "a log that is created or deleted when the call returns stays so after SIGKILL",
        killed::creating;
    k05_killed_setting_aside, SetAsideProcess: "a log that SIGKILL interrupts while it is set aside either is unchanged or no longer \
        exists; once the call has returned it stays set aside", killed::setting_aside;
    k06_power_cut, PowerCut: "on a real file system, completed syncs, truncations, resets, changes of small values, \
        replacements, creations and deletions survive a power failure, and data that was not synced survives up to the end of \
        some run", killed::power;
    k07_killed_replacing, ReplaceProcess: "a replacement that SIGKILL interrupts has taken effect completely or not at all",
        killed::replacing;
    k08_killed_in_each_call, Process: "every call that changes a log takes effect completely or not at all, at whichever of its \
        system calls the process is killed", interrupted::killed;
    k09_power_cut_in_each_call, PowerLoss: "every call that changes a log is atomic and durable, at whichever of its syncs the \
        power fails, and whatever is left of unsynced data", interrupted::power;
    k10_unfinished_replacement, ReplaceProcess: "what a kill leaves of an unfinished replacement does not affect later \
        appends and replacements", unfinished::replacement;
    d01_cut_files, Process: "truncated files yield a prefix of the log or an error, never wrong data", damage::cut;
    d02_flipped_bytes, Process: "a changed byte in a file is detected: reads never return wrong data",
        damage::flipped;
    d03_failed_writes, Process: "a failed write is reported, and data that was acknowledged before survives a reopen",
        damage::failed_writes;
    d04_damaged_set_aside, SetAsideProcess: "a log that cannot be opened because its files are damaged can be set aside: \
        its data is kept, and a new log can be created", damage::set_aside;
    d05_full_device, Device: "a full device is reported, acknowledged data survives a reopen, and the log accepts appends once there \
        is space again", damage::full_device;
    d06_damage_before_synced, Process: "damage before synced data is reported, and is not taken for the end of the log",
        damage::before_synced;
    d07_says_full, Device: "calls that need space on a full device return CK_FULL, and leave the log intact", damage::says_full;
    d08_failed_sync, SlowDisk: "after a failed sync the log has failed until it is opened again: another sync may succeed \
        although the data is lost", slow_disk::failed_sync;
    d09_slow_disk, SlowDisk: "calls on a log return quickly on a slow disk, too, and an append completes without a sync",
        slow_disk::returns_soon;
    d10_file_borders, Process: "runs stay whole where one file of the engine ends and the next one begins", borders::whole;
    d11_failed_system_calls, Process: "a change in which a system call fails reports that, or is complete; the log can be opened \
        again", interrupted::faults::in_changes;
    d12_flipped_fields, Process: "a changed bit in a stored value, offset, epoch or timestamp is detected",
        damage::fields::flipped;
    d13_failed_opening, Process: "a system call that fails while a log is opened, such as a read, costs it no data and is not \
        reported as damage",
        interrupted::faults::in_opening;
};

/// Returns all rules: those of the conformance suite and those of this crate.
pub fn rules() -> Vec<Rule> {
    let needs = |name: &str| match name {
        "s03_reopen_engine" | "s04_killed" => Needs::Process,
        "c12_segments" | "c13_retention" => Needs::Segments,
        "e12_set_aside" => Needs::SetAside,
        _ if name.starts_with('g') => Needs::Replace,
        _ => Needs::Nothing,
    };
    let (first, rest) = OWN.split_at(OWN.partition_point(|rule| rule.name.starts_with('p')));
    // The suite's rule needs a simulated disk that cuts the power at a chosen write. Rule k06 replaces it here.
    let suite = wal::rules().filter(|rule| rule.name != "s05_power_cut").map(|rule| Rule {
        name: rule.name,
        says: rule.says,
        needs: needs(rule.name),
        check: Check::Suite,
    });
    first.iter().copied().chain(suite).chain(rest.iter().copied()).collect()
}
