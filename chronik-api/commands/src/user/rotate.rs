//! `chronik user rotate`: changes a password, and keeps the old one valid for some time, so that clients can change one after the
//! other.
//!
//! SCRAM tells a client the salt and the iterations before the client shows which password it has. So the new password is hashed
//! with those of the old one.

use crate::{ClientArgs, password};
use chronik_admin::failure::Failure;
use chronik_admin::user::{alter, described, old_until, upsertion};
use chronik_admin::values;
use chronik_core::metadata::controller::OLD_PASSWORD_MAX;
use chronik_core::security::ScramMechanism;
use chronik_proto_kafka::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialUpsertion,
};
use chronik_proto_kafka::api::describe_user_scram_credentials::CredentialInfo;
use clap::Args;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args, Debug)]
pub struct RotateArgs {
    /// The user
    name: String,
    /// How long the old password stays valid, such as 1h or 7d; at most 90d
    #[arg(long = "for", value_name = "TIME", value_parser = time)]
    keep_old: Duration,
    /// Read the new password from this file; - is standard input. Without this option, the terminal asks for it
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

fn time(text: &str) -> Result<Duration, String> {
    let valid = Some(values::span(text)?).filter(|time| (Duration::from_secs(1)..=OLD_PASSWORD_MAX).contains(time));
    valid.ok_or_else(|| "write a time from 1s to 90d, such as 1h".into())
}

pub(super) fn run(args: &RotateArgs) -> Result<(), Failure> {
    let mut client = args.client.connect()?;
    let users = described(&mut client, Some(&args.name))?;
    let present: Vec<&CredentialInfo> = users.iter().flat_map(|user| &user.credential_infos).collect();
    if present.iter().any(|info| info.salt.is_empty()) {
        return Err(Failure::failed(format!(
            "the old password of {} cannot stay valid: this needs a broker of chronik\n  \
             Change the password at once: chronik user create {}",
            args.name, args.name
        )));
    }
    if let Some(until) = users.iter().find_map(old_until) {
        return Err(Failure::failed(format!(
            "{} already has an old password that is valid until {until}\n  Wait until then, or set a single password at once: chronik \
             user create {}",
            args.name, args.name
        )));
    }
    let password = password::new(args.new_password_file.as_deref(), &args.name)?;
    let keep_old_ms = i64::try_from(args.keep_old.as_millis()).unwrap_or(i64::MAX);
    let hashed = |info: &CredentialInfo| {
        let (mechanism, iterations) = (ScramMechanism::by_number(info.mechanism)?, info.iterations.try_into().ok()?);
        let plain = upsertion(&args.name, &password, mechanism, &info.salt, iterations);
        Some(ScramCredentialUpsertion { keep_old_ms, ..plain })
    };
    let upsertions = present.into_iter().map(hashed).collect::<Option<Vec<_>>>().ok_or_else(|| {
        Failure::failed(format!(
            "{} has a mechanism that this release does not know: use the one of the cluster",
            args.name
        ))
    })?;
    alter(&mut client, &AlterUserScramCredentialsRequest { upsertions, ..Default::default() }, "changing")?;
    let until = described(&mut client, Some(&args.name))?.iter().find_map(old_until).unwrap_or_default();
    let line = format!("user {} has a new password. The old one is valid until {until}", args.name);
    args.client.say(json!({ "user": args.name, "old_password_until": until }), &line)
}
