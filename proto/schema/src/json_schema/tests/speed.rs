//! How fast records are checked.

use std::hint::black_box;
use std::time::{Duration, Instant};

use super::*;

const ORDER: &str = "{'type':'object','additionalProperties':false,'required':['id','state','lines'],'properties':{
    'id':{'type':'integer','minimum':0},'state':{'enum':['NEW','PAID','SENT']},'customer':{'type':'string','maxLength':100},
    'note':{'oneOf':[{'type':'null'},{'type':'string'}]},'lines':{'type':'array','items':{'$ref':'#/definitions/line'}}},
    'definitions':{'line':{'type':'object','required':['article','count'],'properties':{
        'article':{'type':'string','pattern':'^[A-Z]{2}-[0-9]+$'},'count':{'type':'integer'},'price':{'type':'number'}}}}}";

fn order(number: usize) -> String {
    let line = |index: usize| {
        format!("{{'article':'AB-{}','count':{},'price':{}.99}}", number * 7 + index, index + 1, number % 90)
    };
    let lines = (0..=number % 5).map(line).collect::<Vec<_>>().join(",");
    let note = ["null", "null", "'Please leave the parcel at the door.'"][number % 3];
    json(&format!("{{'id':{number},'state':'PAID','customer':'Jürgen Beispiel','note':{note},'lines':[{lines}]}}"))
}

#[test]
#[ignore = "a measurement"]
fn checks_of_orders() {
    let schema = schema(ORDER);
    let records: Vec<_> = (0..10_000).map(order).collect();
    let bytes = records.iter().map(String::len).sum::<usize>();
    let (start, mut rates) = (Instant::now(), Vec::new());
    while start.elapsed() < Duration::from_secs(2) {
        let round = Instant::now();
        records.iter().for_each(|record| schema.check(black_box(record.as_bytes())).unwrap());
        rates.push((bytes as f64 / round.elapsed().as_secs_f64() / 1e6) as u64);
    }
    rates.sort_unstable();
    println!(
        "JSON Schema, orders of {} bytes on average: {} MB/s are checked on one core (median of {} rounds{})",
        bytes / records.len(),
        rates[rates.len() / 2],
        rates.len(),
        if cfg!(debug_assertions) { "; not optimised, so use --release" } else { "" }
    );
}
