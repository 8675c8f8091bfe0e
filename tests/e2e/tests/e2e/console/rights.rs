//! For each route, change and preview, and for each right, the console and the command agree. The rows are in [`super::rows`].
//!
//! A row is tried with all its rights, without each of them, and with each single right that exists.

use super::rows::ROWS;
use super::{ADMIN, Site, Visitor, WAIT};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Rights on topics and groups are given for this prefix. All names of the rows have it.
const PREFIX: &str = "own-";
const SINGLE_RIGHTS: [&str; 17] = [
    "read topic",
    "write topic",
    "create topic",
    "delete topic",
    "alter topic",
    "describe topic",
    "describe-configs topic",
    "alter-configs topic",
    "read group",
    "delete group",
    "describe group",
    "create cluster",
    "alter cluster",
    "describe cluster",
    "describe-configs cluster",
    "alter-configs cluster",
    "cluster-action cluster",
];

/// In its texts, `{topic}`, `{group}` and `{user}` stand for new names, and `{home}` for [`Site::home`]. A command is split at
/// spaces, and the text after ` <<< ` is its input. ` | ` is a pipe.
pub struct Row {
    /// The least that is needed, as in [`SINGLE_RIGHTS`].
    pub rights: &'static [&'static str],
    /// Commands of the super user, which create what the row needs.
    pub prepare: &'static [&'static str],
    pub console: Console,
    pub command: &'static str,
    /// The command counts as allowed if it succeeds and prints this.
    pub prints: &'static str,
}

pub enum Console {
    /// An address below `/page/`, a JSON pointer into its answer, and a text that the value contains. It must not be null. The
    /// empty pointer stands for the whole body.
    Shows(&'static str, &'static str, &'static str),
    /// A kind of change, and the other fields of its request.
    Changes(&'static str, fn(&Case) -> Value),
    Previews(&'static str, fn(&Case) -> Value),
}

/// The names of one attempt.
pub struct Case {
    pub topic: String,
    pub group: String,
    pub user: String,
    /// The super user, for what the browser would know already.
    pub admin: Visitor,
    home: String,
}

impl Case {
    fn prepared(site: &Site, admin: &Visitor, number: usize, row: &Row) -> Self {
        let name = |kind| format!("{PREFIX}{kind}{number:03}");
        let home = site.home().display().to_string();
        let case = Self { topic: name("topic"), group: name("group"), user: name("user"), admin: admin.clone(), home };
        for command in row.prepare {
            case.run(site, ADMIN, command).unwrap_or_else(|why| panic!("{command}: {why}"));
        }
        case
    }

    fn fill(&self, text: &str) -> String {
        let text = text.replace("{topic}", &self.topic).replace("{group}", &self.group);
        text.replace("{user}", &self.user).replace("{home}", &self.home)
    }

    /// Returns what the command prints, or its error.
    fn run(&self, site: &Site, user: &str, command: &str) -> Result<String, String> {
        if let Some((first, second)) = command.split_once(" | ") {
            return self.run(site, user, &format!("{second} <<< {}", self.run(site, user, first)?));
        }
        let (words, input) = command.split_once(" <<< ").unwrap_or((command, ""));
        let words = Vec::from_iter(words.split(' ').map(|word| self.fill(word)));
        let output = site.command(user, &Vec::from_iter(words.iter().map(String::as_str)), &self.fill(input));
        if output.ok { Ok(output.stdout + &output.stderr) } else { Err(output.stderr) }
    }
}

impl Console {
    /// Whether it is shown or done, and the answer.
    fn attempt(&self, visitor: &Visitor, case: &Case) -> (bool, u16, String) {
        let answer = match self {
            Self::Shows(address, ..) => visitor.get(&case.fill(address)),
            Self::Changes(kind, fields) | Self::Previews(kind, fields) => {
                let mut request = fields(case);
                request["change"] = json!(kind);
                if matches!(self, Self::Previews(..)) {
                    request["preview"] = true.into();
                }
                visitor.post("change", &request)
            }
        };
        let has_content = match self {
            Self::Shows(_, "", text) => answer.body.contains(&case.fill(text)),
            Self::Shows(_, pointer, text) => {
                let data: Value = serde_json::from_str(&answer.body).expect("JSON");
                data.pointer(pointer).is_some_and(|it| !it.is_null() && it.to_string().contains(&case.fill(text)))
            }
            Self::Changes(..) | Self::Previews(..) => true,
        };
        (answer.status == 200 && has_content, answer.status, answer.body.chars().take(300).collect())
    }
}

struct Trials {
    site: Site,
    admin: Visitor,
    /// By their rights.
    users: BTreeMap<Vec<&'static str>, (String, Visitor)>,
    cases: usize,
}

impl Trials {
    fn user(&mut self, rights: &[&'static str]) -> (String, Visitor) {
        let (site, name) = (&self.site, format!("person{}", self.users.len()));
        let create = || {
            site.add_user(&name);
            for right in rights {
                let (operation, resource) = match right.split_once(' ') {
                    Some((operation, "topic")) => (operation, &["--topic", PREFIX, "--prefixed"][..]),
                    Some((operation, "group")) => (operation, &["--group", PREFIX, "--prefixed"][..]),
                    Some((operation, "cluster")) => (operation, &["--cluster"][..]),
                    _ => panic!("{right:?} is no right"),
                };
                site.admin(&[&["acl", "add", "--principal", &name, "--operation", operation], resource].concat());
            }
            (name.clone(), site.log_in(&name))
        };
        self.users.entry(rights.to_vec()).or_insert_with(create).clone()
    }

    fn prepare(&mut self, row: &Row) -> Case {
        self.cases += 1;
        let case = Case::prepared(&self.site, &self.admin, self.cases, row);
        if let Console::Shows(address, ..) = row.console {
            WAIT.until(&format!("the super user sees {address}"), || row.console.attempt(&self.admin, &case).0);
        }
        case
    }

    /// Returns what is wrong.
    fn try_row(&mut self, row: &Row) -> Vec<String> {
        let mut sets = BTreeMap::from(SINGLE_RIGHTS.map(|right| (vec![right], None)));
        for lacking in row.rights {
            sets.insert(row.rights.iter().copied().filter(|right| right != lacking).collect(), Some(false));
        }
        sets.insert(row.rights.to_vec(), Some(true));
        let changes = matches!(row.console, Console::Changes(..));
        let mut case = self.prepare(row);
        let mut wrong = Vec::new();
        for (rights, expected) in sets {
            let (name, visitor) = self.user(&rights);
            let (on_console, status, answer) = row.console.attempt(&visitor, &case);
            if on_console && changes {
                case = self.prepare(row);
            }
            let printed = case.run(&self.site, &name, row.command);
            let by_command = printed.as_ref().is_ok_and(|text| text.contains(&case.fill(row.prints)));
            if by_command && changes {
                case = self.prepare(row);
            }
            let is_expected = expected.is_none_or(|is_allowed| is_allowed == on_console);
            // A deleted topic that the person may not describe is refused like one that is gone.
            let is_about_rights = [200, 403, 404].contains(&status) || answer.contains("may not describe it");
            if on_console != by_command || !is_expected || !is_about_rights {
                let command = row.command;
                wrong.push(format!("`{command}` with {rights:?}: {by_command}, {printed:.300?}\n  console: {on_console}, {status} {answer}"));
            }
        }
        wrong
    }
}

/// `CHRONIK_ROWS` selects the rows whose commands contain it.
#[test]
#[ignore = "run by tests/run"]
fn the_console_and_the_commands_agree_for_each_right() {
    let site = Site::start(&[]);
    let mut trials = Trials { admin: site.log_in(ADMIN), site, users: BTreeMap::new(), cases: 0 };
    let wanted = std::env::var("CHRONIK_ROWS").unwrap_or_default();
    let rows = ROWS.iter().filter(|row| row.command.contains(&wanted));
    let wrong = Vec::from_iter(rows.flat_map(|row| trials.try_row(row)));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The names in backticks in a refusal, without the one that was asked for.
fn offered(refusal: &str) -> BTreeSet<&str> {
    refusal.split('`').skip(1).step_by(2).filter(|name| *name != "unknown").collect()
}

#[test]
fn each_route_change_and_preview_has_a_row() {
    let (mut routes, mut changes, mut previews) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for row in ROWS {
        match row.console {
            Console::Shows(address, ..) => routes.insert(address.split('?').next().unwrap_or_default()),
            Console::Changes(kind, _) => changes.insert(kind),
            Console::Previews(kind, _) => previews.insert(kind),
        };
    }
    let site = Site::start(&[]);
    let admin = site.log_in(ADMIN);
    assert_eq!(offered(&admin.get("unknown").body), routes);
    assert_eq!(offered(&admin.post("change", &json!({ "change": "unknown" })).body), changes);
    // A kind needs no row for its preview only if it has none.
    for (number, row) in ROWS.iter().enumerate() {
        if let Console::Changes(kind, fields) = row.console
            && !previews.contains(kind)
        {
            let case = Case::prepared(&site, &admin, number, row);
            let (_, _, answer) = Console::Previews(kind, fields).attempt(&case.admin, &case);
            assert!(answer.contains("has no preview"), "the preview of {kind} lacks a row: {answer}");
        }
    }
}
