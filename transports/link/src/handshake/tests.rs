use super::*;

fn own() -> Identity {
    Identity::new(NodeId(1), [1; 16], Plane::Raft, "mine".into(), Some(Offset(5)))
}

fn hello() -> Hello {
    Hello {
        protocol_version: PROTOCOL_VERSION,
        cluster_id: "mine".into(),
        node_id: 2,
        directory_id: vec![2; 16],
        broker_epoch: 7,
        plane: "raft".into(),
        transport: "tcp".into(),
        session: 3,
        lane: 1,
        lanes: 3,
        to: 1,
        address: "host-2:9093".into(),
        your_directories: Vec::new(),
        as_of: 0,
        protocol_revision: 4,
        is_probe: false,
        release: "1.2\n.3".into(),
        commit: "0123456789abcdef".into(),
        process: 9,
    }
}

fn checked(hello: &Hello, certified: Option<NodeId>) -> Result<(Peer, Place), String> {
    check_hello(hello, certified, &own(), &own().cluster_id(), |_, _| Ok(()))
}

#[test]
fn a_valid_hello_is_accepted() {
    let peer = Peer {
        node: NodeId(2),
        directory_id: [2; 16],
        broker_epoch: Offset(7),
        cluster_id: "mine".into(),
        address: "host-2:9093".into(),
        protocol_revision: 4,
        release: "1.2.3".into(),
        commit: "0123456789ab".into(),
        process: 9,
    };
    let place = Place { session: 3, lane: 1, lanes: 3, is_probe: false };
    assert_eq!(checked(&hello(), Some(NodeId(2))), Ok((peer.clone(), place)));
    let joining = Hello { cluster_id: String::new(), ..hello() };
    let peer = Peer { cluster_id: String::new(), ..peer };
    assert_eq!(checked(&joining, None), Ok((peer.clone(), place)), "of no cluster yet");
    let peer = Peer { commit: String::new(), ..peer };
    assert_eq!(checked(&Hello { commit: "01\n".into(), ..joining }, None), Ok((peer, place)));
}

#[test]
fn releases_before_0_5_are_refused_and_recorded() {
    let own = own();
    let check = |release: &str, cluster_id: &str| {
        let hello = Hello { release: release.into(), cluster_id: cluster_id.into(), ..hello() };
        check_hello(&hello, None, &own, "mine", |_, _| Ok(())).map(drop)
    };
    assert!(check("0.4.0", "other").is_err() && own.refused_releases().is_empty(), "it is of another cluster");
    for old in ["", "0.1.0", "0.4.0", "0.4.10"] {
        assert!(check(old, "mine").is_err_and(|why| why.contains("works only with 0.5.0 or later: stop all")), "{old}");
        assert_eq!(own.refused_releases(), [(NodeId(2), old.to_owned())].into());
    }
    for new in ["0.5.0", "0.10.0", "1.0.0-rc.1"] {
        assert_eq!((check(new, "mine"), own.refused_releases()), (Ok(()), BTreeMap::new()));
    }
}

#[test]
fn an_invalid_hello_is_refused_with_a_reason() {
    let refused = |hello: Hello, certified, why: &str| match checked(&hello, certified) {
        Ok(_) => panic!("it got in, though: {why}"),
        Err(words) => assert_eq!(words, why),
    };
    let version = PROTOCOL_VERSION + 1;
    // A different version must be reported even if other fields are invalid.
    let newer = Hello { protocol_version: version, directory_id: vec![1; 20], plane: "metadata".into(), ..hello() };
    refused(newer, None, "node 2 speaks version 2 between nodes, and node 1 version 1");
    let plane = Hello { plane: "re\nplication".into(), ..hello() };
    let why = "this is the address of raft, and not of \"re\\nplication\": the configured addresses are mixed up";
    refused(plane, None, why);
    let cluster = Hello { cluster_id: "its".into(), ..hello() };
    refused(
        cluster,
        None,
        "the data directory of node 2 belongs to cluster \"its\", and that of node 1 to cluster \"mine\"",
    );
    refused(hello(), Some(NodeId(3)), "it says it is node 2, and its certificate is node 3's");
    let same = Hello { node_id: 1, ..hello() };
    refused(same, None, "it says it is node 1, which is this one: two nodes have the same node.id");
    let dialler = own();
    let itself = Hello { node_id: 1, to: 3, process: dialler.process, ..hello() };
    let why = "the address leads back to node 1: the configured addresses are mixed up";
    assert_eq!(check_hello(&itself, None, &dialler, "mine", |_, _| Ok(())), Err(why.into()));
    let other = Hello { to: 4, ..hello() };
    refused(other, None, "this is node 1, and not node 4: the configured addresses are mixed up");
    refused(Hello { lane: 3, ..hello() }, None, "there is no lane 3 of 3");
    refused(Hello { lanes: 0, lane: 0, ..hello() }, None, "there is no lane 0 of 0");
    let directory = Hello { directory_id: vec![1; 15], ..hello() };
    refused(directory, None, "invalid handshake: a directory's id has 16 bytes");
}

#[test]
fn a_hello_has_a_limited_length() {
    let long = Hello { cluster_id: "c".repeat(200), commit: "t".repeat(200), ..hello() };
    assert!(long.encoded_len() < crate::link::GREETING_BYTES_MAX / 4);
}
