//! `chronik user logout`: ends a user's sessions of the console.

use crate::ClientArgs;
use crate::names::Users;
use crate::output::{Failure, counted};
use chronik_client::operations::{LogOutUser, Operation};
use chronik_client::{Client, ClientError};
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
pub struct LogoutArgs {
    /// The user, such as alice, or sso:alice after single sign-on
    name: String,
    #[command(flatten)]
    client: ClientArgs,
}

/// Returns the number of sessions that it has ended. The name may be written like `User:alice`.
pub fn log_out(client: &mut Client, typed: &str) -> Result<usize, ClientError> {
    let meant = Users::default().name(typed);
    let name = if meant == typed { typed } else { Users::ask(client).name(typed) };
    let (doing, request) = (format!("logging out user {name}"), LogOutUser { user: name.to_owned() });
    client.retry_at(LogOutUser::PLACE, |client, to| client.operate_at(to, &request, &doing))
}

pub fn run(LogoutArgs { name, client: args }: &LogoutArgs) -> Result<(), Failure> {
    let ended = log_out(&mut args.connect()?, name)?;
    let text = match ended {
        0 => format!("user {name} has no session of the console"),
        _ => format!("ended {} of user {name}", counted(ended, "session")),
    };
    args.say(json!({ "user": name, "ended": ended }), &text)
}
