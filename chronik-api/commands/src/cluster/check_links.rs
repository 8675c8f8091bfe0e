//! `chronik cluster check-links`: the nodes test all transports to each other.

use super::admin::{AdminArgs, Endpoint};
use super::status::text;
use crate::output::{Failure, Table, print_json, printable};
use chronik_core::metadata::transport_rules::TRANSPORTS;
use serde_json::Value;
use std::io::{self, Write};

/// The time that the nodes need if a transport is blocked, in addition to `--timeout`.
const CHECK_SECONDS: u16 = 5;

pub(super) fn run(args: &AdminArgs) -> Result<(), Failure> {
    let endpoint = args.endpoint();
    let planes = Endpoint { seconds: endpoint.seconds + CHECK_SECONDS, ..endpoint }.get("/cluster/links")?;
    let (mut out, failures) = (io::stdout().lock(), failures(&planes));
    match args.json {
        true => print_json(&mut out, &planes)?,
        false => show(&planes, &failures, &mut out)?,
    }
    match failures.len() {
        0 => Ok(()),
        count => Err(Failure::failed(format!("{count} of the tests have failed"))),
    }
}

/// The items of a JSON array; none for any other value.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn failures(planes: &Value) -> Vec<String> {
    let mut found = Vec::new();
    for plane in list(planes) {
        let name = text(&plane["plane"]);
        for probe in list(&plane["probes"]).iter().filter(|probe| !probe["failure"].is_null()) {
            let [from, to, transport, why] = ["from", "to", "transport", "failure"].map(|key| text(&probe[key]));
            found.push(format!("{name}, {transport} from node {from} to node {to}: {why}"));
        }
        for node in list(&plane["not_checked_from"]) {
            let why = "it is not connected, runs an older release, or is busy with another check";
            found.push(format!("{name}, nothing was tested from node {node}: {why}"));
        }
    }
    found
}

fn show(planes: &Value, failures: &[String], out: &mut dyn Write) -> io::Result<()> {
    let mut table = Table::new(&["PLANE", "FROM", "TO", "TCP", "GRPC", "QUIC", "#MTU"]);
    let mut lacks_quic = false;
    for plane in list(planes) {
        for probes in
            list(&plane["probes"]).chunk_by(|one, other| one["from"] == other["from"] && one["to"] == other["to"])
        {
            let [tcp, grpc, quic] =
                TRANSPORTS.map(|name| match probes.iter().find(|probe| probe["transport"] == name) {
                    Some(probe) => {
                        probe["round_trip_us"].as_f64().map_or("FAILS".into(), |us| format!("{:.2} ms", us / 1e3))
                    }
                    None => "-".to_owned(),
                });
            lacks_quic |= quic == "-";
            let mtu = probes.iter().filter_map(|probe| probe["mtu_bytes"].as_u64()).min();
            let mtu = mtu.map_or("-".into(), |bytes| bytes.to_string());
            table.row([
                &text(&plane["plane"]),
                &text(&probes[0]["from"]),
                &text(&probes[0]["to"]),
                &tcp,
                &grpc,
                &quic,
                &mtu,
            ]);
        }
    }
    table.print(out)?;
    writeln!(out, "\nThe times are round trips. Each test also sends 64 KiB there and back.")?;
    if lacks_quic {
        writeln!(out, "QUIC was not tested from nodes without certificates in cluster.tls.")?;
    }
    failures.iter().try_for_each(|failure| writeln!(out, "- {}", printable(failure)))
}
