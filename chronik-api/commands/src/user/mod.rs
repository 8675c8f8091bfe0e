//! `chronik user create|rotate|list|describe|logout|demote|delete`: the users that clients authenticate as with SCRAM or PLAIN.

mod logout;
mod revocation;
mod rotate;
pub mod verifier;

use super::announce::DryRun;
use super::output::{self, Table};
use super::{ClientArgs, password};
use chronik_admin::failure::Failure;
use chronik_admin::user::plan::{self, NewPassword};
use chronik_admin::user::super_users;
use chronik_admin::user::{self, described, mechanisms, new_salt, to_json};
use chronik_client::Client;
use chronik_core::metadata::controller::FirstUser;
use chronik_core::security::{ITERATIONS_MAX, ITERATIONS_MIN, ScramCredential, ScramMechanism};
use chronik_proto_kafka::api::describe_user_scram_credentials::DescribeUserScramCredentialsResult;
use chronik_wire::scram;
use clap::{Args, Subcommand};
use serde_json::json;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user, or change its password
    Create(CreateArgs),
    /// Change a user's password, and keep the old one valid for some time
    Rotate(rotate::RotateArgs),
    /// List users
    List {
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Show the mechanisms of a user
    Describe {
        /// The user
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// End a user's sessions of the console, on all nodes. The user can log in again
    Logout(logout::LogoutArgs),
    /// Take the rights of a super user away. The user keeps its password and its ACLs
    Demote {
        /// The user
        name: String,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Delete users, and end their connections, delegation tokens and rights as super users. Their ACLs stay
    Delete {
        /// The users
        #[arg(required = true)]
        names: Vec<String>,
        #[command(flatten)]
        dry_run: DryRun,
        #[command(flatten)]
        client: ClientArgs,
    },
}

#[derive(Args, Debug)]
pub struct CreateArgs {
    /// The name that the user logs in with
    name: String,
    /// Read the password from this file; - is standard input. A line end at the end of the file does not belong to the
    /// password. Without this option, the terminal asks for it
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// SCRAM mechanisms that the user can authenticate with. With any of them, PLAIN is possible, too
    #[arg(long, value_delimiter = ',', value_parser = mechanism, default_value = "SCRAM-SHA-256,SCRAM-SHA-512")]
    mechanisms: Vec<ScramMechanism>,
    /// Iterations of the hash. More make it slower to guess passwords, and to log in
    #[arg(long, default_value_t = ITERATIONS_MAX, value_parser = clap::value_parser!(u32).range(i64::from(ITERATIONS_MIN)..=i64::from(ITERATIONS_MAX)))]
    iterations: u32,
    /// Allow the user to do everything (super.users)
    #[arg(long = "super")]
    is_super: bool,
    /// Write the user to this file instead, for the first start of a cluster: chronik serve --first-user FILE
    #[arg(long, value_name = "FILE")]
    verifier: Option<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

fn mechanism(name: &str) -> Result<ScramMechanism, String> {
    let known = ScramMechanism::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name));
    known.ok_or_else(|| "write SCRAM-SHA-256 or SCRAM-SHA-512".into())
}

pub fn run(command: UserCommand) -> Result<(), Failure> {
    match command {
        UserCommand::Create(args) => create(&args),
        UserCommand::Rotate(args) => rotate::run(&args),
        UserCommand::Logout(args) => logout::run(&args),
        UserCommand::List { client: args } => args.read(|client| list(client, &args)),
        UserCommand::Describe { name, client: args } => args.read(|client| describe(client, &name, &args)),
        UserCommand::Delete { names, dry_run, client } => revocation::run_delete(&names, dry_run, &client),
        UserCommand::Demote { name, client } => revocation::run_demote(&name, &client),
    }
}

fn credentials(
    password: &str,
    mechanisms: &[ScramMechanism],
    iterations: u32,
) -> Result<Vec<(ScramMechanism, ScramCredential)>, Failure> {
    let stored = |&mechanism: &ScramMechanism| {
        let salt = new_salt()?;
        let salted_password = scram::salt_password(mechanism, password.as_bytes(), &salt, iterations);
        Ok((mechanism, scram::credential(mechanism, &salted_password, &salt, iterations)))
    };
    mechanisms.iter().map(stored).collect()
}

fn create(args: &CreateArgs) -> Result<(), Failure> {
    if let Some(path) = &args.verifier {
        plan::check_name(&args.name, false, args.is_super)?;
        let password = password::new(args.new_password_file.as_deref(), &args.name)?;
        let credentials = credentials(&password, &args.mechanisms, args.iterations)?;
        verifier::write(path, &FirstUser { name: args.name.clone(), is_super: args.is_super, credentials })?;
        let (name, path) = (&args.name, path.display());
        return output::line(&format!(
            "user {name} written to {path}. Start the first node, or all voters of a cluster, with --first-user {path}"
        ));
    }
    // A missing broker is reported before somebody types a password.
    let mut client = args.client.connect()?;
    let plan = NewPassword::plan(&mut client, &args.name, &args.mechanisms, args.iterations);
    plan.check_name(args.is_super)?;
    let password = password::new(args.new_password_file.as_deref(), &args.name)?;
    let exists = plan.exists();
    // The new password ends this connection if it is that user's.
    if args.is_super && exists {
        super_users::make_super_user(&mut client, &args.name)?;
    }
    let done = plan.apply(&mut client, &password)?;
    if args.is_super && !exists {
        super_users::make_super_user(&mut client, &args.name)?;
    }
    args.client.say(json!({ "user": args.name }), &done)
}

fn list(mut client: Client, args: &ClientArgs) -> Result<(), Failure> {
    let mut users = described(&mut client, None)?;
    users.sort_by(|one, other| one.user.cmp(&other.user));
    let row = |user: &DescribeUserScramCredentialsResult| {
        let names: Vec<String> = mechanisms(user).into_iter().map(|(name, _)| name).collect();
        json!({ "user": *user.user, "mechanisms": names.join(", "), "until": user::old_until(user) })
    };
    let has_old = users.iter().any(|user| user::old_until(user).is_some());
    let columns = [("USER", "user"), ("MECHANISMS", "mechanisms"), ("OLD PASSWORD VALID UNTIL", "until")];
    let table = Table::of(&users.iter().map(row).collect::<Vec<_>>(), &columns[..if has_old { 3 } else { 2 }]);
    args.show(users.iter().map(to_json).collect(), &table)
}

fn describe(mut client: Client, name: &str, args: &ClientArgs) -> Result<(), Failure> {
    let users = described(&mut client, Some(name))?;
    let mut table = Table::new(&["MECHANISM", "#ITERATIONS"]);
    for (mechanism, iterations) in users.iter().flat_map(mechanisms) {
        table.row([&mechanism, &iterations]);
    }
    args.show(users.first().map(to_json).unwrap_or_default(), &table)?;
    if let Some(until) = users.iter().find_map(user::old_until).filter(|_| !args.json) {
        output::line("")?;
        output::line(&format!("The user also has an old password, which is valid until {until}."))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_admin::user::what_was_done;
    use chronik_client::ClientError;
    use chronik_proto_kafka::ErrorCode;
    use chronik_proto_kafka::api::describe_user_scram_credentials::CredentialInfo;

    #[test]
    fn a_changed_password_is_not_called_a_new_user() {
        let both = [ScramMechanism::Sha256, ScramMechanism::Sha512];
        let info = |mechanism: ScramMechanism| CredentialInfo { mechanism: mechanism.number(), ..Default::default() };
        let known =
            DescribeUserScramCredentialsResult { credential_infos: both.map(info).into(), ..Default::default() };
        let refused = |code| Err(ClientError::Refused { doing: String::new(), code, message: None });
        let said = |changed, before| what_was_done("alice", changed, before);
        assert_eq!(said(&both, refused(ErrorCode::RESOURCE_NOT_FOUND)), "user alice created");
        assert!(said(&both, Ok(vec![known.clone()])).contains("existed already"));
        assert!(said(&both[..1], Ok(vec![known])).contains("still the former one with SCRAM-SHA-512"));
        assert!(!said(&both, refused(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)).contains("created"));
    }
}
