//! The reports about the disks of a node. Fields are only added.

crate::reports! {
    pub struct NodeDisks {
        /// The data directory comes first.
        pub disks: Vec<Disk>,
        /// The replicas of replaced and forgotten disks that have no other disk yet.
        pub awaiting_refill: usize,
        /// Why one of them waits.
        pub refill_waits: Option<String>,
    }

    pub struct Disk {
        pub node: i32,
        pub path: String,
        pub id: Option<String>,
        /// A word of [`chronik_core::disks::DiskState`].
        pub state: String,
        /// Why it is not online, and since when.
        pub why: Option<String>,
        pub offline_since_ms: Option<i64>,
        pub is_data_dir: bool,
        /// The configuration file lets it take replicas.
        pub is_listed: bool,
        /// By `cordoned.log.dirs`, or by a drain.
        pub is_cordoned: bool,
        pub is_draining: bool,
        pub is_full: bool,
        /// Why it cannot take a new replica, although it is online.
        pub takes_no_replicas: Option<String>,
        /// The replicas that an operator has put there. Balancing does not move them.
        pub ordered: usize,
        pub total_bytes: Option<u64>,
        pub free_bytes: Option<u64>,
        /// An earlier disk of the list, with which it shares its free space.
        pub same_file_system_as: Option<String>,
        /// Online and offline ones.
        pub replicas: usize,
        /// Those of them whose topics are deleted, and can be restored.
        pub kept: usize,
        pub log_bytes: u64,
        /// The logs that must leave before the disk is empty.
        pub left_to_drain: usize,
        /// The moves between the node's disks that run, or are ordered.
        pub moves_in: usize,
        pub moves_out: usize,
        /// What the moves from this disk have still to copy.
        pub bytes_to_move: u64,
        /// Why its replicas cannot get to other disks now.
        pub stuck: Option<String>,
        /// The folders of logs that no replica uses: quarantined logs, and logs that the metadata does not name.
        pub set_aside: Vec<String>,
    }
}

impl Disk {
    /// The total and the free bytes.
    pub fn device(&self) -> Option<(u64, u64)> {
        self.total_bytes.zip(self.free_bytes)
    }
}
