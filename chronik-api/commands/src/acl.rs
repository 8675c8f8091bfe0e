//! `chronik acl list|add|remove`.

use super::ClientArgs;
use super::announce::DryRun;
use super::moves::counted;
use super::output::{Failure, Table, print_json};
use chronik_client::{Client, ClientError, To, check};
use chronik_core::security::acl::{
    Acl, AclOperation, HostPattern, InvalidAcl, PatternType, Permission, RawAcl, WILDCARD,
};
use chronik_core::security::{Operation, Resource, ResourceKind};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::create_acls::{AclCreation, CreateAclsRequest};
use chronik_proto_kafka::api::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use chronik_proto_kafka::api::describe_acls::DescribeAclsRequest;
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::{self, Write};

/// Kafka's numbers in filters.
const ANY: i8 = 1;
const MATCH: i8 = 2;

#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Show the rules for what clients may do; with a resource, those that apply to it
    List {
        #[command(flatten)]
        resources: Resources,
        /// Only the rules of this principal, like alice or User:alice
        #[arg(long, value_name = "NAME", value_parser = principal)]
        principal: Option<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Allow or deny a principal operations on resources
    Add {
        /// The principal, like alice or User:alice; '*' means all users. Repeatable
        #[arg(long, value_name = "NAME", value_parser = principal, required = true)]
        principal: Vec<String>,
        /// An operation, like read or write; 'all' means all. Repeatable
        #[arg(long, short, value_name = "NAME", value_parser = operation, required_unless_present_any = ["producer", "consumer"])]
        operation: Vec<AclOperation>,
        /// What a producer needs: write, describe and create topics, and write with transactional ids
        #[arg(long, conflicts_with_all = ["operation", "deny"])]
        producer: bool,
        /// What a consumer needs: read and describe topics, and read groups
        #[arg(long, conflicts_with_all = ["operation", "deny"])]
        consumer: bool,
        #[command(flatten)]
        resources: Resources,
        /// The address that clients must connect from, or a network like 10.0.0.0/8
        #[arg(long, value_name = "ADDRESS", default_value = WILDCARD, value_parser = host)]
        host: String,
        /// Deny the operations. This takes precedence over what is allowed
        #[arg(long)]
        deny: bool,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Remove the rules to which all given options apply
    Remove {
        #[command(flatten)]
        resources: Resources,
        /// The principal, like alice or User:alice
        #[arg(long, value_name = "NAME", value_parser = principal)]
        principal: Option<String>,
        /// An operation, like read or write. Repeatable
        #[arg(long, short, value_name = "NAME", value_parser = operation)]
        operation: Vec<AclOperation>,
        /// The address, as in the rule
        #[arg(long, value_name = "ADDRESS")]
        host: Option<String>,
        /// Only rules that deny
        #[arg(long)]
        deny: bool,
        /// All rules, if no other option is given
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        client: ClientArgs,
    },
}

/// The resources of a rule.
#[derive(Args, Clone, Debug, Default)]
pub struct Resources {
    /// A topic; '*' means all topics. Repeatable
    #[arg(long, value_name = "NAME")]
    topic: Vec<String>,
    /// A consumer group. Repeatable
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// A transactional id. Repeatable
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// A delegation token. Repeatable
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// A user whose delegation tokens others create or describe. Repeatable
    #[arg(long, value_name = "NAME", value_parser = principal)]
    token_owner: Vec<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// The names are prefixes: all resources whose names begin with them
    #[arg(long)]
    prefixed: bool,
}

impl Resources {
    fn each(&self) -> Vec<(ResourceKind, &str)> {
        let lists = [
            (ResourceKind::Topic, &self.topic),
            (ResourceKind::Group, &self.group),
            (ResourceKind::TransactionalId, &self.transactional_id),
            (ResourceKind::DelegationToken, &self.delegation_token),
            (ResourceKind::User, &self.token_owner),
        ];
        let named = lists.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| (kind, name.as_str())));
        named.chain(self.cluster.then_some((ResourceKind::Cluster, Resource::CLUSTER_NAME))).collect()
    }

    /// The cluster has only one name.
    fn pattern_type(&self, kind: ResourceKind) -> PatternType {
        if self.prefixed && kind != ResourceKind::Cluster { PatternType::Prefixed } else { PatternType::Literal }
    }
}

fn principal(text: &str) -> Result<String, String> {
    match text {
        "" | "User:" => Err("write a name, like alice".into()),
        _ if text.contains(':') => Ok(text.to_owned()),
        _ => Ok(format!("User:{text}")),
    }
}

fn operation(text: &str) -> Result<AclOperation, String> {
    let name = text.to_ascii_uppercase().replace('-', "_");
    let all = || [AclOperation::All].into_iter().chain(Operation::ALL.map(AclOperation::One));
    let names = || all().map(|operation| words(operation.name())).collect::<Vec<_>>().join(", ");
    all().find(|operation| operation.name() == name).ok_or_else(|| format!("write one of {}", names()))
}

fn host(text: &str) -> Result<String, String> {
    match HostPattern::parse(text) {
        Ok(HostPattern::Nothing) => Err("write an address: brokers do not look up names".into()),
        Ok(_) => Ok(text.to_owned()),
        Err(why) => Err(why.to_string()),
    }
}

/// Whether the brokers may leave something out of their lists, because they check rights.
pub fn may_hide(client: &mut Client) -> bool {
    // No rule has this principal, so the response is small.
    let filter = DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        principal_filter: Some("".into()),
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    !client.ask(To::Any, &filter).is_ok_and(|rules| ErrorCode(rules.error_code) == ErrorCode::SECURITY_DISABLED)
}

/// Says that a result may lack topics, if the brokers check rights.
pub fn note_hidden_topics(client: &mut Client) {
    if may_hide(client) {
        // A closed standard error must not end the command as a success.
        let _ = writeln!(io::stderr(), "Only the topics that this user may describe are included.");
    }
}

/// Says that a list is empty. Brokers leave out what a client may not describe, so without rights for everything there may
/// be more.
pub fn say_none(client: &mut Client, what: &str, advice: &str) -> Result<(), Failure> {
    if !may_hide(client) {
        writeln!(io::stderr(), "There are no {what}. {advice}")?;
    } else {
        let remedy = "An administrator can allow more with `chronik acl add`.";
        writeln!(io::stderr(), "There are no {what} that this user may see. {remedy}")?;
    }
    Ok(())
}

/// Kafka's names as this command writes them: `describe-configs`.
fn words(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

pub fn run(command: AclCommand) -> Result<(), Failure> {
    match command {
        AclCommand::List { resources, principal, client } => list(&resources, principal.as_deref(), &client),
        AclCommand::Add { principal, operation, producer, consumer, resources, host, deny, client } => {
            let permission = if deny { Permission::Deny } else { Permission::Allow };
            let rights = rights(&resources, &operation, producer, consumer)?;
            let mut acls = Vec::new();
            for principal in &principal {
                for (kind, name, operation) in &rights {
                    let raw = RawAcl {
                        resource_type: kind.number(),
                        resource_name: name,
                        pattern_type: resources.pattern_type(*kind).number(),
                        principal,
                        host: &host,
                        operation: operation.number(),
                        permission: permission.number(),
                    };
                    acls.push(Acl::new(raw).map_err(|why: InvalidAcl| Failure::usage(why.to_string()))?);
                }
            }
            add(&acls, &client)
        }
        AclCommand::Remove { resources, principal, operation, host, deny, all, dry_run, client } => {
            let selected = resources.each();
            let is_selective =
                !selected.is_empty() || principal.is_some() || !operation.is_empty() || host.is_some() || deny;
            if is_selective == all {
                return Err(Failure::usage(
                    "say which rules to remove, for example with --principal or --topic, or use --all alone",
                ));
            }
            let resource = |(kind, name): (ResourceKind, &str)| {
                (kind.number(), Some(name.to_owned()), resources.pattern_type(kind).number())
            };
            let resources: Vec<_> = selected.into_iter().map(resource).collect();
            let resources = if resources.is_empty() { vec![(ANY, None, ANY)] } else { resources };
            let operations: Vec<i8> = operation.iter().map(|operation| operation.number()).collect();
            let operations = if operations.is_empty() { vec![ANY] } else { operations };
            let mut filters = Vec::new();
            for (resource_type_filter, name, pattern_type_filter) in resources {
                filters.extend(operations.iter().map(|operation| DeleteAclsFilter {
                    resource_type_filter,
                    resource_name_filter: name.as_deref().map(Into::into),
                    pattern_type_filter,
                    principal_filter: principal.as_deref().map(Into::into),
                    host_filter: host.as_deref().map(Into::into),
                    operation: *operation,
                    permission_type: if deny { Permission::Deny.number() } else { ANY },
                }));
            }
            remove(filters, dry_run, &client)
        }
    }
}

type Right<'a> = (ResourceKind, &'a str, AclOperation);

/// The operations on each resource.
fn rights<'a>(
    resources: &'a Resources,
    operations: &[AclOperation],
    producer: bool,
    consumer: bool,
) -> Result<Vec<Right<'a>>, Failure> {
    let named = resources.each();
    if named.is_empty() {
        return Err(Failure::usage("name a resource: --topic, --group, --transactional-id or --cluster"));
    }
    let mut rights = Vec::new();
    for (kind, name) in named {
        let of_producers: &[Operation] = match kind {
            ResourceKind::Topic if producer => &[Operation::Write, Operation::Describe, Operation::Create],
            ResourceKind::TransactionalId if producer => &[Operation::Write, Operation::Describe],
            _ => &[],
        };
        let of_consumers: &[Operation] = match kind {
            ResourceKind::Topic if consumer => &[Operation::Read, Operation::Describe],
            ResourceKind::Group if consumer => &[Operation::Read],
            _ => &[],
        };
        let needed = of_producers.iter().chain(of_consumers).copied().map(AclOperation::One);
        let before = rights.len();
        rights.extend(operations.iter().copied().chain(needed).map(|operation| (kind, name, operation)));
        if rights.len() == before {
            let who = if producer { "producers" } else { "consumers" };
            return Err(Failure::usage(format!("{who} need no right on a {}", words(kind.name()))));
        }
        let unusual = |operation: &AclOperation| match operation {
            AclOperation::All => false,
            AclOperation::One(operation) => !kind.operations().contains(operation),
        };
        if let Some(operation) = operations.iter().find(|operation| unusual(operation)) {
            let known =
                kind.operations().iter().map(|operation| words(operation.name())).collect::<Vec<_>>().join(", ");
            let (operation, kind) = (words(operation.name()), words(kind.name()));
            return Err(Failure::usage(format!("a {kind} has no operation {operation}: there are {known} and all")));
        }
    }
    Ok(rights)
}

/// A rule as it is shown.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Shown {
    resource: String,
    name: String,
    pattern: String,
    principal: String,
    permission: String,
    operation: String,
    host: String,
}

impl Shown {
    /// Later releases may have numbers that this one does not know.
    fn new(raw: RawAcl<'_>) -> Self {
        let known = |name: Option<&str>, number: i8| name.map_or_else(|| format!("unknown ({number})"), words);
        let resource = ResourceKind::of_number(raw.resource_type).map(ResourceKind::name);
        let operation = AclOperation::of_number(raw.operation).map(AclOperation::name);
        Self {
            resource: known(resource, raw.resource_type),
            name: raw.resource_name.to_owned(),
            pattern: known(PatternType::of_number(raw.pattern_type).map(PatternType::name), raw.pattern_type),
            principal: raw.principal.to_owned(),
            permission: known(Permission::of_number(raw.permission).map(Permission::name), raw.permission),
            operation: known(operation, raw.operation),
            host: raw.host.to_owned(),
        }
    }
}

fn show(mut acls: Vec<Shown>, args: &ClientArgs) -> Result<(), Failure> {
    acls.sort();
    let mut out = io::stdout().lock();
    if args.json {
        let shown = acls.iter().map(|acl| {
            json!({
                "resource": acl.resource,
                "name": acl.name,
                "pattern": acl.pattern,
                "principal": acl.principal,
                "permission": acl.permission,
                "operation": acl.operation,
                "host": acl.host,
            })
        });
        return Ok(print_json(&mut out, &shown.collect())?);
    }
    let mut table = Table::new(&["RESOURCE", "NAME", "PATTERN", "PRINCIPAL", "PERMISSION", "OPERATION", "HOST"]);
    for Shown { resource, name, pattern, principal, permission, operation, host } in &acls {
        table.row([resource, name, pattern, principal, permission, operation, host]);
    }
    Ok(table.print(&mut out)?)
}

fn list(resources: &Resources, principal: Option<&str>, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let named = resources.each().into_iter().map(|(kind, name)| {
        let pattern = if resources.prefixed { PatternType::Prefixed.number() } else { MATCH };
        (kind.number(), Some(name), pattern)
    });
    let named: Vec<_> = named.collect();
    let filters = if named.is_empty() { vec![(ANY, None, ANY)] } else { named };
    let request = |(resource_type_filter, name, pattern_type_filter): (i8, Option<&str>, i8)| DescribeAclsRequest {
        resource_type_filter,
        resource_name_filter: name.map(Into::into),
        pattern_type_filter,
        principal_filter: principal.map(Into::into),
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    show(matching(&mut client, filters.into_iter().map(request))?, args)
}

/// The rules that match one of the filters.
fn matching(
    client: &mut Client,
    filters: impl Iterator<Item = DescribeAclsRequest>,
) -> Result<Vec<Shown>, ClientError> {
    let mut acls = Vec::new();
    for request in filters {
        let answer = client.ask(To::Any, &request)?;
        check(answer.error_code, answer.error_message.as_ref(), || "listing ACLs".into())?;
        for resource in &answer.resources {
            acls.extend(resource.acls.iter().map(|acl| {
                Shown::new(RawAcl {
                    resource_type: resource.resource_type,
                    resource_name: &resource.resource_name,
                    pattern_type: resource.pattern_type,
                    principal: &acl.principal,
                    host: &acl.host,
                    operation: acl.operation,
                    permission: acl.permission_type,
                })
            }));
        }
    }
    // Several of the resources may have the same rules.
    acls.sort();
    acls.dedup();
    Ok(acls)
}

fn add(acls: &[Acl], args: &ClientArgs) -> Result<(), Failure> {
    let creation = |acl: &Acl| AclCreation {
        resource_type: acl.pattern.kind.number(),
        resource_name: (&*acl.pattern.name).into(),
        resource_pattern_type: acl.pattern.pattern_type.number(),
        principal: acl.principal.to_string().into(),
        host: (&*acl.host).into(),
        operation: acl.operation.number(),
        permission_type: acl.permission.number(),
    };
    let request = CreateAclsRequest { creations: acls.iter().map(creation).collect() };
    args.connect()?.retry(|client| {
        let to = client.controller()?;
        for (acl, result) in acls.iter().zip(client.ask(to, &request)?.results) {
            check(result.error_code, result.error_message.as_ref(), || format!("adding {acl}"))?;
        }
        Ok(())
    })?;
    let shown = acls.iter().map(|acl| {
        Shown::new(RawAcl {
            resource_type: acl.pattern.kind.number(),
            resource_name: &acl.pattern.name,
            pattern_type: acl.pattern.pattern_type.number(),
            principal: &acl.principal.to_string(),
            host: &acl.host,
            operation: acl.operation.number(),
            permission: acl.permission.number(),
        })
    });
    show(shown.collect(), args)
}

fn remove(filters: Vec<DeleteAclsFilter>, dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let describe = |filter: DeleteAclsFilter| DescribeAclsRequest {
        resource_type_filter: filter.resource_type_filter,
        resource_name_filter: filter.resource_name_filter,
        pattern_type_filter: filter.pattern_type_filter,
        principal_filter: filter.principal_filter,
        host_filter: filter.host_filter,
        operation: filter.operation,
        permission_type: filter.permission_type,
    };
    let found = matching(&mut client, filters.iter().cloned().map(describe));
    let amount = found.as_ref().map_or_else(|_| "the rules that match".to_owned(), |acls| counted(acls.len(), "rule"));
    dry_run.announce(&mut client, &format!("remove {amount}"))?;
    if dry_run.is_on {
        return show(found?, args);
    }
    let request = DeleteAclsRequest { filters };
    let mut removed = Vec::new();
    client.retry(|client: &mut Client| -> Result<(), ClientError> {
        removed.clear();
        let to = client.controller()?;
        for result in client.ask(to, &request)?.filter_results {
            check(result.error_code, result.error_message.as_ref(), || "removing ACLs".into())?;
            removed.extend(result.matching_acls.iter().map(|acl| {
                Shown::new(RawAcl {
                    resource_type: acl.resource_type,
                    resource_name: &acl.resource_name,
                    pattern_type: acl.pattern_type,
                    principal: &acl.principal,
                    host: &acl.host,
                    operation: acl.operation,
                    permission: acl.permission_type,
                })
            }));
        }
        Ok(())
    })?;
    if removed.is_empty() && !args.json {
        writeln!(io::stderr(), "no rule matches: `chronik acl list` shows all")?;
        return Ok(());
    }
    show(removed, args)
}
