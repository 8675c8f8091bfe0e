//! Choices for the links between nodes: those without effect, the fallback, and the local address.

use crate::executable::{TIMEOUT, program, run};
use crate::isolation::nodes::Nodes;
use chronik_kit::broker::Process;
use chronik_kit::wait::Wait;
use std::net::{IpAddr, TcpListener, UdpSocket};
use std::process::Stdio;

/// Two nodes. The second one has these flags.
fn started(flags: &[&str]) -> Nodes {
    let mut nodes = Nodes::new(2);
    nodes.configure("", None);
    nodes.start(1);
    nodes.start_with(2, flags);
    nodes.ids().for_each(|node| nodes.wait_for_log(node, " is ready"));
    nodes
}

fn wait_for_output(nodes: &Nodes, command: &str, text: &str) {
    nodes.wait(text, || nodes.try_run(command, "").is_ok_and(|out| out.contains(text)));
}

#[test]
fn a_file_or_a_rule_without_effect_is_named() {
    let nodes = started(&["--set", "replication.transport=grpc"]);
    let of_file = "the file of node 2 chooses grpc, but node 1 has the lower id and chooses tcp";
    wait_for_output(&nodes, "cluster transport", of_file);
    wait_for_output(&nodes, "cluster status", &format!("for replication, {of_file}"));

    wait_for_output(&nodes, "cluster transport replication grpc", "replication: grpc");
    assert!(!nodes.run("cluster status", "").contains("chosen and not used"));

    wait_for_output(&nodes, "cluster transport replication grpc 1-9=tcp", "replication: grpc,1-9=tcp");
    let of_rule = "the replication rule 1-9=tcp has no effect: the cluster has no node 9";
    wait_for_output(&nodes, "cluster status", of_rule);
}

#[test]
fn a_node_without_the_fallback_refuses_other_transports() {
    let strict =
        ["raft.transport=grpc", "raft.fallback=false", "replication.transport=grpc", "replication.fallback=false"];
    let nodes = started(&strict.map(|setting| ["--set", setting]).concat());
    for plane in ["raft", "replication"] {
        let why = format!("node 2 uses grpc and refuses tcp, because its {plane}.fallback is false");
        wait_for_output(&nodes, &format!("cluster transport {plane}"), &why);
    }
    let log = nodes.log(2);
    assert!(log.contains(r#"transport="grpc""#) && !log.contains(r#"transport="tcp""#), "{log}");
    wait_for_output(&nodes, "cluster transport tcp", "replication: tcp");
}

#[test]
fn links_leave_from_the_local_address() {
    let local = IpAddr::from([127, 0, 0, 7]);
    if let Err(why) = UdpSocket::bind((local, 0)) {
        return eprintln!("NOT RUN: this machine lacks the address {local}: {why}");
    }
    let home = tempfile::tempdir().expect("a directory");
    let peer = TcpListener::bind("127.0.0.1:0").expect("a free port");
    peer.set_nonblocking(true).expect("a socket");
    let own = chronik_kit::ports::free_port().expect("a free port");
    let config = format!(
        "node.data_dir = 'data'\nkafka.listen = '127.0.0.1:0'\nadmin.enabled = false\nreplication.listen = '127.0.0.1:0'\n\
         raft = {{ listen = '127.0.0.1:{own}', local_address = '{local}' }}\ncluster.voters = ['1@127.0.0.1:{own}', '2@{}']\n",
        peer.local_addr().expect("it is bound")
    );
    std::fs::write(home.path().join("node.toml"), config).expect("written");

    // This address is reserved for documentation, so no machine has it. Nothing is sent.
    let said = run(home.path(), &[], "config check --config node.toml --set replication.local_address=192.0.2.1");
    assert!(
        !said.is_ok() && format!("{said:?}").contains("is 192.0.2.1, which this machine cannot send from"),
        "{said:?}"
    );

    let mut command = program();
    command.args(["serve", "--bootstrap", "--config", "node.toml"]).current_dir(home.path());
    let _node = Process::spawn(command.stdout(Stdio::null())).expect("it starts");
    let from = Wait::at_most(TIMEOUT).until("the node dials", || peer.accept().map(|(_, from)| from).ok());
    assert_eq!(from.ip(), local);
}
