//! A node without a controller may have outdated metadata, so commands conclude nothing from its answers.

use crate::executable::{Ran, Run, program};
use crate::isolation::nodes::Nodes;
use rustix::process::Signal;
use serde_json::Value;

#[test]
fn commands_do_not_take_a_node_without_a_controller_for_the_controller() {
    let mut nodes = Nodes::new(3);
    nodes.configure("", None);
    nodes.start_all();
    nodes.run("topic create t --config cleanup.policy=compact", "");
    nodes.run("topic create own --partitions 3 --replicas 1", "");
    let described: Value = serde_json::from_str(&nodes.run("topic describe own --json", "")).expect("JSON");
    let mut partitions = described["partitions"].as_array().into_iter().flatten();
    let own = &partitions.find(|it| it["leader"] == 1).expect("each node leads one")["partition"];
    nodes.run(&format!("produce own -p {own}"), "kept\n");
    assert!(nodes.run("topic move-storage t", "").contains("is not being moved"));
    // Node 1 turns clients away only after its session, which has 30 s.
    for node in [2, 3] {
        nodes.process(node).signal(Signal::KILL);
    }
    let run = |words: &str| {
        let options = ["--timeout", "1", "--bootstrap", &nodes.address(1, 0).to_string()];
        program().args(words.split(' ')).args(options).run().text()
    };
    let refusal = |words: &str| {
        let Ran { code, err: errors, .. } = run(words);
        code == Some(1) && errors.contains("no node is the controller") && !errors.contains("about to")
    };
    nodes.wait("the command lacks a controller", || refusal("topic move-storage t"));
    for words in
        ["topic shadow t --stop", "topic compact t --wait", "topic replicas t 3", "topic add-partitions t --total 2"]
    {
        assert!(refusal(words), "{words}");
    }
    // Operators still get what the node knows.
    for (words, known) in [
        ("topic describe t", "cleanup.policy = compact"),
        ("broker list", "active"),
        (&format!("consume own -p {own} -o 0 -e"), "kept\n"),
    ] {
        let Ran { code, out, err: errors, .. } = run(words);
        assert!(code == Some(1) && out.contains(known) && errors.contains("may be outdated"), "{words}: {out}{errors}");
    }
    let Ran { code, out, err: errors, .. } = run(&format!("consume own -p {own} -o 0 -n 1"));
    assert!(code == Some(0) && out == "kept\n" && errors.contains("warning: the metadata may be outdated"), "{errors}");
}

#[test]
fn commands_use_another_node_if_the_controller_lacks_their_listener() {
    let mut nodes = Nodes::new(3);
    nodes.configure("kafka.name = 'own'", None);
    for node in nodes.ids() {
        let path = nodes.path(node, "chronik.toml");
        let text = std::fs::read_to_string(&path).expect("it was written");
        std::fs::write(path, text.replace("'own'", &format!("'own{node}'"))).expect("written");
    }
    nodes.start_all();
    // Each node lists only itself, and two of them are not the controller.
    for node in nodes.ids() {
        program().args(["cluster", "rebalance", "--bootstrap", &nodes.address(node, 0).to_string()]).run().ok();
    }
}
