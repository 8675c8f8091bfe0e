//! `cargo test --release -p chronik-schema --lib avro::tests::speed -- --ignored --nocapture`

use std::hint::black_box;
use std::time::{Duration, Instant};

use super::*;

const ORDER: &str = "{'type':'record','name':'Order','fields':[
    {'name':'id','type':{'type':'string','logicalType':'uuid'}},
    {'name':'placed','type':{'type':'long','logicalType':'timestamp-millis'}},
    {'name':'state','type':{'type':'enum','name':'State','symbols':['NEW','PAID','SENT']}},
    {'name':'customer','type':{'type':'record','name':'Customer','fields':[
        {'name':'id','type':'long'}, {'name':'name','type':'string'}, {'name':'email','type':['null','string']},
        {'name':'city','type':'string'}, {'name':'is_member','type':'boolean'}]}},
    {'name':'lines','type':{'type':'array','items':{'type':'record','name':'Line','fields':[
        {'name':'article','type':'string'}, {'name':'count','type':'int'}, {'name':'discount','type':['null','double']},
        {'name':'price','type':{'type':'bytes','logicalType':'decimal','precision':9,'scale':2}}]}}},
    {'name':'tags','type':{'type':'map','values':'string'}},
    {'name':'note','type':['null','string']}]}";

/// The orders differ in length and in their branches, so that the processor cannot predict a single path.
fn order(number: u64) -> String {
    let mixed = |salt: u64| {
        (number * 8 + salt).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29).wrapping_mul(0x2545_f491) >> 33
    };
    let pick = |salt, choices: &[&'static str]| choices[mixed(salt) as usize % choices.len()];
    let line = |at| {
        let (article, count, discount) = (mixed(at) % 200_000, 1 + mixed(at) % 90, pick(at, &["null", "null", "0.15"]));
        format!("{{'article':'SKU-{article}','count':{count},'discount':{discount},'price':{}.99}}", mixed(at) % 500)
    };
    json(&format!(
        "{{'id':'{:08x}-7b1c-4d6e-9a3f-5c2e8b4d1a70','placed':{},'state':'{}','customer':{{'id':{},'name':'{}','email':{},\
         'city':'{}','is_member':true}},'lines':[{}],'tags':{{'channel':'web','campaign':'spring-sale'}},'note':{}}}",
        mixed(0),
        1_750_000_000_000 + mixed(1),
        pick(2, &["NEW", "PAID", "SENT"]),
        mixed(3),
        pick(4, &["Ada Example", "Jürgen Beispiel", "Maria del Ejemplo"]),
        pick(5, &["null", "'customer@example.com'"]),
        pick(6, &["Lisbon", "Zürich", "San Francisco", "Oslo"]),
        (0..=mixed(7) % 5).map(line).collect::<Vec<_>>().join(","),
        pick(1, &["null", "null", "'Please leave the parcel at the door.'"]),
    ))
}

#[test]
#[ignore = "a measurement"]
fn checks_of_orders() {
    let schema = schema(ORDER);
    let payloads: Vec<_> = (0..10_000).map(|number| schema.encode(&order(number), None).unwrap()).collect();
    let bytes = payloads.iter().map(Vec::len).sum::<usize>();
    let (start, mut rates) = (Instant::now(), Vec::new());
    while start.elapsed() < Duration::from_secs(2) {
        let round = Instant::now();
        payloads.iter().for_each(|payload| schema.check(black_box(payload)).unwrap());
        rates.push((bytes as f64 / round.elapsed().as_secs_f64() / 1e6) as u64);
    }
    rates.sort_unstable();
    println!(
        "Avro, orders of {} bytes on average: {} MB/s are checked on one core (median of {} rounds{})",
        bytes / payloads.len(),
        rates[rates.len() / 2],
        rates.len(),
        if cfg!(debug_assertions) { "; not optimised, so use --release" } else { "" }
    );
}
