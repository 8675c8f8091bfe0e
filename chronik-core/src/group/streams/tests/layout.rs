//! The numbers of tasks and partitions, and topologies that are refused.

use super::*;
use crate::group::streams::records::Copartitioned;
use crate::group::streams::topology::Layout;

fn layout(subtopologies: &[Subtopology], topics: &[(&str, i32)]) -> Layout {
    let topology = Topology { epoch: 0, subtopologies: subtopologies.to_vec() };
    assert_eq!(topology.check(), Ok(()));
    topology.layout(&image_with(0, topics))
}

fn missing(layout: &Layout) -> Vec<(&str, i32)> {
    layout.missing.iter().map(|topic| (topic.name.as_str(), topic.partitions)).collect()
}

#[track_caller]
fn assert_problem(layout: &Layout, code: StatusCode, text: &str) {
    let problem = layout.problem.as_ref().expect("a problem");
    assert!(problem.code == code && problem.detail.contains(text), "{problem:?}");
    assert!(layout.tasks.is_empty());
}

fn joining(mut subtopology: Subtopology, sources: &[i16], repartition_sources: &[i16]) -> Subtopology {
    let (sources, repartition_sources) = (sources.to_vec(), repartition_sources.to_vec());
    subtopology.copartitioned.push(Copartitioned { sources, repartition_sources, source_regexes: Vec::new() });
    subtopology
}

#[test]
fn internal_topics_follow_the_largest_input() {
    // The first subtopology depends on the last.
    let mut all =
        [subtopology("0", &["r2"], &["c"]), subtopology("1", &["r1"], &["r2"]), subtopology("2", &["a", "b"], &["r1"])];
    let found = layout(&all, &[("a", 2), ("b", 5)]);
    assert_eq!(missing(&found), [("c", 5), ("r1", 5), ("r2", 5)]);
    assert_problem(&found, StatusCode::MissingInternalTopics, "c, r1, r2");
    all[1].repartition_sources[0].partitions = 3;
    assert_eq!(missing(&layout(&all, &[("a", 2), ("b", 5)])), [("c", 3), ("r1", 3), ("r2", 3)]);
}

#[test]
fn there_are_tasks_when_all_topics_exist() {
    let mut all = word_count().subtopologies;
    all[1].repartition_sources[0].partitions = 2;
    assert_eq!(missing(&layout(&all, &[("in", 4), ("re", 2)])), [("ch", 2)]);
    let found = layout(&all, &[("in", 4), ("re", 2), ("ch", 2)]);
    assert_eq!((found.problem, found.tasks), (None, [("0".into(), 4), ("1".into(), 2)].into()));
}

#[test]
fn a_source_topic_that_is_a_changelog_keeps_its_partitions() {
    let table = Subtopology { changelogs: vec![internal("a", 0)], ..subtopology("0", &["a", "b"], &[]) };
    let found = layout(&[table], &[("a", 2), ("b", 5)]);
    assert_eq!((found.problem, found.tasks["0"]), (None, 5));
}

#[test]
fn joined_topics_have_the_same_number_of_partitions() {
    let topics = [("a", 2), ("b", 5)];
    let writers = [subtopology("0", &["a"], &["ra"]), subtopology("1", &["b"], &["rb"])];
    let with = |last: Subtopology| layout(&[&writers[..], &[last]].concat(), &topics);
    let both = joining(subtopology("2", &["ra", "rb"], &[]), &[], &[0, 1]);
    assert_eq!(missing(&with(both.clone())), [("ra", 5), ("rb", 5)], "the largest number");
    let with_source = joining(subtopology("2", &["a", "rb"], &["c"]), &[0], &[0]);
    assert_eq!(missing(&with(with_source)), [("c", 2), ("rb", 2)], "that of the source topic");
    let mut fixed = both;
    fixed.repartition_sources[0].partitions = 3;
    assert_eq!(missing(&with(fixed.clone())), [("ra", 3), ("rb", 3)], "that of the application");
    fixed.repartition_sources[1].partitions = 4;
    assert_problem(&with(fixed), StatusCode::IncorrectlyPartitionedTopics, "ra=3, rb=4");
    let sources = joining(subtopology("2", &["a", "b"], &[]), &[0, 1], &[]);
    assert_problem(&with(sources), StatusCode::IncorrectlyPartitionedTopics, "a=2, b=5");
}

#[test]
fn nothing_is_created_while_topics_are_missing_or_unsuitable() {
    let many = layout(&[subtopology("0", &["a", "b", "d", "e", "f", "g"], &["c"])], &[("b", 1)]);
    assert_problem(&many, StatusCode::MissingSourceTopics, "a, d, e and 2 additional topics");
    let grown = layout(&word_count().subtopologies, &[("in", 4), ("re", 3)]);
    assert_problem(&grown, StatusCode::IncorrectlyPartitionedTopics, "re has 3 partitions, but needs 4");
    assert_eq!((missing(&many), missing(&grown)), (vec![], vec![]));
}

#[test]
fn topologies_that_cannot_work_are_refused() {
    let plain = || subtopology("0", &["a"], &[]);
    let cases = [
        (vec![subtopology("0", &["__consumer_offsets"], &[])], "prohibited"),
        (vec![subtopology("0", &["a"], &["c d"])], "not a valid topic name"),
        (vec![plain(), plain()], "named twice"),
        (vec![subtopology("0", &[], &["c"])], "No source topics"),
        (vec![Subtopology { changelogs: vec![internal("c", 2)], ..plain() }], "must have no number"),
        (vec![joining(plain(), &[1], &[])], "copartition group"),
        (vec![joining(plain(), &[0], &[-1])], "copartition group"),
        (vec![plain(), subtopology("1", &["r"], &[])], "No records can reach"),
        (vec![subtopology("0", &["r1"], &["r2"]), subtopology("1", &["r2"], &["r1"])], "No records can reach"),
    ];
    for (subtopologies, wanted) in cases {
        let error = Topology { epoch: 0, subtopologies }.check().expect_err(wanted);
        assert!(error.contains(wanted), "{error}");
    }
}
