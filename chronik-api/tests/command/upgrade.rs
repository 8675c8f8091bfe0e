//! Tests of `chronik cluster upgrade`, and of what the admin endpoint shows of an upgrade.

use crate::broker::*;
use crate::executable::Ran;
use crate::group_test::on_disk;
use crate::records_by_command::chronik;
use chronik_proto_kafka::api::update_features::{FeatureUpdateKey, UpdateFeaturesRequest};
use serde_json::{Value, json};
use std::path::Path;

const METRIC: &str = "chronik_upgrade_unfinalized_seconds ";
const DAY_MS: i64 = 86_400_000;
const SAFE_DOWNGRADE: i8 = 2;

async fn start_in(dir: &Path) -> Running {
    start(|config| {
        on_disk(dir)(config);
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
    })
    .await
}

/// Runs the command with the admin port of one broker and the listener of another.
fn upgrade(admin: &Running, listener: &Running, more: &[&str]) -> Ran {
    let admin = admin.admin.expect("it has one").to_string();
    chronik(listener, &[&["cluster", "upgrade", "--admin", &admin], more].concat(), b"")
}

fn shown(broker: &Running, more: &[&str]) -> String {
    let printed = upgrade(broker, broker, more).ok().out;
    printed.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn assert_has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "{part} is not in {text}"));
}

async fn seconds(broker: &Running) -> i64 {
    broker.metrics().await.lines().find_map(|line| line.strip_prefix(METRIC)?.parse().ok()).expect("the metric")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_is_shown_with_its_age_until_the_command_finalizes_it() {
    let (dir, other_dir) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
    let (broker, other) = (start_in(dir.path()).await, start_in(other_dir.path()).await);
    let file = dir.path().join("unfinalized.json");
    let state_file = || serde_json::from_slice::<Value>(&std::fs::read(&file).ok()?).ok();
    let release = format!("1 {} ", env!("CARGO_PKG_VERSION"));
    assert_has(&shown(&broker, &["--finalize"]), &[&release, "All features of this release are finalized."]);
    assert!(!file.exists());

    let lower = |feature: &str| FeatureUpdateKey {
        feature: feature.into(),
        upgrade_type: SAFE_DOWNGRADE,
        ..Default::default()
    };
    let feature_updates = ["group.version", "share.version"].map(lower).into();
    let lowered = Client::to(&broker).await.ask(UpdateFeaturesRequest { feature_updates, ..Default::default() }).await;
    assert_eq!(lowered.error_code, 0, "{lowered:?}");
    let left =
        ["less than a day ago", "group.version 0 1 group.protocol=consumer", "share.version 0 2", "ends the way back"];
    assert_has(&shown(&broker, &[]), &left);
    assert!(!broker.get("/cluster").await.contains("upgrade_not_finalized"));
    until("the time is noted", async || state_file().is_some()).await;
    broker.stop().await;

    // Twelve days later, a restart has finalized nothing and knows the time.
    let mut earlier = state_file().expect("it is there");
    earlier["since_ms"] = json!(now_ms() - 12 * DAY_MS - 60_000);
    std::fs::write(&file, earlier.to_string()).expect("written");
    let broker = start_in(dir.path()).await;
    assert_has(&shown(&broker, &[]), &["12 days ago and is not finalized: group.version, share.version."]);
    assert_eq!(seconds(&broker).await * 1_000 / DAY_MS, 12);
    assert_has(&broker.get("/cluster").await, &["ChronikUpgradeNotFinalized"]);
    assert_has(&broker.get("/page/state").await, &["upgrade_not_finalized", r#""feature":"share.version""#]);

    let Ran { code, err: why, .. } = upgrade(&broker, &other, &["--finalize"]);
    assert!(code == Some(2) && why.contains("different clusters"), "{why}");
    let Ran { out: printed, err: said, .. } = upgrade(&broker, &broker, &["--finalize", "--dry-run"]);
    assert!(
        said.contains("would finalize group.version 1, share.version 2.") && !printed.contains("Finalized:"),
        "{said}"
    );
    assert_has(&shown(&broker, &["--finalize"]), &["Finalized: group.version 1, share.version 2.", "are finalized."]);
    until("the note is removed", async || !file.exists()).await;
    assert_eq!(seconds(&broker).await, 0);
    let json: Value = serde_json::from_str(&shown(&broker, &["--json"])).expect("JSON");
    assert_eq!([&json["unfinalized"], &json["since_ms"]], [&json!([]), &Value::Null]);
    broker.stop().await;
    other.stop().await;
}
