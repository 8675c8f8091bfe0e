//! The configuration of the audit log.

use super::authorization::Principals;
use super::setting::{choice, section};
use super::units::ByteSize;
use std::path::PathBuf;

section! {
    /// The audit log: who did what to which resource from where, and whether it was allowed.
    pub struct Audit {
        /// The file that gets the events, one JSON object per line. Without `file` and `topic` there is no audit log.
        file: Option<PathBuf> = None;
        /// The topic of this cluster that gets the events instead, one JSON object per record. It is created if it does not
        /// exist.
        topic: Option<String> = None;
        /// Users whose allowed requests cause no events. Name the one that reads `topic`: otherwise its requests cause further
        /// events without end.
        except_users: Principals = Principals::default();
        /// Which events are written: "denied" (refused clients and requests), "without-records" (everything except the
        /// permission to read and write records) or "all".
        events: AuditEvents = AuditEvents::WithoutRecords;
        /// The size at which a new file begins. The previous one gets the number 1 at the end of its name.
        file_bytes: ByteSize = ByteSize::mib(64), ByteSize::KIB * 64..=ByteSize::GIB * 16;
        /// How many files are kept, so that a client that is refused all the time cannot fill the disk.
        files: u32 = 10, 1..=1_000;
    }
}

choice! {
    /// Which events the audit log gets.
    pub enum AuditEvents {
        /// Refused clients and requests.
        Denied = "denied",
        /// Everything except the permission to read and write records.
        WithoutRecords = "without-records",
        /// Everything. Each produce or fetch request causes an event per topic.
        All = "all",
    }
}
