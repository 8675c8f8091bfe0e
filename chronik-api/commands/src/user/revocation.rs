//! `chronik user delete` and `chronik user demote`. [`chronik_admin::user::revocation`] makes the changes.

use crate::announce::DryRun;
use crate::{ClientArgs, output};
use chronik_admin::failure::{self, Failure};
use chronik_admin::plans::Remark;
use chronik_admin::text::counted;
use chronik_admin::user::revocation::{Deletion, demote, still_configured};
use chronik_core::metadata::controller::users::Revoked;
use chronik_core::security::Principal;
use serde_json::json;

pub(super) fn run_demote(name: &str, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect()?;
    let users = chronik_admin::names::Users::ask(&mut client);
    let name = users.name(name);
    let revoked = demote(&mut client, name)?;
    match (still_configured(&revoked).pop(), revoked.demoted.is_empty()) {
        (Some(why), _) => Err(Failure::failed(why)),
        (None, true) if users.doubt(&Principal::user(name)).is_some() => {
            Err(Failure::failed(format!("there is no user {name}. `chronik user list` shows all")))
        }
        (None, true) => args.say(json!({ "user": name, "demoted": false }), &format!("user {name} is no super user")),
        (None, false) => {
            args.say(json!({ "user": name, "demoted": true }), &format!("user {name} is no longer a super user"))
        }
    }
}

pub(super) fn run_delete(names: &[String], dry_run: DryRun, args: &ClientArgs) -> Result<(), Failure> {
    let mut client = args.connect_current()?;
    let deletion = Deletion::plan(&mut client, names)?;
    dry_run.announce(&mut client, &format!("delete {}: {}", counted(names.len(), "user"), names.join(", ")))?;
    deletion.warnings().into_iter().for_each(|warning| Remark::Warning(warning).print());
    if dry_run.is_on {
        return dry_run.print(args, json!({ "deleted": [], "users": names }));
    }
    let Revoked { demoted, tokens, .. } = deletion.apply(&mut client)?;
    if !demoted.is_empty() {
        failure::note(&format!("Removed from super.users: {}.", demoted.join(", ")));
    }
    if tokens > 0 {
        failure::note(&format!("Ended {}.", counted(tokens, "delegation token")));
    }
    if args.json {
        return output::json(json!({ "deleted": names }));
    }
    names.iter().try_for_each(|name| output::line(&format!("user {name} deleted")))
}
