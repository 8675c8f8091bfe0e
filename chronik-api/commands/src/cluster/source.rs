//! Where `status`, `health`, `check-links`, `transport` and `upgrade` get the state of the cluster from: a listener for clients, or the
//! admin port, which also answers while a node is not ready.
//!
//! **Invariant:** the token of the admin port goes only to the admin port, and a login only to listeners for clients.

use super::admin::Endpoint;
use super::fallback::Unreached;
use crate::ClientArgs;
use crate::security::variable;
use chronik_admin::failure::{Failure, note};
use chronik_client::{Client, ClientError, To};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::{ClusterStatus, Operation};
use chronik_wire::status::Status;
use clap::{Arg, Args};
use serde::de::DeserializeOwned;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Once;

const DEFAULT_ADMIN: &str = "127.0.0.1:9644";
const VARIABLES: [&str; 3] = ["CHRONIK_ADMIN", "CHRONIK_ADMIN_TOKEN_FILE", "CHRONIK_ADMIN_CA"];

#[derive(Args, Debug)]
pub(super) struct SourceArgs {
    /// Ask this admin port for the state, also of a node that is not ready; with https:// in front if admin.tls is set there
    /// [env: CHRONIK_ADMIN] [default if no cluster is named: 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// A file with the token of the admin endpoint (admin.token_file) [env: CHRONIK_ADMIN_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
    /// The certificate authority of the admin endpoint (PEM) [env: CHRONIK_ADMIN_CA]
    #[arg(long, value_name = "FILE")]
    admin_ca: Option<PathBuf>,
    #[command(flatten)]
    pub client: ClientArgs,
}

/// The options of the commands that change nothing.
#[derive(Args, Debug)]
#[command(mut_arg("timeout", |timeout| timeout.default_value("5s")))]
#[command(mut_arg("token_file", |file| or_for_admin(file, "--admin-token-file")))]
#[command(mut_arg("ca", |file| or_for_admin(file, "--admin-ca")))]
pub struct LookArgs {
    #[command(flatten)]
    pub(super) source: SourceArgs,
}

fn or_for_admin(option: Arg, other: &str) -> Arg {
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    option.help(format!("{help}. Without an option for a cluster or a login, it means {other}"))
}

impl LookArgs {
    pub(super) fn open(&self) -> Result<Source<'_>, Failure> {
        let client = &self.source.client;
        self.source.open_with(!client.names_cluster() && !client.has_login())
    }
}

impl SourceArgs {
    pub fn open(&self) -> Result<Source<'_>, Failure> {
        self.open_with(false)
    }

    /// With `short`, `--token-file` and `--ca` are options for the admin port.
    fn open_with(&self, short: bool) -> Result<Source<'_>, Failure> {
        let (args, security) = (&self.client, &self.client.security);
        let [token_file, ca] = [(&self.admin_token_file, &security.token_file), (&self.admin_ca, &security.ca)]
            .map(|(long_option, short_option)| long_option.clone().or(short_option.clone().filter(|_| short)));
        let names_admin = self.admin.is_some() || token_file.is_some() || ca.is_some();
        let names_listener =
            args.names_cluster() || args.has_login() || security.token_file.is_some() || security.ca.is_some();
        let variables = VARIABLES.map(variable);
        // Options rank before variables and the profile in use. At the same rank, the admin port comes first.
        let operates =
            !names_admin && (names_listener || (variables.iter().all(Option::is_none) && args.has_cluster()));
        let [address, token_variable, ca_variable] = variables;
        let admin = Endpoint {
            address: self.admin.clone().or(address).unwrap_or_else(|| DEFAULT_ADMIN.into()),
            token_file: token_file.or(token_variable.map(Into::into)),
            ca: ca.or(ca_variable.map(Into::into)),
            timeout: args.timeout,
            prefix: if short { "" } else { "admin-" },
        };
        let mut source = Source { args, admin, client: None, node: None, unconfirmed: None };
        if operates {
            match args.connect() {
                Ok(client) => (source.client, source.node) = (Some(client), Some(To::Any)),
                Err(why) => match args.bootstrap_of_variables().filter(|_| !names_listener) {
                    Some(bootstrap) => source.fall_back(Unreached { bootstrap, why })?,
                    None => return Err(why.with_hint("A node that is not ready answers at --admin HOST:PORT.")),
                },
            }
        }
        Ok(source)
    }
}

pub(super) struct Source<'a> {
    args: &'a ClientArgs,
    admin: Endpoint,
    client: Option<Client>,
    /// The node that gets the operations. `None` if the admin port is asked.
    node: Option<To>,
    /// The cluster that the admin port answers for, until its status has shown that it can be that cluster.
    unconfirmed: Option<Unreached>,
}

impl Source<'_> {
    /// Uses the admin port in place of the named cluster, unless it belongs to another one.
    fn fall_back(&mut self, named: Unreached) -> Result<(), Failure> {
        let text = format!("{}\nThe admin port at {} is asked instead.", named.why.text(), self.admin.address);
        self.unconfirmed = Some(named);
        // A broker that is starting has no status, but reports its health. The command's own request shows other failures.
        if let Ok(status) = self.admin.get::<Status>("/cluster", ClusterStatus::TAKES) {
            self.confirm_with(&status)?;
        }
        // A command that waits tries again and again.
        static PRINTED: Once = Once::new();
        PRINTED.call_once(|| note(&text));
        Ok(())
    }

    /// Fails if the admin port has answered for another cluster than the named one. Its node may have got ready since the opening.
    pub fn confirm(&mut self) -> Result<(), Failure> {
        if self.unconfirmed.is_none() {
            return Ok(());
        }
        let status: Status = self.admin.get("/cluster", ClusterStatus::TAKES)?;
        self.confirm_with(&status)
    }

    fn confirm_with(&mut self, status: &Status) -> Result<(), Failure> {
        if let Some(named) = &self.unconfirmed {
            named.check(&self.admin.address, status)?;
        }
        if status.cluster_id.is_some() {
            self.unconfirmed = None;
        }
        Ok(())
    }

    pub fn status<T: DeserializeOwned>(&mut self) -> Result<T, Failure> {
        self.ask(&ClusterStatus {}, "/cluster", "asking for the status")
    }

    /// Runs an operation, or gets the same from `path` of the admin port. That port also serves if no node has the operation, or
    /// if the user lacks the right.
    pub fn ask<O: Operation, T: DeserializeOwned>(
        &mut self,
        request: &O,
        path: &str,
        doing: &str,
    ) -> Result<T, Failure> {
        if let (Some(client), Some(node)) = (&mut self.client, &mut self.node) {
            let why = match operate(client, node, request, doing) {
                Ok(report) => {
                    return serde_json::from_value(json!(report)).map_err(|why| Failure::failed(why.to_string()));
                }
                Err(why) => why,
            };
            if !matches!(why.code(), Some(ErrorCode::UNSUPPORTED_VERSION | ErrorCode::CLUSTER_AUTHORIZATION_FAILED)) {
                return Err(why.into());
            }
            self.node = None;
            let status = self.admin.get("/cluster", O::TAKES);
            if let Err(other) = status.and_then(|status| self.client(&status).map(drop)) {
                let why = Failure::from(why);
                return Err(Failure::failed(format!(
                    "{}\n  The admin port cannot replace it: {}",
                    why.text(),
                    other.text()
                )));
            }
        }
        let answer = self.admin.get(path, O::TAKES)?;
        self.confirm()?;
        Ok(answer)
    }

    /// The client, and the node that gets its operations. `None` if the admin port is asked.
    pub fn listener(&mut self) -> Option<(&mut Client, &mut To)> {
        self.client.as_mut().zip(self.node.as_mut())
    }

    pub fn admin(&self) -> &Endpoint {
        &self.admin
    }

    /// Another admin port, with the same token and authority.
    pub fn admin_at(&self, address: &str) -> Endpoint {
        let Endpoint { token_file, ca, timeout, prefix, .. } = &self.admin;
        Endpoint { address: address.into(), token_file: token_file.clone(), ca: ca.clone(), timeout: *timeout, prefix }
    }

    /// A client of the cluster that `status` is of. Refuses another one.
    pub fn client(&mut self, status: &Status) -> Result<&mut Client, Failure> {
        let client = self.client.take().map_or_else(|| self.args.connect(), Ok)?;
        let client = self.client.insert(client);
        if self.node.is_none()
            && client.metadata(Some(&[]), false)?.cluster_id.as_deref() != status.cluster_id.as_deref()
        {
            let (bootstrap, admin) = (client.bootstrapped_at(), &self.admin.address);
            return Err(Failure::usage(format!(
                "--bootstrap {bootstrap} and --admin {admin} belong to different clusters"
            )));
        }
        Ok(client)
    }
}

/// During an upgrade, only some nodes have the operation. The first of them replaces `node`.
pub(super) fn operate<O: Operation>(
    client: &mut Client,
    node: &mut To,
    request: &O,
    doing: &str,
) -> Result<O::Report, ClientError> {
    let answer = client.retry_anywhere(|client| client.operate_at(*node, request, doing));
    if answer.as_ref().is_err_and(|why| why.code() == Some(ErrorCode::UNSUPPORTED_VERSION)) {
        for other in client.metadata(Some(&[]), false)?.brokers {
            match client.operate_at(To::Node(other.node_id), request, doing) {
                Err(why) if why.code().is_none_or(|code| code == ErrorCode::UNSUPPORTED_VERSION) => {}
                answer => {
                    *node = To::Node(other.node_id);
                    return answer;
                }
            }
        }
    }
    answer
}
