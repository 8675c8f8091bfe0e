use std::hint::black_box;
use std::time::{Duration, Instant};

use super::{parse, proto3};

const SCHEMA: &str = r#"
package shop;
import "google/protobuf/timestamp.proto";
message Order {
  string id = 1; int64 customer_id = 2; google.protobuf.Timestamp placed = 3; State state = 4; Address address = 5;
  repeated Line lines = 6; map<string, string> labels = 7; repeated int32 coupons = 8; double total = 9;
  oneof payment { string card = 10; string iban = 11; }
}
message Address { string name = 1; string street = 2; string city = 3; string postal_code = 4; string country = 5; }
message Line { string sku = 1; uint32 quantity = 2; int64 price_cents = 3; bool is_gift = 4; }
enum State { NEW = 0; PAID = 1; }"#;

/// The records differ in their lengths and fields, so that the processor cannot learn the branches of one.
fn order(n: u64) -> String {
    let line = |line: u64| {
        let (sku, price) = (n * 7919 % 10_u64.pow(3 + (n + line) as u32 % 5), (n * 31 + line * 977) % 40_000);
        format!(r#"{{"sku":"SKU-{sku}","quantity":{},"priceCents":{price},"isGift":{}}}"#, 1 + line, price % 7 == 0)
    };
    let lines: Vec<_> = (0..1 + n * n % 7).map(line).collect();
    format!(
        r#"{{"id":"5f0c2a9e-7b1d-4c3e-9a40-{n:012}","customerId":{},"placed":"2030-01-31T12:00:00.{:03}Z","state":{},
            "address":{{"name":"{}","street":"{n} Station Road","city":"Springfield","postalCode":"{}","country":"DE"}},
            "lines":[{}],"labels":{{"channel":"web","campaign":"c{n}"}},"coupons":[{n},7],"total":{n}.95,"{}":"4111"}}"#,
        n * n * 131,
        n % 1000,
        n % 2,
        if n.is_multiple_of(5) { "Zoë Müller" } else { "Alex Smith" },
        10_000 + n,
        lines.join(","),
        if n.is_multiple_of(3) { "iban" } else { "card" },
    )
}

#[test]
#[ignore = "a measurement"]
fn checks_of_orders() {
    let schema = parse(&proto3(SCHEMA));
    let records: Vec<_> = (0..5_000).map(|n| schema.encode(&order(n), None).unwrap()).collect();
    let bytes: usize = records.iter().map(Vec::len).sum();
    let (start, mut rounds) = (Instant::now(), Vec::new());
    while start.elapsed() < Duration::from_secs(2) {
        let round = Instant::now();
        records.iter().for_each(|record| black_box(&schema).check(black_box(record)).unwrap());
        rounds.push(round.elapsed());
    }
    rounds.sort();
    let rate = bytes as f64 / 1e6 / rounds[rounds.len() / 2].as_secs_f64();
    let note = if cfg!(debug_assertions) { "; not optimised, so use --release" } else { "" };
    let size = bytes / records.len();
    println!("Protobuf, orders of {size} bytes on average: {rate:.0} MB/s are checked on one core (median{note})");
}
