//! A node without a controller may have outdated metadata, so commands conclude nothing from its answers.

use crate::isolation::nodes::{Nodes, PROGRAM};
use rustix::process::Signal;

#[test]
fn commands_do_not_take_a_node_without_a_controller_for_the_controller() {
    let mut nodes = Nodes::new(3);
    nodes.configure("", None);
    nodes.start_all();
    nodes.run("topic create t --config cleanup.policy=compact", "");
    assert!(nodes.run("topic move-storage t", "").contains("is not being moved"));
    // Node 1 turns clients away only after its session, which has 30 s.
    for node in [2, 3] {
        nodes.process(node).signal(Signal::KILL);
    }
    let refusal = |words: &str| {
        let mut command = std::process::Command::new(PROGRAM);
        command.args(words.split(' ')).args(["--timeout", "1", "--bootstrap", &nodes.address(1, 0).to_string()]);
        let output = command.output().expect("it runs");
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("no node is the controller")
    };
    nodes.wait("the command lacks a controller", || refusal("topic move-storage t"));
    for words in ["topic shadow t --stop", "topic compact t --wait", "topic replicas t 3"] {
        assert!(refusal(words), "{words}");
    }
}
