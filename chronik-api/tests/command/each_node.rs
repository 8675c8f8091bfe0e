//! Each command that has a node as its subject works for each node, and with each node as its bootstrap.

use crate::executable::{Ran, Run, program};
use crate::isolation::nodes::Nodes;
use std::collections::BTreeSet;
use std::fs;

/// A command, whether it succeeds, and a part of its output. The rows run in this order.
///
/// `{node}` is the subject, `{disk}` its further disk, and `{number}` differs for each pair of nodes.
#[rustfmt::skip]
const ROWS: &[(&str, bool, &str)] = &[
    ("broker configure --node {node} leader.replication.throttled.rate={number} --dry-run", true, "of broker {node} is valid"),
    ("broker configure --node {node} leader.replication.throttled.rate={number}", true, "rate = {number}"),
    ("broker describe {node}", true, "{number}"),
    ("broker configure --node {node} cordoned.log.dirs={disk} --json", true, "{disk}"),
    ("disk list {node}", true, "cordoned"),
    ("broker configure --node {node} --reset cordoned.log.dirs", true, "broker {node}"),
    ("client list --node {node} --json", true, "chronik-cli"),
    ("disk drain {node} {disk} --rate {number}", true, "{disk} of node {node} is empty"),
    ("disk drain {node} {disk} --check", true, "may be removed"),
    ("disk drain {node} {disk} --cancel", true, "no longer drained"),
    ("disk forget {node} {disk}", true, "{disk} of node {node} is forgotten"),
    ("disk replace {node} {disk}", true, "{disk} of node {node} is replaced"),
    ("cluster health --can-stop {node} --wait 60s", true, "ode {node}"),
    ("broker configure default.replication.factor=2", true, "all brokers"),
    ("cluster drain {node} --dry-run", true, "Node {node} has"),
    ("cluster drain {node} --check", false, "node {node}"),
    ("cluster unregister {node}", false, "node {node} votes"),
    ("cluster remove-voter {node} --dry-run", true, "would take the vote of node {node} away"),
    ("cluster remove-voter {node}", true, "Voters: {others}\n"),
    ("cluster add-voter {node} --dry-run", true, "would give node {node} a vote"),
    ("cluster add-voter {node}", true, "Voters: 1, 2, 3\n"),
];

fn run(words: &str) -> Ran {
    program().args(words.split_whitespace()).run()
}

#[test]
fn each_command_works_for_each_subject_at_each_bootstrap() {
    let mut nodes = Nodes::new(3);
    nodes.configure("", None);
    let home = nodes.path(1, "..").canonicalize().expect("it exists");
    let disk = |node: usize| home.join(format!("{node}/disk"));
    for node in nodes.ids() {
        let file = nodes.path(node, "chronik.toml");
        let disks = [home.join(format!("{node}/data")), disk(node)];
        let before = fs::read_to_string(&file).expect("it was written");
        fs::write(file, format!("{before}storage.disks = {disks:?}\n")).expect("written");
    }
    nodes.start_all();
    nodes.wait("all disks are online", || nodes.run("disk list", "").matches(" online ").count() == 6);
    for (node, bootstrap) in nodes.ids().flat_map(|node| nodes.ids().map(move |bootstrap| (node, bootstrap))) {
        let others = Vec::from_iter(nodes.ids().filter(|it| *it != node).map(|it| it.to_string())).join(", ");
        let filled = |text: &str| {
            text.replace("{node}", &node.to_string())
                .replace("{disk}", &disk(node).display().to_string())
                .replace("{number}", &format!("90000{node}{bootstrap}"))
                .replace("{others}", &others)
        };
        for (words, succeeds, expected) in ROWS {
            let words = format!("{} --timeout 60 --bootstrap {}", filled(words), nodes.address(bootstrap, 0));
            let ran = run(&words);
            let (has_succeeded, said) = (ran.is_ok(), ran.all());
            assert!(has_succeeded == *succeeds && said.contains(&filled(expected)), "{words}\n{said}");
        }
    }

    nodes.stop(3);
    let said = nodes.run("broker configure --node 3 leader.replication.throttled.rate=77777", "");
    assert!(said.contains("changed leader.replication.throttled.rate of broker 3"), "{said}");
    nodes.start_without_bootstrap(3, &[]);
    nodes.wait("it applies", || nodes.try_run("broker describe 3", "").is_ok_and(|said| said.contains("77777")));
}

/// Adds the commands below this one that connect to a cluster, and take the id of a node.
fn find_commands(words: &str, found: &mut BTreeSet<String>) {
    let help = run(&format!("{words} -h")).all();
    let takes_node = ["<NODE>", "[NODE]", "--node <", "--can-stop <"].iter().any(|it| help.contains(it));
    if takes_node && help.contains("--bootstrap <") {
        found.insert(words.trim().to_owned());
    }
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let names = listed.filter(|line| !line.starts_with("   ")).filter_map(|line| line.split_whitespace().next());
    names.filter(|name| *name != "help").for_each(|name| find_commands(&format!("{words} {name}"), found));
}

#[test]
fn the_table_has_each_command_that_takes_a_node() {
    let mut found = BTreeSet::new();
    for group in ["broker", "client", "cluster", "disk", "log", "remote", "topic"] {
        find_commands(group, &mut found);
    }
    let command = |row: &(&str, bool, &str)| Vec::from_iter(row.0.split(' ').take(2)).join(" ");
    assert_eq!(found, BTreeSet::from_iter(ROWS.iter().map(command)));
}
