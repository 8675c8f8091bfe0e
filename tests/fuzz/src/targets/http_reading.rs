//! What a reader sends over HTTP: the query of its request, and its cursor.

use crate::target::{Seen, Target, about};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_core::batch::put_varint;
use chronik_web::records::read::cursor::Cursor;
use chronik_web::records::read::query::Query;

const NOW_MS: i64 = 1_800_000_000_000;

/// The target `http-cursor`. The input is a cursor's bytes, since few mutations of its text would be base64.
pub struct Cursors;

/// The target `http-query`.
pub struct Queries;

fn text_of(bytes: &[u8]) -> String {
    format!("c{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
}

impl Target for Cursors {
    fn name(&self) -> &'static str {
        "http-cursor"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let cursor = |is_whole: u8, numbers: &[i64]| {
            let mut bytes = [&[7; 16][..], &[is_whole]].concat();
            numbers.iter().for_each(|number| put_varint(&mut bytes, *number));
            bytes
        };
        vec![
            cursor(1, &[0, 3, 2, 0, 1, 0, 300, 0, 1, i64::MAX, 7]),
            cursor(0, &[NOW_MS, 1, i32::MAX.into(), 5, 1 << 31]),
        ]
    }

    fn feed(&self, input: &[u8]) -> Seen {
        match Cursor::parse(&text_of(input)) {
            Ok(cursor) => {
                assert_eq!(Cursor::parse(&cursor.to_string()).as_ref(), Ok(&cursor));
                assert!(Cursor::parse(&text_of(&input[..input.len() - 1])).is_err(), "a cut cursor is accepted");
                Seen::taken(input.len())
            }
            Err(_) => Seen::refused(about(input.len()), None),
        }
    }
}

impl Target for Queries {
    fn name(&self) -> &'static str {
        "http-query"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let with_cursor = format!("from={}&wait=30", text_of(&Cursors.seeds()[0]));
        let queries = [
            &with_cursor,
            "from=latest&partition=0,2,10-19&max_bytes=64KiB&format=schema&key_format=binary",
            "from=2026-05-01T08:00:00%2B02:00&wait=1m30s",
            "from=1d12h&format=text",
            "from=1700000000000",
        ];
        queries.map(|query| query.as_bytes().to_vec()).into()
    }

    fn feed(&self, input: &[u8]) -> Seen {
        match Query::parse(&String::from_utf8_lossy(input), NOW_MS) {
            Ok(query) => Seen::taken(about(format!("{query:?}").len())),
            Err(why) => {
                assert!((1..=600).contains(&why.chars().count()), "{why}");
                Seen::refused(why.chars().rev().filter(char::is_ascii_alphabetic).take(24).collect::<String>(), None)
            }
        }
    }

    fn words(&self) -> &[&'static [u8]] {
        &[
            b"&from=",
            b"&partition=",
            b"&wait=",
            b"&max_bytes=",
            b"-",
            b",",
            b"%C3%A4",
            b"%ff",
            b"T",
            b"+",
            b"ms",
            b"GiB",
            b"9223372036854775807",
        ]
    }
}
