//! `chronik client list`: the connections of clients. Each node is asked itself.

use crate::output::Table;
use crate::{ClientArgs, disk};
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::{counted, or_dash, size};
use chronik_client::security::Mechanism;
use chronik_client::{Client, ClientError, To};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::ListConnections;
use chronik_wire::operations::connections::{Listing, Query, ROWS_MAX, Row, Sort};
use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;
use std::net::IpAddr;

#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// List the connections of all nodes, with their users, software and traffic
    ///
    /// Connections with the same listener, user, mechanism, client id and software share a row. The command needs the right to
    /// describe the cluster. Its own connections have the software chronik-cli.
    List(ListArgs),
}

#[derive(Args, Debug)]
pub struct ListArgs {
    /// Print a row for each connection
    #[arg(long)]
    connections: bool,
    /// List the latest closed and refused connections, with the reasons
    #[arg(long)]
    closed: bool,
    /// Only the connections to this node
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    node: Option<i32>,
    /// Only the connections to this listener
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    /// Only the connections of this user, like alice or User:alice
    #[arg(long, value_name = "NAME")]
    principal: Option<String>,
    /// Only clients that have logged in this way: a SASL mechanism, delegation-token, certificate or none
    #[arg(long, value_name = "MECHANISM", value_parser = login)]
    login: Option<String>,
    /// Only clients that have logged in with a password that `chronik user rotate` had replaced
    ///
    /// This lists open connections. Add --closed for clients that have disconnected.
    #[arg(long)]
    old_password: bool,
    /// Only the connections from this address
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// Only clients whose id contains this text
    #[arg(long, value_name = "TEXT")]
    client_id: Option<String>,
    /// Only clients whose software and version contain this text, like "librdkafka 1."
    #[arg(long, value_name = "TEXT")]
    software: Option<String>,
    /// What comes first [default: connections, or latest with --closed]
    #[arg(long, value_enum, value_name = "ORDER")]
    sort: Option<Order>,
    /// The most rows to print
    #[arg(long, value_name = "ROWS", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=ROWS_MAX as i64))]
    limit: u32,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    /// The most connections
    Connections,
    /// The most requests
    Requests,
    /// The most bytes from the client
    Received,
    /// The most bytes to the client
    Sent,
    /// The longest pauses because of quotas
    Throttled,
    /// The longest connections
    Age,
    /// The longest time without traffic
    Idle,
    /// The latest traffic, or the latest close
    Latest,
}

/// Refuses a name that no connection can have.
fn login(name: &str) -> Result<String, String> {
    let mut known = Mechanism::ALL.map(Mechanism::name).to_vec();
    known.extend(["delegation-token", "certificate", "none"]);
    if known.iter().any(|one| one.eq_ignore_ascii_case(name)) {
        return Ok(name.to_owned());
    }
    Err(format!("write one of {}", known.join(", ")))
}

impl ListArgs {
    fn query(&self) -> Query {
        let default = if self.closed { Order::Latest } else { Order::Connections };
        Query {
            closed: self.closed,
            grouped: !self.connections,
            listener: self.listener.clone(),
            user: self.principal.as_deref().map(|name| name.strip_prefix("User:").unwrap_or(name).to_owned()),
            mechanism: self.login.clone(),
            only_old_passwords: self.old_password,
            address: self.address,
            client_id: self.client_id.clone(),
            software: self.software.clone(),
            sort: match self.sort.unwrap_or(default) {
                Order::Connections => Sort::Connections,
                Order::Requests => Sort::Requests,
                Order::Received => Sort::Received,
                Order::Sent => Sort::Sent,
                Order::Throttled => Sort::Throttled,
                Order::Age => Sort::Age,
                Order::Idle => Sort::Idle,
                Order::Latest => Sort::Latest,
            },
            limit: self.limit as usize,
        }
    }
}

pub fn run(command: ClientCommand) -> Result<(), Failure> {
    match command {
        ClientCommand::List(args) => list(&args),
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let query = args.query();
    let mut client = args.client.connect_current_or_any()?;
    let nodes = disk::nodes(&mut client, args.node)?;
    let mut answers = Vec::new();
    for &(node, is_fenced) in &nodes {
        answers.push((node, (!is_fenced).then(|| ask(&mut client, node, &query))));
    }
    let (listings, mut missing) = separate(answers)?;
    let Listing { rows, omitted_rows, omitted_connections, cluster, listeners } = query.merge(listings);
    // Without an answer, no listener is known.
    if let Some(wanted) = &args.listener
        && !listeners.is_empty()
        && !listeners.contains(wanted)
    {
        let known = chronik_wire::printable(&Vec::from_iter(listeners).join(", "));
        return Err(Failure::usage(format!("no node has a listener {wanted:?}. The listeners are: {known}")));
    }
    for node in cluster {
        if args.node.is_none() && !nodes.iter().any(|(known, _)| *known == node) {
            missing.push(missing_node(node, "it lacks the listener of this command. Connect to another listener"));
        }
    }
    args.client.show(json!(rows), &table(&rows, &query))?;
    if omitted_rows > 0 {
        let (rows, connections) = (omitted_rows as usize, omitted_connections as usize);
        let left_out = format!("{} with {}", counted(rows, "row"), counted(connections, "connection"));
        failure::note(&format!("Left out: {left_out}. Use a filter, or raise --limit."));
    }
    if args.old_password && !args.closed {
        failure::note("Only open connections are listed. Add --closed for clients that have disconnected.");
    }
    Failure::all(missing)
}

/// The list of a node, or why there is none. `None` for a fenced node, which clients cannot reach.
type Answer = Option<Result<Listing, ClientError>>;

fn ask(client: &mut Client, node: i32, query: &Query) -> Result<Listing, ClientError> {
    let request = ListConnections { query: query.for_nodes() };
    client.retry_anywhere(|client| {
        // The node may have started again, at another address.
        client.metadata(Some(&[]), false)?;
        client.operate_at(To::Node(node), &request, "listing connections")
    })
}

/// The lists, and a message for each node without one. Fails if the client lacks the right, or if no node has such a list.
fn separate(answers: Vec<(i32, Answer)>) -> Result<(Vec<Listing>, Vec<String>), Failure> {
    let mut listings = Vec::new();
    let mut missing = Vec::new();
    let mut unsupported = 0;
    let asked = answers.iter().filter(|(_, answer)| answer.is_some()).count();
    for (node, answer) in answers {
        let why = match answer {
            Some(Ok(listing)) => {
                listings.push(listing);
                continue;
            }
            Some(Err(why)) if why.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => return Err(why.into()),
            Some(Err(why)) if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => {
                unsupported += 1;
                "it runs a release before 0.4.0".to_owned()
            }
            Some(Err(why)) => Failure::from(why).text().to_owned(),
            None => "it is fenced".to_owned(),
        };
        missing.push(missing_node(node, &why));
    }
    if asked > 0 && unsupported == asked {
        return Err(Failure::failed(
            "the brokers cannot list their connections: this needs chronik 0.4.0 or later. Apache Kafka has no API for it",
        ));
    }
    Ok((listings, missing))
}

fn missing_node(node: i32, why: &str) -> String {
    format!("the connections of node {node} are missing: {why}")
}

/// A heading, and the cell of a row.
type Column = (&'static str, fn(&Row) -> String);

fn table(rows: &[Row], query: &Query) -> Table {
    let who: [Column; 7] = [
        ("USER", |row| or_dash(row.user.as_ref())),
        ("MECHANISM", mechanism),
        ("CLIENT ID", |row| or_dash(row.client_id.as_ref())),
        ("SOFTWARE", |row| or_dash(row.software_with_version())),
        ("LISTENER", |row| row.listener.clone()),
        ("NODE", |row| Vec::from_iter(row.nodes.iter().map(i32::to_string)).join(",")),
        ("ADDRESS", address),
    ];
    let count: Column = ("#CONNECTIONS", |row| row.connections.to_string());
    let traffic: [Column; 5] = [
        ("#REQUESTS", |row| row.requests.to_string()),
        ("#RECEIVED", |row| size(row.received_bytes)),
        ("#SENT", |row| size(row.sent_bytes)),
        ("#THROTTLED", |row| or_dash((row.throttled_ms > 0).then(|| rough_time(row.throttled_ms)))),
        ("#AGE", |row| rough_time(row.age_ms)),
    ];
    let open: &[Column] = &[("#IDLE", |row| rough_time(row.idle_ms))];
    let closed: &[Column] = &[
        ("#CLOSED", |row| format!("{} ago", rough_time(row.idle_ms))),
        ("REASON", |row| or_dash(row.reason.as_ref())),
    ];
    let mut columns = who.to_vec();
    columns.extend(query.grouped.then_some(count));
    columns.extend(traffic);
    columns.extend_from_slice(if query.closed { closed } else { open });
    // Each heading is also the name of its field.
    let objects = Vec::from_iter(rows.iter().map(|row| {
        let cells = columns.iter().map(|(heading, cell)| (*heading, cell(row)));
        serde_json::Value::from_iter(cells)
    }));
    Table::of(&objects, &Vec::from_iter(columns.iter().map(|(heading, _)| (*heading, *heading))))
}

fn mechanism(row: &Row) -> String {
    let name = or_dash(row.mechanism.as_ref());
    if row.has_old_password { format!("{name} (old password)") } else { name }
}

/// The first address, and the number of the others. The JSON names them.
fn address(row: &Row) -> String {
    let first = or_dash(row.addresses.first());
    let others = row.addresses.len().saturating_sub(1);
    if row.has_more_addresses {
        format!("{first} and over {others} more")
    } else if others > 0 {
        format!("{first} and {others} more")
    } else {
        first
    }
}

/// A time in the largest unit of which it has at least two.
fn rough_time(ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
    let (length, unit) = units.into_iter().find(|(length, _)| ms / 2 >= *length).unwrap_or((1, "ms"));
    format!("{} {unit}", ms / length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_wire::operations::unsupported;

    #[test]
    fn nodes_without_a_list_are_named_with_the_cause() {
        let earlier = || Some(Err(unsupported("listing connections")));
        let away = Some(Err(ClientError::TimedOut { address: "a:1".into(), api: "Metadata" }));
        let answers = vec![(1, Some(Ok(Listing::default()))), (2, earlier()), (3, None), (4, away)];
        let (listings, missing) = separate(answers).expect("node 1 has answered");
        assert_eq!(listings.len(), 1);
        let expected = [
            "the connections of node 2 are missing: it runs a release before 0.4.0",
            "the connections of node 3 are missing: it is fenced",
            "the connections of node 4 are missing: a:1 did not answer Metadata in time",
        ];
        assert_eq!(missing, expected);
        let why = separate(vec![(1, earlier()), (2, None)]).expect_err("no node has the operation");
        assert!(why.text().contains("Apache Kafka has no API"), "{why:?}");
    }

    #[test]
    fn a_group_of_closed_connections_is_one_line() {
        let row = Row {
            nodes: [1, 3].into(),
            listener: "secure".into(),
            addresses: ["10.0.0.1".into(), "10.0.0.2".into()].into(),
            user: Some("app".into()),
            mechanism: Some("PLAIN".into()),
            has_old_password: true,
            connections: 4,
            age_ms: 7_200_000,
            idle_ms: 119_000,
            throttled_ms: 1_999,
            reason: Some("why".into()),
            ..Row::default()
        };
        let mut out = Vec::new();
        table(&[row], &Query { closed: true, grouped: true, ..Query::default() }).print(&mut out).expect("printed");
        let text = String::from_utf8(out).expect("text");
        let cells = Vec::from_iter(text.lines().nth(1).expect("a row").split_whitespace()).join(" ");
        let expected =
            "app PLAIN (old password) - - secure 1,3 10.0.0.1 and 1 more 4 0 0 B 0 B 1999 ms 2 h 119 s ago why";
        assert_eq!(cells, expected);
    }
}
