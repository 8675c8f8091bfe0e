//! The login in Chromium. The steps and checks are in `clients/node/browser_login.js`.

use super::Site;
use chronik_e2e::client::is_missing;

fn browse(scenario: &str) {
    if is_missing("browser") {
        return;
    }
    let site = Site::start(&[]);
    site.add_user("ann");
    site.admin(&["topic", "create", "orders"]);
    site.browse("browser_login.js", scenario);
}

#[test]
#[ignore = "run by tests/run"]
fn a_person_logs_in_and_out_on_every_screen() {
    browse("login");
}

#[test]
#[ignore = "run by tests/run"]
fn a_filled_form_outlasts_its_session_but_not_its_person() {
    browse("expiry");
}

#[test]
#[ignore = "run by tests/run"]
fn pages_of_other_ports_and_hosts_change_nothing() {
    browse("origins");
}
