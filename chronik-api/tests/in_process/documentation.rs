//! Tests that the pages under `docs/` match the code. `CHRONIK_UPDATE_DOCS=1` updates their generated parts.

use chronik_api::config;
use chronik_core::metadata::config_advice;
use chronik_core::metadata::dynamic_broker_config::DYNAMIC_BROKER_CONFIGS;
use chronik_core::metadata::group_config::GROUP_CONFIGS;
use chronik_core::problems::{self, Kind};
use chronik_host::kafka::handlers::APIS;
use chronik_host::kafka::rights;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_owned()
}

/// Compares the generated part of a page, or updates it.
fn check(page: &str, generated: &str) {
    let (begin, end) = ("<!-- generated: begin -->\n", "<!-- generated: end -->\n");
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

#[test]
fn every_configuration_key_is_documented() {
    let mut sections: BTreeMap<usize, (String, String)> = BTreeMap::new();
    let mut order: Vec<String> = Vec::new();
    for entry in config::reference() {
        let key = entry.key.replace("[0]", "[]");
        let section = key.split(['.', '[']).next().unwrap_or_default().to_owned();
        let at = order.iter().position(|known| *known == section).unwrap_or_else(|| {
            order.push(section.clone());
            order.len() - 1
        });
        let (_, rows) = sections.entry(at).or_insert_with(|| (section, String::new()));
        let default = entry
            .toml
            .filter(|text| !["\"\"", "\":0\""].contains(&text.as_str()))
            .map_or("–".to_owned(), |text| format!("`{text}`"));
        let accepts = match entry.limits {
            Some(limits) => format!("{}; {limits}", entry.accepts),
            None => entry.accepts,
        };
        // Writing to a string cannot fail.
        let _ =
            writeln!(rows, "| `{key}` | {} | {} | {} |", cell(&default), cell(&accepts), cell(&entry.documentation));
    }
    let tables = sections.into_values().map(|(section, rows)| {
        format!("\n## `[{section}]`\n\n| Key | Default | Accepts | Meaning |\n|---|---|---|---|\n{rows}")
    });
    check("configuration-keys.md", &(tables.collect::<String>() + "\n"));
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

/// Each alert rule has a problem on the page and in `/cluster`, with the same limit.
#[test]
fn alert_rules_match_problems() {
    // They are about something that no running node can show: that it does not run, and events in the past or their absence.
    const WITHOUT_PROBLEM: [&str; 6] = [
        "ChronikDeadLettersLost",
        "ChronikDeadLettersWait",
        "ChronikDown",
        "ChronikQueueStandsStill",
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
        format!("chronik_storage_device_free_bytes / chronik_storage_device_bytes < {}", problems::FREE_SHARE_MIN),
        format!("process_open_fds / process_max_fds > {}", problems::DESCRIPTORS_SHARE_MAX),
        format!("chronik_certificate_days_left < {}", problems::CERTIFICATE_DAYS_MIN),
        format!("chronik_compaction_due_seconds > {}", problems::COMPACTION_DUE_MAX.as_secs()),
        format!("chronik_remote_failing_seconds > {}", problems::REMOTE_FAILING_MAX.as_secs()),
        format!("chronik_remote_copy_lag_seconds > {}", problems::UPLOAD_LAG_MAX.as_secs()),
        format!("chronik_upgrade_unfinalized_seconds > {}", problems::UNFINALIZED_MAX.as_secs()),
    ] {
        assert!(alerts.contains(&limit), "{limit} is not in alerts.yml");
    }
}

/// All links between the project's pages must lead to existing files and headings.
#[test]
fn links_between_pages_are_valid() {
    let mut broken = Vec::new();
    for page in pages(&root()) {
        let text = fs::read_to_string(&page).expect("it can be read");
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            if link.contains("://") {
                continue;
            }
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let file = if file.is_empty() { page.clone() } else { page.parent().expect("a folder").join(file) };
            let has_heading = || headings(&fs::read_to_string(&file).unwrap_or_default()).any(|one| one == heading);
            if !file.exists() || !heading.is_empty() && !has_heading() {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "these links are broken: {broken:#?}");
}

/// The anchors of a page's headings.
fn headings(text: &str) -> impl Iterator<Item = String> {
    let slug = |heading: &str| {
        let kept = heading.chars().filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
        kept.collect::<String>().to_lowercase().replace(' ', "-")
    };
    text.lines().filter(|line| line.starts_with('#')).map(move |line| slug(line.trim_start_matches('#').trim()))
}

/// All Markdown files, except in hidden and build directories.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder").flatten() {
        let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
        if name.starts_with('.') || name == "target" {
            continue;
        }
        if path.is_dir() {
            found.extend(pages(&path));
        } else if name.ends_with(".md") {
            found.push(path);
        }
    }
    found
}

#[test]
fn the_manual_names_only_loggers_that_exist() {
    let text = fs::read_to_string(root().join("chronik-api/docs/running.md")).expect("the page is there");
    let commands = text.lines().filter(|line| line.contains("broker-loggers"));
    let named: Vec<&str> = commands.filter_map(|line| line.split_once("--add-config ")?.1.split('=').next()).collect();
    assert!(
        !named.is_empty() && named.iter().all(|name| chronik_host::log_levels::LOGGERS.contains(name)),
        "{named:?}"
    );
}
