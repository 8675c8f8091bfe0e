//! `chronik cluster check-links`: the nodes test all transports to each other.

use super::source::LookArgs;
use crate::output::{Table, print_json};
use chronik_admin::failure::Failure;
use chronik_admin::text::or_dash;
use chronik_core::metadata::transport_rules::TRANSPORTS;
use chronik_wire::operations::CheckLinks;
use chronik_wire::printable;
use chronik_wire::status::Probes;
use serde_json::json;
use std::io::{self, Write};

pub(super) fn run(args: &LookArgs) -> Result<(), Failure> {
    let planes: Vec<Probes> = args.open()?.ask(&CheckLinks {}, "/cluster/links", "testing the links")?;
    let (mut out, failures) = (io::stdout().lock(), failures(&planes));
    match args.source.client.json {
        true => print_json(&mut out, &json!(planes))?,
        false => show(&planes, &failures, &mut out)?,
    }
    match failures.len() {
        0 => Ok(()),
        count => Err(Failure::failed(format!("{count} of the tests have failed"))),
    }
}

fn failures(planes: &[Probes]) -> Vec<String> {
    let mut found = Vec::new();
    for Probes { plane, probes, not_checked_from } in planes {
        for (it, why) in probes.iter().filter_map(|probe| Some((probe, probe.failure.as_ref()?))) {
            found.push(format!("{plane}, {} from node {} to node {}: {why}", it.transport, it.from, it.to));
        }
        let why = "it is not connected, or is busy with another check";
        found
            .extend(not_checked_from.iter().map(|node| format!("{plane}, nothing was tested from node {node}: {why}")));
    }
    found
}

fn show(planes: &[Probes], failures: &[String], out: &mut dyn Write) -> io::Result<()> {
    let mut table = Table::new(&["PLANE", "FROM", "TO", "TCP", "GRPC", "QUIC", "#MTU"]);
    let mut lacks_quic = false;
    for Probes { plane, probes, .. } in planes {
        for probes in probes.chunk_by(|one, other| (one.from, one.to) == (other.from, other.to)) {
            let [tcp, grpc, quic] = TRANSPORTS.map(|name| match probes.iter().find(|probe| probe.transport == name) {
                Some(probe) => probe.round_trip_us.map_or("FAILS".into(), super::status::milliseconds),
                None => "-".to_owned(),
            });
            lacks_quic |= quic == "-";
            let mtu = or_dash(probes.iter().filter_map(|probe| probe.mtu_bytes).min());
            table.row([plane, &probes[0].from, &probes[0].to, &tcp, &grpc, &quic, &mtu]);
        }
    }
    table.print(out)?;
    writeln!(out, "\nThe times are round trips. Each test also sends 64 KiB there and back.")?;
    if lacks_quic {
        writeln!(out, "QUIC was not tested from nodes without certificates in cluster.tls.")?;
    }
    failures.iter().try_for_each(|failure| writeln!(out, "- {}", printable(failure)))
}
