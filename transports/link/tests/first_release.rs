//! The metadata records that nodes of the first release (`f49a3e8`) have sent to each other, and so have stored. Every later release
//! must read them, and encode the same content as the same bytes.

use bytes::Bytes;
use chronik_core::metadata::records::Facts;
use raft::eraftpb::EntryType;

/// One Raft message in each line, in hexadecimal digits.
const MESSAGES: &str = include_str!("first_release_frames.txt");

#[test]
fn records_of_the_first_release_are_read_and_written_unchanged() {
    let mut count = 0;
    for digits in MESSAGES.lines() {
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).expect("two hexadecimal digits");
        let body = Bytes::from_iter((0..digits.len()).step_by(2).map(byte));
        let message = chronik_proto_cluster::raft::decode(body).expect("a Raft message");
        let is_normal = |kind: i32| EntryType::try_from(kind) == Ok(EntryType::EntryNormal);
        for entry in message.entries.iter().filter(|entry| is_normal(entry.entry_type) && !entry.data.is_empty()) {
            assert_eq!(Facts::from_bytes(&entry.data).expect("records of the metadata").to_bytes(), entry.data);
            count += 1;
        }
    }
    assert!(count > 0, "no records");
}
