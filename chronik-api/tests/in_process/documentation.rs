//! Tests that the pages under `docs/` match the code. `CHRONIK_UPDATE_DOCS=1` updates their generated parts.

use chronik_api::cli::familiar::table::{JOBS, OPTIONS};
use chronik_api::config;
use chronik_core::metadata::config_advice;
use chronik_core::metadata::config_roles::Role;
use chronik_core::metadata::dynamic_broker_config::DYNAMIC_BROKER_CONFIGS;
use chronik_core::metadata::group_config::GROUP_CONFIGS;
use chronik_core::metadata::topic_config::{TOPIC_CONFIGS, TopicConfigDef, Valid};
use chronik_core::metadata::unsupported::UNSUPPORTED;
use chronik_core::problems::{self, Kind};
use chronik_kafka::handlers::APIS;
use chronik_kafka::rights;
use chronik_kit::manual::{self, root};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;

/// Compares the generated part of a page, or updates it.
fn check(page: &str, generated: &str) {
    check_part(page, "<!-- generated: begin -->\n", generated);
}

fn check_part(page: &str, begin: &str, generated: &str) {
    let end = "<!-- generated: end -->\n";
    let path = root().join("chronik-api/docs").join(page);
    let text = fs::read_to_string(&path).expect("the page is there");
    let (before, rest) = text.split_once(begin).expect("its generated part begins");
    let (present, after) = rest.split_once(end).expect("and ends");
    if std::env::var_os("CHRONIK_UPDATE_DOCS").is_some() {
        fs::write(&path, [before, begin, generated, end, after].concat()).expect("it can be written");
    } else {
        assert!(present == generated, "{page} is out of date: run this test with CHRONIK_UPDATE_DOCS=1");
    }
}

/// Escapes text for a table cell.
fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}

/// What a key accepts. The page explains times, sizes and addresses once.
fn accepted_by(entry: &config::Entry) -> String {
    let short = [("a span of time like", "a time"), ("a size like", "a size"), ("an address like", "an address")];
    let short = short.into_iter().find(|(long, _)| entry.accepts.starts_with(long));
    let accepts = short.map_or(entry.accepts.as_str(), |(_, short)| short);
    entry.limits.as_ref().map_or(accepts.to_owned(), |limits| format!("{accepts}; {limits}"))
}

#[test]
fn every_configuration_key_is_documented() {
    let mut sections: Vec<(String, String)> = Vec::new();
    // Listeners and planes repeat tables such as `tls` and `quic`. Their keys refer to the first key with that description.
    let mut first_keys = BTreeMap::new();
    for entry in config::reference() {
        let (key, accepts) = (entry.key.replace("[0]", "[]"), accepted_by(&entry));
        let section = key.split(['.', '[']).next().unwrap_or_default();
        let at = sections.iter().position(|(known, _)| known == section).unwrap_or_else(|| {
            sections.push((section.to_owned(), String::new()));
            sections.len() - 1
        });
        let default = entry
            .toml
            .filter(|text| !["\"\"", "\":0\""].contains(&text.as_str()))
            .map_or("–".to_owned(), |text| format!("`{text}`"));
        let meaning = format!("{} | {}", cell(&accepts), cell(&entry.documentation));
        let first = first_keys.entry(meaning.clone()).or_insert_with(|| key.clone());
        let meaning = if *first == key { meaning } else { format!("| Described at `{first}`.") };
        // Writing to a string cannot fail.
        let _ = writeln!(sections[at].1, "| `{key}` | {} | {meaning} |", cell(&default));
    }
    let tables = sections.into_iter().map(|(section, rows)| {
        format!("\n## `[{section}]`\n\n| Key | Default | Accepts | Meaning |\n|---|---|---|---|\n{rows}")
    });
    check("configuration-keys.md", &(tables.collect::<String>() + "\n"));
}

/// The values that a topic configuration accepts, if its type allows more.
fn values_of(def: &TopicConfigDef) -> String {
    match def.valid {
        Valid::AtLeast(lowest) => format!("at least {lowest}"),
        Valid::Between(lowest, highest) => format!("{lowest} to {highest}"),
        Valid::Level(lowest, highest) => format!("-1, or {lowest} to {highest}"),
        Valid::Fraction => "0 to 1".to_owned(),
        Valid::OneOf(words) => words.join(", "),
        Valid::Subset(words) => format!("a list of {}", words.join(", ")),
        _ => String::new(),
    }
}

#[test]
fn every_topic_configuration_is_documented() {
    let mut table =
        "\n| Topic configuration | Default | Accepts | Default of brokers | Meaning |\n|---|---|---|---|---|\n"
            .to_owned();
    for def in TOPIC_CONFIGS.iter().filter(|def| !def.internal && def.role != Role::Private) {
        let default = match def.default {
            "" => "–".to_owned(),
            unlimited if unlimited == i64::MAX.to_string() => "no limit".to_owned(),
            value => format!("`{value}`"),
        };
        let mark = if def.cluster_wide { " ¹" } else { "" };
        let synonym = def.synonym().map_or("–".to_owned(), |name| format!("`{name}`{mark}"));
        let (name, values, meaning) = (def.name, values_of(def), cell(def.documentation));
        let _ = writeln!(table, "| `{name}` | {default} | {values} | {synonym} | {meaning} |");
    }
    check("topic-configurations.md", &(table + "\n"));
}

#[test]
fn every_broker_configuration_that_can_change_at_run_time_is_documented() {
    let mut table = "\n| Broker configuration | For one broker | Meaning |\n|---|---|---|\n".to_owned();
    for def in DYNAMIC_BROKER_CONFIGS {
        let for_one = if def.is_cluster_wide() { "no" } else { "yes" };
        let _ = writeln!(table, "| `{}` | {for_one} | {} |", def.name, cell(def.documentation));
    }
    check("broker-configurations.md", &(table + "\n"));
}

#[test]
fn every_configuration_of_groups_is_documented() {
    let mut table = "\n| Group configuration | Default | Meaning |\n|---|---|---|\n".to_owned();
    for def in GROUP_CONFIGS {
        let in_file = def.synonym().map(|synonym| config_advice::in_file(synonym).expect("the file has the default"));
        let key = in_file.or(def.fixed_default()).filter(|text| !text.is_empty()).unwrap_or("\"\"");
        let _ = writeln!(table, "| `{}` | `{key}` | {} |", def.name, cell(def.documentation));
    }
    check("group-configurations.md", &(table + "\n"));
}

#[test]
fn every_unsupported_setting_is_documented() {
    let mut table = "\n| Kafka's setting | In chronik |\n|---|---|\n".to_owned();
    for (names, instead) in UNSUPPORTED {
        let _ = writeln!(table, "| `{}` | {} |", names.join("`, `"), cell(instead));
    }
    check_part("compatibility.md", "<!-- generated: settings -->\n", &(table + "\n"));
}

/// The manual has the texts of the hints.
#[test]
fn every_command_and_option_of_other_tools_is_documented() {
    let listed = |prefix: &str, all: &[&str], none: &str| match all {
        [] => none.to_owned(),
        _ => all.iter().map(|words| format!("`{prefix}{words}`")).collect::<Vec<_>>().join(", "),
    };
    let mut table = "\n| rpk | Kafka | chronik |\n|---|---|---|\n".to_owned();
    for job in JOBS {
        let _ = writeln!(table, "| {} | {} | {} |", listed("rpk ", job.rpk, "–"), listed("", job.kafka, "–"), job.own);
    }
    check("familiar-commands.md", &(table + "\n"));
    let mut table = "\n| In these commands of chronik | Instead of | Write |\n|---|---|---|\n".to_owned();
    for row in OPTIONS {
        let commands = listed("", row.commands, "all that connect");
        let _ = writeln!(table, "| {commands} | {} | {} |", listed("", row.other, "–"), row.own);
    }
    check_part("familiar-commands.md", "<!-- generated: options -->\n", &(table + "\n"));
}

#[test]
fn every_served_api_is_documented() {
    let mut table = "\n| Key | API | Versions |\n|--:|---|---|\n".to_owned();
    for api in APIS {
        let _ = writeln!(table, "| {} | {} | {} to {} |", api.key, api.name, api.served_from, api.upto);
    }
    check("compatibility.md", &(table + "\n"));
}

#[test]
fn the_rights_of_every_api_are_documented() {
    let mut table = "\n| API | Operation | Resource | |\n|---|---|---|---|\n".to_owned();
    for api in APIS {
        for (at, right) in rights::of_api(api.key).expect("its rights").iter().enumerate() {
            let name = if at == 0 { api.name } else { "" };
            let _ = writeln!(table, "| {name} | {:?} | {:?} | {} |", right.operation, right.kind, right.remark);
        }
    }
    check("api-rights.md", &(table + "\n"));
}

#[test]
fn every_kind_of_problem_is_documented() {
    let mut table = "\n| Problem | Meaning | Remedy | Alert |\n|---|---|---|---|\n".to_owned();
    for kind in Kind::ALL {
        let alert = kind.alert().map_or("–".to_owned(), |alert| format!("`{alert}`"));
        let _ = writeln!(table, "| `{}` | {} | {} | {alert} |", kind.name(), cell(kind.meaning()), cell(kind.remedy()));
    }
    check("problems.md", &(table + "\n"));
}

/// Each alert rule has a problem on the page and in `/cluster`, with the same limit.
#[test]
fn alert_rules_match_problems() {
    // They are about something that no running node can show: that it does not run, and events in the past or their absence.
    // The page shows backups and blocked moves in sections of their own. Withheld series concern only one scraper.
    const WITHOUT_PROBLEM: [&str; 7] = [
        "ChronikBackupOld",
        "ChronikDamageFound",
        "ChronikDown",
        "ChronikMovesBlocked",
        "ChronikSeriesWithheld",
        "ChronikTransactionalIdsRefused",
        "ChronikUncleanElection",
    ];
    let alerts = fs::read_to_string(root().join("chronik-api/docs/alerts.yml")).expect("it is there");
    let rules: BTreeSet<&str> = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let named: BTreeSet<&str> = Kind::ALL.into_iter().filter_map(Kind::alert).chain(WITHOUT_PROBLEM).collect();
    assert_eq!(rules, named);
    let names: BTreeSet<&str> = Kind::ALL.into_iter().map(Kind::name).collect();
    assert_eq!(names.len(), Kind::ALL.len(), "two kinds have one name");
    for limit in [
        format!("chronik_storage_wait_seconds > {}", problems::findings::STORAGE_WAIT_MAX.as_secs()),
        format!("chronik_storage_device_free_bytes / chronik_storage_device_bytes < {}", problems::FREE_SHARE_MIN),
        format!("chronik_disk_free_bytes / chronik_disk_bytes < {}", problems::FREE_SHARE_MIN),
        format!("process_open_fds / process_max_fds > {}", problems::DESCRIPTORS_SHARE_MAX),
        format!("chronik_certificate_days_left < {}", problems::CERTIFICATE_DAYS_MIN),
        format!("chronik_compaction_due_seconds > {}", problems::COMPACTION_DUE_MAX.as_secs()),
        format!("chronik_remote_failing_seconds > {}", problems::REMOTE_FAILING_MAX.as_secs()),
        format!("chronik_remote_copy_lag_seconds > {}", problems::UPLOAD_LAG_MAX.as_secs()),
        format!("(chronik_mirror_lag_seconds) > {}", problems::MIRROR_BEHIND_MAX.as_secs()),
        format!("(chronik_mirror_silent_seconds) > {}", problems::COPIER_SILENT_MAX.as_secs()),
        format!("(chronik_mirror_paused_seconds) > {}", problems::WRITES_PAUSED_MAX.as_secs()),
        format!("chronik_upgrade_unfinalized_seconds > {}", problems::UNFINALIZED_MAX.as_secs()),
    ] {
        assert!(alerts.contains(&limit), "{limit} is not in alerts.yml");
    }
}

/// All links between the project's pages must lead to existing files and headings.
#[test]
fn links_between_pages_are_valid() {
    let broken = manual::broken_links(&root());
    assert!(broken.is_empty(), "these links are broken: {broken:#?}");
}

#[test]
fn the_index_names_every_page() {
    let docs = root().join("chronik-api/docs");
    let index = fs::read_to_string(docs.join("README.md")).expect("it is there");
    for entry in fs::read_dir(docs).expect("it is there").flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_page = name.ends_with(".md") && name != "README.md";
        assert!(!is_page || index.contains(&format!("]({name})")), "docs/README.md lacks {name}");
    }
}

/// A test of `chronik-bench` parses the arguments of `chronik bench`.
#[test]
fn the_commands_in_all_pages_parse() {
    let (grammar, commands) = (chronik_api::cli::grammar(), manual::all_commands());
    assert!(commands.len() > 300, "only {} commands were found", commands.len());
    let errors = commands.iter().filter_map(|(page, command)| Some((page.display(), command.check(&grammar).err()?)));
    let errors: Vec<String> = errors.map(|(page, error)| format!("{page}: {error}")).collect();
    assert!(errors.is_empty(), "these commands are wrong: {errors:#?}");
}

#[test]
fn the_manual_names_only_loggers_that_exist() {
    let text = fs::read_to_string(root().join("chronik-api/docs/running.md")).expect("the page is there");
    let commands = text.lines().filter(|line| line.contains("broker-loggers"));
    let named: Vec<&str> = commands.filter_map(|line| line.split_once("--add-config ")?.1.split('=').next()).collect();
    assert!(
        !named.is_empty() && named.iter().all(|name| chronik_runtime::log_levels::LOGGERS.contains(name)),
        "{named:?}"
    );
}

#[test]
fn the_list_of_the_files_of_a_data_directory_has_all_small_files() {
    use chronik_replicas::engines::state_files::{OTHER_FILES, STATE_FILES};
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../storage/segment/README.md"))
        .expect("it exists");
    for name in STATE_FILES.iter().chain(OTHER_FILES) {
        assert!(page.contains(&format!("{name}`")), "{name}");
    }
}
