//! When changes become visible, and what the log holds.

use super::*;
use crate::coordinator::simulation::LogRecord;
use crate::coordinator::{NotARecord, StateMachine};
use bytes::Bytes;

#[test]
fn an_id_is_shown_only_when_it_is_committed() {
    let mut registry = Registry::new();
    let first = registry.begin(registry.registration("a", content("a", "x", &[])));
    let second = registry.begin(registry.registration("b", content("b", "x", &[])));
    assert_eq!((registry.reply(first), registry.reply(second), registry.text("", 1)), (None, None, None));
    registry.sim.fail_writes();
    assert_eq!(
        [first, second].map(|key| registry.reply(key)),
        [Some(Err(code::UNAVAILABLE)), Some(Err(code::UNAVAILABLE))]
    );
    assert_eq!(*registry.state(), State::default());

    let first = registry.begin(registry.registration("a", content("a", "y", &[])));
    let second = registry.begin(registry.registration("b", content("b", "y", &[])));
    registry.sim.commit_one();
    assert_eq!(
        (registry.reply(first).map(|it| it.map(id_and_version)), registry.reply(second)),
        (Some(Ok((1, 1))), None)
    );
    registry.sim.leave_writes_unconfirmed();
    assert_eq!(registry.reply(second), Some(Err(code::OUTCOME_UNKNOWN)));
}

#[test]
fn a_confirmation_waits_for_a_record_that_was_written_after_it_began() {
    let mut registry = Registry::new();
    let keys = [(); 3].map(|()| registry.begin_confirmation());
    registry.sim.commit_one();
    assert_eq!(keys.map(|key| registry.reply(key)), [Some(Ok(Done::Confirmed)), None, None]);
    let last = registry.begin_confirmation();
    registry.sim.commit_one();
    assert_eq!([keys[1], keys[2], last].map(|key| registry.reply(key).is_some()), [true, true, false]);
    registry.sim.fail_writes();
    assert_eq!(registry.reply(last), Some(Err(code::UNAVAILABLE)));
    assert!(registry.sim.log.records.iter().all(|it| matches!(it, LogRecord::Final((key, None)) if is_filler(key))));
    assert_eq!(registry.sim.log.records.len(), 2);
}

#[test]
fn waiting_commands_are_limited() {
    let mut registry = Registry::new();
    let keys: Vec<u32> =
        (0..300).map(|_| registry.begin(Command::ReserveIds { context: String::new(), upto: 1, skipped: 0 })).collect();
    assert_eq!(keys.iter().filter(|key| registry.reply(**key) == Some(Err(code::UNAVAILABLE))).count(), 300 - 257);
}

#[test]
fn the_records_keep_their_format() {
    let mut registry = Registry::new();
    let references = vec![Reference { name: "n".into(), subject: "s".into(), version: 3 }];
    let (digest, guid) = (Hash::of_bytes([1; 16]), Hash::of_bytes([2; 16]));
    let (format, text, metadata, rules) = ("JSON".into(), "{}".into(), "m".into(), "r".into());
    let content = Arc::new(Content { digest, guid, format, text, references, metadata, rules });
    registry.set_mode(":.c:", Mode::Import, false).expect("set");
    let import =
        Command::Import { subject: ":.c:a".into(), content, id: 9, version: Some(4), is_deleted: true, skipped: 5 };
    registry.run(import).expect("imported");
    let text = |text: &str| Some(text.to_owned());
    let config = Config {
        normalizes: Some(true),
        group: text("g"),
        default_metadata: text("1"),
        override_metadata: text("2"),
        default_rules: text("3"),
        override_rules: text("4"),
        ..level("FULL")
    };
    registry.configure("", Some(config)).expect("configured");
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    let written = registry.sim.log.records.iter().map(|record| match record {
        LogRecord::Final((key, Some(value))) => format!("{} {}", hex(key), hex(value)),
        other => panic!("{other:?}"),
    });
    let expected = [
        "080512043a2e633a 0a06494d504f5254",
        "08021201631809 0a12090101010101010101110101010101010101121209020202020202020211020202020202020\
         21a044a534f4e22027b7d2a080a016e120173180332016d3a0172",
        "0801120163 08091005",
        "080312053a2e633a611804 08091001",
        "0804 0a0446554c4c10011a01672201312a01323201333a0134",
    ];
    assert_eq!(Vec::from_iter(written), expected);
}

#[test]
fn records_of_later_releases_stop_the_loading() {
    let mut coordinator = Registry::new().sim.coordinator;
    let (kind, mode, level): (&[u8], &[u8], &[u8]) = (b"\x08\x07", b"\x08\x05", b"\x08\x04");
    for (key, value) in
        [(kind, None), (kind, Some(&b""[..])), (mode, Some(b"\x0a\x03NEW")), (level, Some(b"\x0a\x03NEW"))]
    {
        let replayed = coordinator.replay(Bytes::from_static(key), value.map(Bytes::from_static));
        assert_eq!(replayed, Err(NotARecord::Later));
    }
}
