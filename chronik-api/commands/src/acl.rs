//! `chronik acl list|add|remove`.

use super::ClientArgs;
use super::announce::DryRun;
use super::output::Table;
use chronik_admin::acl::plan::{Addition, Shown};
use chronik_admin::acl::{ANY, MATCH, create, filter, host, matching, may_hide, operation, principal, raw_rules};
use chronik_admin::failure::{self, Failure};
use chronik_admin::names::{Users, resource_doubt};
use chronik_admin::plans::Remark;
use chronik_admin::text::counted;
use chronik_client::{Client, ClientError, Role, To, check};
use chronik_core::security::acl::{Acl, AclOperation, PatternType, Permission, RawAcl, ResourcePattern, WILDCARD};
use chronik_core::security::{Resource, ResourceKind};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::delete_acls::{DeleteAclsFilter, DeleteAclsRequest};
use clap::{Args, Subcommand};
use serde_json::json;
use std::collections::BTreeSet;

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

    fn patterns(&self) -> Vec<ResourcePattern> {
        let pattern = |(kind, name): (ResourceKind, &str)| ResourcePattern {
            kind,
            pattern_type: self.pattern_type(kind),
            name: name.into(),
        };
        self.each().into_iter().map(pattern).collect()
    }

    /// Narrows a filter to each of the resources, if there are any.
    fn filters(&self, filter: DeleteAclsFilter, pattern: impl Fn(ResourceKind) -> i8) -> Vec<DeleteAclsFilter> {
        let narrowed = |(kind, name): (ResourceKind, &str)| DeleteAclsFilter {
            resource_type_filter: kind.number(),
            resource_name_filter: Some(name.into()),
            pattern_type_filter: pattern(kind),
            ..filter.clone()
        };
        let named: Vec<_> = self.each().into_iter().map(narrowed).collect();
        if named.is_empty() { vec![filter] } else { named }
    }

    /// The cluster has only one name.
    fn pattern_type(&self, kind: ResourceKind) -> PatternType {
        if self.prefixed && kind != ResourceKind::Cluster { PatternType::Prefixed } else { PatternType::Literal }
    }
}

/// Says that a result may lack topics, if the brokers check rights.
pub fn warn_of_hidden_topics(client: &mut Client) {
    if may_hide(client) {
        failure::note("Only the topics that this user may describe are included.");
    }
}

/// Says that a list is empty. Brokers leave out what a client may not describe, so without rights for everything there may
/// be more.
pub fn say_none(client: &mut Client, what: &str, advice: &str) -> Result<(), Failure> {
    let hidden = (" that this user may see", "An administrator can allow more with `chronik acl add`.");
    let (seen, advice) = if may_hide(client) { hidden } else { ("", advice) };
    failure::note(&format!("There are no {what}{seen}. {advice}"));
    Ok(())
}

pub fn run(command: AclCommand) -> Result<(), Failure> {
    match command {
        AclCommand::List { resources, principal, client: args } => {
            let pattern = if resources.prefixed { PatternType::Prefixed.number() } else { MATCH };
            let filters = resources.filters(filter(principal.as_deref()), |_| pattern);
            args.read(|mut client| show(matching(&mut client, &filters)?, &args))
        }
        AclCommand::Add { principal, operation, producer, consumer, resources, host, deny, client } => {
            let patterns = resources.patterns();
            let addition =
                Addition { principals: principal, patterns, operations: operation, producer, consumer, host, deny };
            add(&addition, &client)
        }
        AclCommand::Remove { resources, principal, operation, host, deny, all, dry_run, client } => {
            let is_selective =
                !resources.each().is_empty() || principal.is_some() || !operation.is_empty() || host.is_some() || deny;
            if is_selective == all {
                return Err(Failure::usage(
                    "say which rules to remove, for example with --principal or --topic, or use --all alone",
                ));
            }
            let mut filter = filter(principal.as_deref());
            filter.host_filter = host.map(Into::into);
            filter.permission_type = if deny { Permission::Deny.number() } else { ANY };
            let operations = operation.iter().map(|one| one.number()).chain(operation.is_empty().then_some(ANY));
            let filters = operations.map(|operation| DeleteAclsFilter { operation, ..filter.clone() });
            let filters = filters.flat_map(|it| resources.filters(it, |kind| resources.pattern_type(kind).number()));
            remove(filters.collect(), dry_run, &client)
        }
    }
}

fn show(mut acls: Vec<Shown>, args: &ClientArgs) -> Result<(), Failure> {
    acls.sort();
    // Options may overlap, as --producer and --consumer do.
    acls.dedup();
    let mut table = Table::new(&["RESOURCE", "NAME", "PATTERN", "PRINCIPAL", "PERMISSION", "OPERATION", "HOST"]);
    for Shown { resource, name, pattern, principal, permission, operation, host } in &acls {
        table.row([resource, name, pattern, principal, permission, operation, host]);
    }
    args.show(json!(acls), &table)
}

/// All rules that a broker knows; `None` if it checks no rights. A rule that this release would refuse is a message instead.
pub(crate) fn all_rules(client: &mut Client, to: To) -> Result<Option<Vec<Result<Acl, String>>>, ClientError> {
    let answer = client.ask(to, &filter(None))?;
    if ErrorCode(answer.error_code) == ErrorCode::SECURITY_DISABLED {
        return Ok(None);
    }
    check(answer.error_code, answer.error_message.as_ref(), || "listing ACLs".into())?;
    let refused = |raw: RawAcl<'_>, why| {
        format!("an ACL of {} on {} is not valid in chronik: {why}", raw.principal, raw.resource_name)
    };
    Ok(Some(raw_rules(&answer).map(|raw| Acl::new(raw).map_err(|why| refused(raw, why))).collect()))
}

/// The valid ones of [`all_rules`].
pub(crate) fn rules(client: &mut Client, to: To) -> Result<Option<Vec<Acl>>, ClientError> {
    Ok(all_rules(client, to)?.map(|rules| rules.into_iter().flatten().collect()))
}

fn add(addition: &Addition, args: &ClientArgs) -> Result<(), Failure> {
    // Wrong options are reported before a missing broker.
    addition.plan(&Users::default())?;
    let mut client = args.connect()?;
    let users = Users::ask(&mut client);
    let acls = addition.plan(&users)?;
    let doubts = acls.iter().flat_map(|acl| [users.doubt(&acl.principal), resource_doubt(&acl.pattern)]);
    let doubts = BTreeSet::from_iter(doubts.flatten());
    doubts.into_iter().for_each(|doubt| Remark::Warning(doubt).print());
    create(&mut client, &acls)?;
    show(acls.iter().map(Shown::from).collect(), args)
}

fn remove(mut filters: Vec<DeleteAclsFilter>, dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect_current()?;
    let mut found = matching(&mut client, &filters);
    // `acl add` has removed the spaces at the ends of names.
    if found.as_ref().is_ok_and(Vec::is_empty) {
        let names = filters.iter_mut().flat_map(|it| [&mut it.resource_name_filter, &mut it.principal_filter]);
        names.flatten().for_each(|name| *name = name.trim().into());
        found = matching(&mut client, &filters);
    }
    let amount = found.as_ref().map_or_else(|_| "the rules that match".to_owned(), |acls| counted(acls.len(), "rule"));
    dry_run.announce(&mut client, &format!("remove {amount}"))?;
    if dry_run.is_on {
        return show(found?, args);
    }
    let removed = client.call(Role::Controller, &DeleteAclsRequest { filters }, |answer| {
        let mut removed = Vec::new();
        for result in answer.filter_results {
            check(result.error_code, result.error_message.as_ref(), || "removing ACLs".into())?;
            for acl in &result.matching_acls {
                let resource = (acl.resource_type, &*acl.resource_name, acl.pattern_type);
                removed.push(Shown::new(resource, &acl.principal, &acl.host, acl.operation, acl.permission_type));
            }
        }
        Ok(removed)
    })?;
    if removed.is_empty() && !args.json {
        failure::note("no rule matches: `chronik acl list` shows all");
        return Ok(());
    }
    show(removed, args)
}
