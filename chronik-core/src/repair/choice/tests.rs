use super::Step::*;
use super::*;
use crate::repair::choice::Unrepaired::*;

const INTACT: NodeId = NodeId(2);
const AWAY: NodeId = NodeId(3);
const JOINING: NodeId = NodeId(4);

/// The steps of an attempt. Without words, a follower in the built-in engine is damaged, and no replica has a copy.
fn attempt(words: &[&str]) -> Vec<Step> {
    let mut facts = Facts { replaces_ranges: true, has_other_replicas: true, ..Facts::default() };
    let mut copied = Copied::NotAll;
    for word in words {
        match *word {
            "plug-in" => facts.replaces_ranges = false,
            "unrecovered" => facts.condition = Condition::Unrecovered,
            "stopped" => facts.condition = Condition::Stopped,
            "log-failed" => facts.condition = Condition::LogFailed,
            "unreadable" => facts.is_unreadable = true,
            "uploaded" => facts.is_uploaded = true,
            "indispensable" => facts.is_indispensable = true,
            "ordered" => facts.may_give_up = true,
            "leads" => facts.may_lead = true,
            "needed" => facts.is_needed_for_writes = true,
            "stops-follower" => facts.stops_follower = true,
            "alone" => facts.has_other_replicas = false,
            "away" => facts.away = Some(AWAY),
            "disk-offline" => facts.awaited_stale_copy = Some(DiskOffline(AWAY, "/b".into())),
            "uncommitted" => facts.cannot_commit = true,
            "joining" => facts.joining = Some(JOINING),
            "fallback" => facts.fallback = Some(JOINING),
            "had-intact" => facts.last_result = TooFewInSync(INTACT),
            "later" => facts.attempts = ATTEMPTS_TO_HAND_OVER,
            "had-read-errors" => facts.last_result = ReadErrors,
            "was-refilling" => facts.last_result = Refilling,
            "copied" => copied = Copied::All,
            "full" => copied = Copied::NoSpace("why".into()),
            "fails" => copied = Copied::Failed("why".into()),
            other => assert!(["intact", "upload-lost"].contains(&other), "{other}"),
        }
    }
    let mut tried = Tried::default();
    let mut steps = Vec::new();
    loop {
        let step = next_step(&facts, &tried);
        assert!(!steps.contains(&step), "{words:?} repeats {step:?}");
        steps.push(step.clone());
        match step {
            Copy | Rebuild => tried.copied = Some(copied.clone()),
            FindCopy => tried.has_copy = Some(words.contains(&"intact")),
            FindIntact => tried.intact = Some(words.contains(&"intact").then_some(INTACT)),
            Trim if words.contains(&"upload-lost") => tried.is_upload_lost = true,
            _ => return steps,
        }
    }
}

#[test]
fn each_case_takes_its_steps() {
    let failed = || Failed("why".into());
    let too_few = || TooFewInSync(INTACT);
    let cases: &[(&str, &[Step])] = &[
        ("uncommitted", &[Copy, FindIntact, Wait(NotCommitted)]),
        ("disk-offline", &[Copy, FindIntact, Wait(DiskOffline(AWAY, "/b".into()))]),
        ("disk-offline ordered", &[Copy, Wait(DiskOffline(AWAY, "/b".into()))]),
        ("", &[Copy, FindIntact, Wait(NoCopy)]),
        ("intact", &[Copy, FindIntact, Refill]),
        ("intact away", &[Copy, Wait(NodeAway(AWAY))]),
        ("intact away later", &[Copy, FindIntact, Refill]),
        ("intact fails", &[Copy, Wait(failed())]),
        ("intact fails later", &[Copy, FindIntact, Refill]),
        ("intact full later", &[Copy, Wait(failed())]),
        ("intact needed", &[Copy, FindIntact, Wait(too_few())]),
        ("leads intact", &[Copy, FindIntact, Refill]),
        ("leads intact needed away later", &[Copy, FindIntact, HandOver(INTACT, too_few())]),
        ("leads intact needed stops-follower", &[Copy, FindIntact, HandOver(INTACT, too_few())]),
        ("leads intact needed stops-follower later", &[Copy, FindIntact, Refill]),
        ("leads intact full", &[Copy, FindIntact, HandOver(INTACT, failed())]),
        ("leads full", &[Copy, FindIntact, Wait(failed())]),
        ("leads needed stops-follower later", &[Copy, FindIntact, Wait(NoCopy)]),
        ("uploaded", &[Copy, FindIntact, Trim]),
        ("uploaded upload-lost", &[Copy, FindIntact, Trim, Wait(NoCopy)]),
        ("unreadable copied intact", &[Copy, FindCopy, Wait(ReadErrors)]),
        ("unreadable had-read-errors later intact", &[FindCopy, Wait(ReadErrors)]),
        ("unreadable copied", &[Copy, FindCopy, FindIntact, Wait(Unreadable)]),
        ("unreadable copied alone ordered", &[Copy, Wait(Unreadable)]),
        ("ordered", &[Copy, GiveUp]),
        ("ordered intact", &[Copy, GiveUp]),
        ("ordered away", &[Copy, Wait(NodeAway(AWAY))]),
        ("ordered indispensable", &[Copy, Wait(Indispensable)]),
        ("ordered unrecovered", &[Copy, Wait(Offline)]),
        ("unrecovered intact", &[Copy, FindIntact, Refill]),
        ("unrecovered intact needed", &[Copy, FindIntact, Refill]),
        ("joining", &[Copy, FindIntact, Wait(NotInSyncYet(JOINING))]),
        ("joining unrecovered", &[Copy, FindIntact, Wait(NotInSyncYet(JOINING))]),
        ("joining indispensable", &[Copy, FindIntact, Wait(NotInSyncYet(JOINING))]),
        ("joining ordered", &[Copy, Wait(NotInSyncYet(JOINING))]),
        ("joining away", &[Copy, Wait(NodeAway(AWAY))]),
        ("joining intact", &[Copy, FindIntact, Refill]),
        ("joining leads stops-follower ordered", &[Copy, GiveUp]),
        ("fallback unrecovered indispensable", &[Copy, FindIntact, Wait(NeedsElection(JOINING))]),
        ("fallback unrecovered away", &[Copy, Wait(NodeAway(AWAY))]),
        ("fallback ordered", &[Copy, Wait(NotInSyncYet(JOINING))]),
        ("ordered had-intact", &[Copy, FindIntact, GiveUp]),
        ("ordered had-intact intact", &[Copy, FindIntact, Refill]),
        ("plug-in ordered had-intact intact needed", &[Rebuild, FindIntact, Wait(too_few())]),
        ("stopped", &[FindIntact, Wait(InProgress)]),
        ("stopped intact", &[FindIntact, Refill]),
        ("stopped was-refilling", &[Wait(Refilling)]),
        ("plug-in intact away", &[FindIntact, Refill]),
        ("plug-in leads intact needed", &[FindIntact, HandOver(INTACT, too_few())]),
        ("plug-in", &[FindIntact, Rebuild, Wait(NoCopy)]),
        ("plug-in fails", &[FindIntact, Rebuild, Wait(failed())]),
        ("plug-in ordered", &[Rebuild, GiveUp]),
        ("plug-in unrecovered", &[FindIntact, Wait(NoIntactLog)]),
        ("plug-in log-failed", &[FindIntact, Wait(NoIntactLog)]),
        ("plug-in log-failed away", &[FindIntact, Wait(NodeAway(AWAY))]),
        ("plug-in log-failed intact", &[FindIntact, Refill]),
    ];
    for (words, steps) in cases {
        assert_eq!(attempt(&Vec::from_iter(words.split_whitespace())), *steps, "{words}");
    }
}

#[test]
fn no_step_and_no_advice_discards_what_may_be_the_only_copy() {
    let all = "plug-in unrecovered stopped log-failed unreadable uploaded indispensable ordered leads needed stops-follower away \
               later full fails intact";
    let all = Vec::from_iter(all.split(' '));
    for chosen in 0..1_u32 << all.len() {
        let words = Vec::from_iter((0..all.len()).filter(|bit| chosen >> bit & 1 == 1).map(|bit| all[bit]));
        let steps = attempt(&words);
        let has_doubt =
            ["away", "unreadable", "uploaded", "indispensable", "full", "fails"].iter().any(|it| words.contains(it));
        let has_no_copy = !has_doubt && (steps.contains(&Copy) || steps.contains(&Rebuild));
        let is_safe = match steps.last() {
            Some(Refill | HandOver(..)) => words.contains(&"intact"),
            Some(GiveUp) => has_no_copy && words.contains(&"ordered"),
            Some(Wait(NoCopy | Offline)) => has_no_copy,
            _ => true,
        };
        assert!(is_safe, "{words:?}: {steps:?}");
    }
}
