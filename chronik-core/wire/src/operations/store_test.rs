//! The reports about a test of the object store. Fields are only added.

/// How long a node waits for the end of its test.
pub const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(10);

crate::reports! {
    /// [`super::DescribeRemote`] has the failure of a test that has ended.
    pub struct StoreTest {
        pub has_ended: bool,
        /// Why records do not replicate through the store.
        pub replication_failure: Option<String>,
    }

    /// Names an object that a node has written for other nodes to find.
    pub struct Probe { pub node: i32, pub time_ms: i64 }
}
