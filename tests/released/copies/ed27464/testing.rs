//! The examples in the documentation of `chronik::testing` that this release added, each in a function.

pub fn start_with_registry() {
    use chronik_api as chronik;
    let broker = chronik::testing::Broker::start_with_registry();
    // Give this URL to any serializer, as `schema.registry.url`.
    assert!(broker.registry().starts_with("http://127.0.0.1:"));
}
