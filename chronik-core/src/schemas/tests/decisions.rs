//! What commands change, and what they refuse.

use super::*;

#[test]
fn a_schema_has_one_id_in_a_context_and_each_context_counts_its_own() {
    let mut registry = Registry::new();
    let registered = [("a", "x"), ("a", "y"), ("b", "y"), (":.c:a", "y"), (":.c:a", "z"), ("b", "z")];
    let results = registered.map(|(subject, text)| registry.register(subject, text).expect("registered"));
    assert_eq!(results, [(1, 1), (2, 2), (2, 1), (1, 1), (2, 2), (3, 2)]);
    assert_eq!((registry.text("", 1), registry.text("c", 1), registry.text("d", 1)), (Some("x"), Some("y"), None));
    assert_eq!(Vec::from_iter(registry.state().uses("", 2)), [("a", 2, false), ("b", 1, false)]);
    let with_guid = registry.state().with_guid(content("", "y", &[]).guid).map(|(context, id, _)| (context, id));
    assert_eq!(Vec::from_iter(with_guid), [("", 2), ("c", 1)]);
    let listed =
        |prefix| Vec::from_iter(registry.state().subjects(prefix).into_iter().map(|it| it.0.to_string())).join(" ");
    assert_eq!(["", "b", ":.c:", ":*:", ":*:a", ":"].map(listed), ["a b", "b", ":.c:a", ":.c:a a b", ":.c:a a", ""]);
}

#[test]
fn versions_are_deleted_softly_first_and_stay_readable_by_id() {
    let mut registry = Registry::new();
    for text in ["x", "y", "z"] {
        registry.register("a", text).expect("registered");
    }
    assert_eq!(registry.delete("b", None, false), Err(code::SUBJECT_NOT_FOUND));
    assert_eq!(registry.delete("a", Some(4), false), Err(code::VERSION_NOT_FOUND));
    assert_eq!(registry.delete("a", Some(0), false), Err(code::INVALID_VERSION));
    assert_eq!(registry.delete("a", Some(3), true), Err(code::VERSION_NOT_SOFT_DELETED));
    assert_eq!(registry.delete("a", Some(LATEST), false), Ok(vec![3]));
    assert_eq!(registry.delete("a", Some(3), false), Err(code::VERSION_SOFT_DELETED));
    let version = |number, with_deleted| {
        registry.state().version("a", number, with_deleted).map(|it| it.version).map_err(|why| why.code)
    };
    assert_eq!(
        [version(LATEST, false), version(LATEST, true), version(3, false)],
        [Ok(2), Ok(3), Err(code::VERSION_NOT_FOUND)]
    );
    assert_eq!(registry.text("", 3), Some("z"));
    assert_eq!(registry.register("a", "z"), Ok((3, 4)), "the old id, and a new version");
    assert_eq!(registry.delete("a", Some(3), true), Ok(vec![3]));
    assert_eq!(registry.text("", 3), Some("z"), "version 4 has it");

    assert_eq!(registry.delete("a", None, true), Err(code::SUBJECT_NOT_SOFT_DELETED));
    assert_eq!(registry.delete("a", None, false), Ok(vec![1, 2, 4]));
    assert_eq!(registry.delete("a", None, false), Err(code::SUBJECT_SOFT_DELETED));
    assert_eq!(registry.state().version("a", 1, false).map_err(|why| why.code), Err(code::SUBJECT_NOT_FOUND));
    registry.configure("a", Some(level("NONE"))).expect("configured");
    assert_eq!(registry.delete("a", None, true), Ok(vec![1, 2, 4]));
    assert_eq!((registry.text("", 3), registry.state().size().versions), (None, 0));
    assert!(registry.state().with_settings().is_empty());
    assert_eq!(registry.register("a", "z"), Ok((4, 1)), "no id is given out again");
}

#[test]
fn a_version_stays_while_another_one_refers_to_it() {
    let mut registry = Registry::new();
    registry.register("base", "x").expect("registered");
    assert_eq!(registry.register_with(":.c:top", "y", &[("base", 1)]), Err(code::INVALID_SCHEMA), "another context");
    assert_eq!(registry.register_with(":.c:top", "y", &[(":.:base", 1)]), Ok((1, 1)));
    assert_eq!(Vec::from_iter(registry.state().referrers("base", 1)), [("c", 1)]);
    assert_eq!(registry.delete("base", Some(1), false), Err(code::STILL_REFERENCED));
    assert_eq!(registry.delete("base", None, false), Err(code::STILL_REFERENCED));
    registry.delete(":.c:top", None, false).expect("deleted");
    assert_eq!(registry.delete("base", None, false), Ok(vec![1]));
    assert_eq!(registry.register_with("other", "z", &[("base", 1)]), Err(code::INVALID_SCHEMA), "it is soft-deleted");
    assert_eq!(registry.delete("base", None, true), Err(code::STILL_REFERENCED), "records of `top` can still be read");
    registry.delete(":.c:top", None, true).expect("deleted");
    assert_eq!(registry.delete("base", None, true), Ok(vec![1]));

    registry.register("own", "x").expect("registered");
    registry.register_with("own", "y", &[("own", 1)]).expect("registered");
    assert_eq!(registry.delete("own", Some(1), false), Err(code::STILL_REFERENCED));
    registry.erase("own");
}

#[test]
fn references_come_before_those_that_need_them_and_cycles_end() {
    let mut registry = Registry::new();
    registry.register("a", "a").expect("registered");
    registry.register_with("b", "b", &[("a", 1)]).expect("registered");
    registry.register_with("c", "c", &[("a", 1)]).expect("registered");
    registry.set_mode("", Mode::Import, true).expect("set");
    for (id, subject, other) in [(10, "p", "q"), (11, "q", "p")] {
        let (subject, content) = (subject.to_owned(), content(subject, subject, &[(other, 1)]));
        registry
            .run(Command::Import { subject, content, id, version: None, is_deleted: false, skipped: 0 })
            .expect("imported");
    }
    let sources = |references: &[(&str, i32)]| {
        let sources = registry.state().sources("", &content("", "", references).references).map_err(|why| why.code);
        sources.map(|sources| String::from_iter(sources.iter().map(|(_, content)| content.text.as_str())))
    };
    assert_eq!(sources(&[("c", 1), ("b", 1)]).as_deref(), Ok("acb"));
    assert_eq!(sources(&[("p", 1)]).as_deref(), Ok("qp"));
    assert_eq!(sources(&[("b", 2)]), Err(code::INVALID_SCHEMA));
}

#[test]
fn a_chain_of_references_has_a_limit() {
    let mut registry = Registry::new();
    registry.register("0", "x").expect("registered");
    for number in 1..=REFERENCES_MAX {
        registry.register_with(&number.to_string(), "x", &[(&(number - 1).to_string(), 1)]).expect("registered");
    }
    let length = |last: usize| {
        registry.state().sources("", &content("", "", &[(&last.to_string(), 1)]).references).map(|it| it.len())
    };
    assert_eq!(length(REFERENCES_MAX - 1), Ok(REFERENCES_MAX));
    assert_eq!(length(REFERENCES_MAX).map_err(|why| why.code), Err(code::TOO_LARGE));
}

#[test]
fn a_registration_is_repeated_if_what_it_has_checked_has_changed() {
    type Meanwhile = fn(&mut Registry);
    let changes: [Meanwhile; 4] = [
        |registry| assert!(registry.register("a", "other").is_ok()),
        |registry| assert!(registry.configure("", Some(level("FULL"))).is_ok()),
        |registry| assert!(registry.set_mode("", Mode::ReadOnly, false).is_ok()),
        |registry| assert!(registry.delete("base", None, false).is_ok()),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut registry = Registry::new();
        registry.register("base", "x").expect("registered");
        let checked = registry.registration("a", content("a", "y", &[("base", 1)]));
        change(&mut registry);
        assert_eq!(registry.run(checked), Ok(Done::Outdated), "change {number}");
    }
    let mut registry = Registry::new();
    let checked = registry.registration("a", content("a", "y", &[]));
    registry.register("unrelated", "x").expect("registered");
    assert_eq!(registry.run(checked).map(id_and_version), Ok((2, 1)));
}

#[test]
fn each_setting_comes_from_the_subject_its_context_or_the_global_ones() {
    let mut registry = Registry::new();
    assert_eq!(registry.state().config(":.c:a").level().name, "BACKWARD");
    registry.configure("", Some(Config { group: Some("major".into()), ..level("FULL") })).expect("configured");
    registry.configure(":.c:", Some(level("NONE"))).expect("configured");
    registry.configure(":.c:a", Some(Config { normalizes: Some(true), ..Config::default() })).expect("configured");
    let applied = Config { normalizes: Some(true), group: Some("major".into()), ..level("NONE") };
    assert_eq!(registry.state().config(":.c:a"), applied);
    assert_eq!(registry.state().config("a").level().name, "FULL");
    assert_eq!(registry.state().own_config("a").map_err(|why| why.code), Err(code::NO_OWN_CONFIG));
    registry.configure(":.c:a", Some(level("FORWARD"))).expect("configured");
    let own = Config { normalizes: Some(true), ..level("FORWARD") };
    assert_eq!(registry.configure(":.c:a", None), Ok(Done::Configured(own)), "the second change has kept the first");
    assert_eq!(registry.configure(":.c:a", None), Err(code::SUBJECT_NOT_FOUND));

    registry.set_mode(":.c:", Mode::ReadOnly, false).expect("set");
    registry.set_mode(":.c:b", Mode::ReadWrite, false).expect("set");
    assert_eq!(
        ["a", ":.c:a", ":.c:b"].map(|it| registry.state().mode(it)),
        [Mode::ReadWrite, Mode::ReadOnly, Mode::ReadWrite]
    );
    assert_eq!(registry.state().own_mode(":.c:a").map_err(|why| why.code), Err(code::NO_OWN_MODE));
}

#[test]
fn the_mode_readonly_refuses_all_changes_but_that_of_the_mode() {
    let mut registry = Registry::new();
    registry.register("a", "x").expect("registered");
    registry.set_mode("", Mode::ReadOnly, false).expect("set");
    assert_eq!(registry.register("a", "y"), Err(code::NOT_PERMITTED));
    assert_eq!(registry.delete("a", None, false), Err(code::NOT_PERMITTED));
    assert_eq!(registry.configure("a", Some(level("NONE"))), Err(code::NOT_PERMITTED));
    assert_eq!(registry.import("a", "y", 7, None), Err(code::NOT_PERMITTED));
    let reset = registry.run(Command::SetMode { subject: String::new(), mode: None, is_forced: false });
    assert_eq!((reset, registry.register("a", "y")), (Ok(Done::ModeSet(Mode::ReadOnly)), Ok((2, 2))));
}

#[test]
fn the_mode_import_needs_an_empty_scope_or_force() {
    let mut registry = Registry::new();
    registry.register(":.c:ab", "x").expect("registered");
    let results = ["", ":.c:", ":.c:ab", ":.c:a", ":.cd:", "ab"]
        .map(|scope| registry.set_mode(scope, Mode::Import, false).is_ok());
    assert_eq!(results, [false, false, false, true, true, true]);
    assert_eq!(registry.set_mode("", Mode::Import, true), Ok(()));
    assert_eq!(registry.register("b", "x"), Err(code::NOT_PERMITTED), "it has no id");
}

#[test]
fn an_import_keeps_ids_and_versions_and_never_changes_what_an_id_means() {
    let mut registry = Registry::new();
    registry.set_mode("", Mode::Import, false).expect("set");
    assert_eq!(registry.import("a", "y", 70, Some(5)), Ok((70, 5)));
    assert_eq!(registry.import("a", "x", 7, Some(2)), Ok((7, 2)));
    assert_eq!(registry.import("b", "x", 8, None), Ok((8, 1)), "one schema with two ids");
    let records = registry.sim.log.records.len();
    assert_eq!((registry.import("a", "y", 70, Some(5)), registry.import("b", "x", 8, None)), (Ok((70, 5)), Ok((8, 1))));
    assert_eq!(registry.sim.log.records.len(), records, "a repetition writes nothing");
    assert_eq!(registry.import("c", "z", 7, None), Err(code::NOT_PERMITTED));
    assert_eq!(registry.import("a", "z", 9, Some(5)), Err(code::NOT_PERMITTED));
    registry.erase("a");
    assert_eq!(registry.import("c", "z", 70, None), Err(code::NOT_PERMITTED), "also after its deletion");
    assert_eq!(registry.import("c", "x", 7, None), Ok((7, 1)));

    registry.set_mode("", Mode::ReadWrite, false).expect("set");
    registry.delete("b", None, false).expect("deleted");
    assert_eq!((registry.register("b", "x"), registry.register("b", "new")), (Ok((8, 2)), Ok((71, 3))));
}

#[test]
fn two_schemas_cannot_have_one_guid() {
    let mut registry = Registry::new();
    registry.register("a", "x").expect("registered");
    let colliding = Content { guid: content("a", "x", &[]).guid, ..Content::clone(&content(":.c:a", "y", &[])) };
    assert_eq!(registry.run(registry.registration(":.c:a", Arc::new(colliding))), Err(code::INVALID_SCHEMA));
}

#[test]
fn skipped_and_reserved_ids_are_not_given_out() {
    let mut registry = Registry::new();
    registry.register("a", "x").expect("registered");
    registry.skipped = 1_000;
    let ids = [("a", "y"), ("a", "z"), (":.new:a", "x")]
        .map(|(subject, text)| registry.register(subject, text).map(|it| it.0));
    assert_eq!(ids, [Ok(1_002), Ok(1_003), Ok(1_001)]);
    let reserve = |upto| Command::ReserveIds { context: String::new(), upto, skipped: 1_000 };
    assert_eq!(registry.run(reserve(5)), Ok(Done::HighestId(1_003)));
    assert_eq!(registry.run(reserve(i32::MAX - 1)), Ok(Done::HighestId(i32::MAX - 1)));
    assert_eq!((registry.register("b", "v"), registry.register("b", "w")), (Ok((i32::MAX, 1)), Err(code::TOO_LARGE)));
}

#[test]
fn a_full_subject_or_registry_takes_more_after_deletions() {
    let mut registry = Registry::with(snapshot::Settings::default(), Limits { versions_max: 2, bytes_max: 5_000 });
    assert_eq!(["x", "y", "z"].map(|text| registry.register("a", text).err()), [None, None, Some(code::TOO_LARGE)]);
    registry.delete("a", Some(1), false).expect("deleted");
    assert_eq!(registry.register("a", "z"), Err(code::TOO_LARGE));
    registry.delete("a", Some(1), true).expect("deleted");
    assert_eq!(registry.register("a", "z"), Ok((3, 3)));

    assert!(registry.register("b", &"b".repeat(3_000)).is_ok());
    assert_eq!(registry.register("c", &"c".repeat(3_000)), Err(code::TOO_LARGE));
    let large = Config { default_metadata: Some("m".repeat(3_000)), ..Config::default() };
    assert_eq!(registry.configure("c", Some(large)), Err(code::TOO_LARGE));
    registry.erase("b");
    assert_eq!(registry.register("c", &"c".repeat(3_000)), Ok((5, 1)));
}
