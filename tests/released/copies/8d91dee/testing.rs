//! The examples in the documentation of `chronik::testing` that this release added, each in a function.

pub fn start_and_copy() {
    use chronik_api as chronik;
    use chronik::testing::Broker;

    let broker = Broker::start();
    // Give this address to any Kafka client, as `bootstrap.servers`.
    assert!(broker.bootstrap().starts_with("127.0.0.1:"));

    // A suite can prepare its records once, and give each test a copy.
    let copy = broker.copy();
    let rule = copy.add_fault(r#"{"api": "Produce", "error": "NOT_ENOUGH_REPLICAS", "times": 3}"#);
    assert_eq!(copy.hits(rule), 0);
}

pub fn start_with() {
    use chronik_api as chronik;
    let broker = chronik::testing::Broker::start_with(|config| {
        config.topics.auto_create = false;
        config.topics.create.0.push("orders:3".parse().unwrap());
    });
}
