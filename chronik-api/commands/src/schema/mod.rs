//! `chronik schema`: the subjects and schemas of a registry.
//!
//! - [`show`]: `list|get`. [`register`]: `register|check`. [`change`]: `delete|configure`. [`copy`]: `import|export`.
//! - [`registry`]: where requests go. [`address`], [`http`]: a registry at a URL.
//! - [`chronik_admin::schema`]: checks and registers a schema, and follows references.
//! - [`contexts`]: the context of a topic, for `produce` and `consume`. [`ids`]: the ids that a mirror leaves to its source.

pub(crate) mod address;
mod change;
pub(crate) mod contexts;
pub(crate) mod copy;
mod http;
pub(crate) mod ids;
mod register;
pub(crate) mod registry;
mod show;

use crate::ClientArgs;
use address::{AddressArgs, REGISTRY};
use chronik_admin::failure::Failure;
use chronik_wire::schemas::parse_version;
use clap::{Args, Subcommand};
use registry::Registry;

#[derive(Debug, Subcommand)]
pub enum SchemaCommand {
    /// List the subjects with their latest versions, or the versions of one subject
    List(show::ListArgs),
    /// Print a schema
    Get(show::GetArgs),
    /// Add the schema in a file to a subject, unless the subject has it
    Register(register::FileArgs),
    /// Check whether a subject would accept the schema in a file, without changing anything
    ///
    /// The exit code is 0 if it would, 3 if the schema is incompatible or invalid, 1 if the registry could not be asked, and 2
    /// for wrong arguments.
    Check(register::CheckArgs),
    /// Delete a subject, or one of its versions
    ///
    /// Records that name its schemas can still be read, unless --permanent is given.
    Delete(change::DeleteArgs),
    /// Show or change the compatibility level and the mode of a subject, of a context, or the global ones
    Configure(change::ConfigureArgs),
    /// Copy all schemas from another registry, or from its topic, with their ids
    ///
    /// It changes nothing if an id or a version would get a second content. The command can be interrupted and repeated.
    Import(Box<copy::ImportArgs>),
    /// Copy all schemas to another registry, with their ids
    ///
    /// It changes nothing if an id or a version would get a second content. The command can be interrupted and repeated.
    Export(Box<copy::ExportArgs>),
}

pub fn run(command: SchemaCommand) -> Result<(), Failure> {
    match command {
        SchemaCommand::List(args) => args.registry.read(|registry| show::list(registry, &args)),
        SchemaCommand::Get(args) => args.registry.read(|registry| show::get(registry, &args)),
        SchemaCommand::Register(args) => register::register(&args),
        SchemaCommand::Check(args) => register::check(&args),
        SchemaCommand::Delete(args) => change::delete(&args),
        SchemaCommand::Configure(args) => change::configure(&args),
        SchemaCommand::Import(args) => copy::import(&args),
        SchemaCommand::Export(args) => copy::export(&args),
    }
}

/// The options that name the registry.
#[derive(Args, Debug)]
struct RegistryArgs {
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    address: AddressArgs<REGISTRY>,
}

impl RegistryArgs {
    fn open(&self) -> Result<Registry, Failure> {
        Registry::alone(&self.address.0, &self.client)
    }

    /// For a command that prints the state of the registry. See [`ClientArgs::read`].
    fn read(&self, print: impl FnOnce(Registry) -> Result<(), Failure>) -> Result<(), Failure> {
        let address = &self.address.0;
        if address.url.is_some() {
            return print(self.open()?);
        }
        address.refuse_without(&format!("--{} URL", address.option))?;
        self.client.read(|client| print(Registry::of_cluster(client)?))
    }
}

/// Parses the option for a version.
pub(crate) fn version(text: &str) -> Result<i32, &'static str> {
    parse_version(text).map_err(|_| "write a number from 1, or latest")
}

/// Parses a subject. An empty one, as from a variable that is not set, would stand for all subjects in some routes.
fn subject(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("the subject is empty") } else { Ok(text.to_owned()) }
}

/// What stands before the subjects of a context. Its name may be written as `name`, `.name` or `:.name:`.
pub(crate) fn in_context(name: Option<&str>) -> String {
    let name = name.unwrap_or_default().trim_matches(':');
    chronik_wire::schemas::subject::join(name.strip_prefix('.').unwrap_or(name), "")
}
