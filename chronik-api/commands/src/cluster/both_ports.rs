//! The options of commands that read the state from an admin port and change it over a listener for clients.

use super::admin::{DEFAULT_ADMIN, Endpoint};
use crate::ClientArgs;
use crate::output::Failure;
use chronik_client::Client;
use chronik_client::status::Status;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub(super) struct BothPorts {
    /// A node's admin address, which reports the state; with https:// in front if admin.tls is set there
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_ADMIN, env = "CHRONIK_ADMIN")]
    pub admin: String,
    /// A file with the token of the admin endpoint (admin.token_file)
    #[arg(long, value_name = "FILE", env = "CHRONIK_ADMIN_TOKEN_FILE")]
    admin_token_file: Option<PathBuf>,
    /// The certificate authority of the admin endpoint (PEM)
    #[arg(long, value_name = "FILE", env = "CHRONIK_ADMIN_CA")]
    admin_ca: Option<PathBuf>,
    #[command(flatten)]
    pub client: ClientArgs,
}

impl BothPorts {
    pub fn endpoint(&self) -> Endpoint<'_> {
        let (token_file, ca) = (self.admin_token_file.as_deref(), self.admin_ca.as_deref());
        Endpoint {
            address: &self.admin,
            token_file,
            ca,
            seconds: self.client.timeout.as_secs().max(1) as u16,
            prefix: "admin-",
        }
    }

    /// Connects to the cluster that `status` is of. Refuses another one.
    pub fn connect(&self, status: &Status) -> Result<Client, Failure> {
        let mut client = self.client.connect()?;
        if client.metadata(Some(&[]), false)?.cluster_id.as_deref() != status.cluster_id.as_deref() {
            let (bootstrap, admin) = (client.bootstrapped_at(), &self.admin);
            return Err(Failure::usage(format!(
                "--bootstrap {bootstrap} and --admin {admin} belong to different clusters"
            )));
        }
        Ok(client)
    }
}
