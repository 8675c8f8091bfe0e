//! `chronik user logout`: ends a user's sessions of the console.

use crate::ClientArgs;
use chronik_admin::failure::Failure;
use chronik_admin::text::counted;
use chronik_admin::user::log_out;
use clap::Args;
use serde_json::json;

#[derive(Args, Debug)]
pub struct LogoutArgs {
    /// The user, such as alice, or sso:alice after single sign-on
    name: String,
    #[command(flatten)]
    client: ClientArgs,
}

pub fn run(LogoutArgs { name, client: args }: &LogoutArgs) -> Result<(), Failure> {
    let ended = log_out(&mut args.connect()?, name)?;
    let text = match ended {
        0 => format!("user {name} has no session of the console"),
        _ => format!("ended {} of user {name}", counted(ended, "session")),
    };
    args.say(json!({ "user": name, "ended": ended }), &text)
}
