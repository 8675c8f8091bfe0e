//! The report about the bytes between racks. Fields are only added.

crate::reports! {
    /// The bytes of one kind from one rack to another that a node has counted since its start.
    pub struct RackBytes {
        /// `replication` or `consumers`.
        pub traffic: String,
        /// Empty if the rack is unknown.
        pub from: String,
        pub to: String,
        pub bytes: u64,
    }
}

impl RackBytes {
    /// Whether the two racks are `different`, the `same`, or `unknown`.
    pub fn racks(&self) -> &'static str {
        if self.from.is_empty() || self.to.is_empty() {
            "unknown"
        } else if self.from == self.to {
            "same"
        } else {
            "different"
        }
    }
}
