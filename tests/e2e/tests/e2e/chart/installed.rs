//! Installations and upgrades in Kubernetes. No broker runs.

use super::kubernetes::Kubernetes;
use super::network::isolate;
use super::release::{Chart, Manifests, NAME, all_values, items, stdout, text};
use super::{CLUSTER, SECURE};
use chronik_e2e::client::is_missing;
use chronik_e2e::debian::succeeds;
use std::fs;
use std::process::Command;

/// The API server does not know the kinds of the Prometheus Operator.
const NO_OPERATOR: &str = "monitoring.serviceMonitor=false,monitoring.rules=false";

fn start(test: &str) -> Option<Kubernetes> {
    if is_missing("released_charts") {
        return None;
    }
    Some(Kubernetes::start(&isolate(module_path!(), test)?))
}

/// What the README calls "set".
fn set(values: &str) -> String {
    format!("{values}\n--reuse-values")
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn a_release_keeps_its_default_of_replicas() {
    let Some(kubernetes) = start("a_release_keeps_its_default_of_replicas") else { return };
    let chart = Chart::new();
    let slip = format!("{CLUSTER},resources.limits.memory=4GB");
    kubernetes.try_deploy("slip", &chart, &slip).expect_err("4GB is no size");
    assert_eq!(kubernetes.deploy("slip", &chart, CLUSTER).replicas(), "32");

    kubernetes.deploy("grown", &chart, "nodes=1");
    assert!(kubernetes.try_deploy("grown", &chart, CLUSTER).expect_err("it runs alone").contains("grow=true"));
    kubernetes.deploy("grown", &chart, &format!("{CLUSTER},nodes=1,grow=true"));
    assert_eq!(kubernetes.deploy("grown", &chart, CLUSTER).replicas(), "--");
    assert!(kubernetes.run("helm get notes grown").contains("topics may have one replica"));

    kubernetes.deploy("first", &Chart::released("8d91dee"), CLUSTER);
    kubernetes.deploy("second", &Chart::released("ed27464"), CLUSTER);
    for (release, replicas) in [("slip", "32"), ("grown", "--"), ("first", "--"), ("second", "32")] {
        let before = kubernetes.pods(release);
        kubernetes.run(&format!("kubectl delete statefulset {release} --cascade=orphan"));
        assert!(kubernetes.try_deploy(release, &chart, "nodes=1").expect_err("a cluster").contains("grow=true"));
        assert_eq!(kubernetes.deploy(release, &chart, &set("storage.size=200Gi")).replicas(), replicas, "{release}");
        if release == "slip" {
            assert_eq!(kubernetes.pods(release), before, "larger volumes restart no pod");
        }
        kubernetes.run(&format!("kubectl delete statefulset {release} --cascade=foreground"));
        assert_eq!(kubernetes.deploy(release, &chart, &set("nodes=3")).replicas(), replicas, "{release}");
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn an_upgrade_repairs_a_pod_and_stops_no_second_one() {
    let Some(kubernetes) = start("an_upgrade_repairs_a_pod_and_stops_no_second_one") else { return };
    let (chart, repair) = (Chart::new(), set("resources.limits.memory=8Gi"));
    for (name, installed) in [("present", Chart::new()), ("earlier", Chart::released("ed27464"))] {
        kubernetes.deploy(name, &installed, CLUSTER);
        let mut known = kubernetes.pods(name);
        kubernetes.report_ready(name, &[2, 3]);
        // It restarts no pod.
        kubernetes.deploy(name, &installed, &set("replace=1"));

        let why = kubernetes.try_deploy(name, &chart, &repair).expect_err("pod 1 is down");
        let advice: Vec<&str> = why.split('`').collect();
        kubernetes.deploy(name, &chart, &format!("{repair}\n{}", advice[1].replace(' ', "\n")));
        assert_eq!(kubernetes.pods(name), known);
        kubernetes.run(advice[3]);
        assert_eq!(kubernetes.next_replaced(name, &mut known), 1);
        let pod = kubernetes.get(&format!("pod {name}-1"));
        assert_eq!(pod["spec"]["containers"][0]["resources"]["limits"]["memory"], "8Gi");

        let rolling = set("updateStrategy=RollingUpdate");
        assert!(kubernetes.try_deploy(name, &chart, &rolling).expect_err("too early").contains("is not ready"));
        kubernetes.report_ready(name, &[1]);
        kubernetes.deploy(name, &chart, &rolling);
        assert_eq!(kubernetes.next_replaced(name, &mut known), 3);
        // Kubernetes begins with the highest pod, so a plain upgrade repairs that one.
        kubernetes.deploy(name, &chart, &set("resources.limits.memory=9Gi"));
        assert_eq!(kubernetes.next_replaced(name, &mut known), 3);
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn releases_of_earlier_charts_keep_their_values_without_drift() {
    let Some(kubernetes) = start("releases_of_earlier_charts_keep_their_values_without_drift") else { return };
    let chart = Chart::new();
    let own = "config=topics = { default_replication_factor = 1\\, min_insync_replicas = 1 }";
    let outside = "external.type=NodePort,external.host=a,backup.schedule=@daily";
    // The last value is what the README asks for where the chart is only rendered.
    for (commit, values, replicas, pinned) in [
        ("8d91dee", "secrets.tls=tls,minReadySeconds=30".to_owned(), "--", own),
        ("ed27464", format!("{SECURE},{outside}"), "32", "nodes=3"),
        ("d2f03bd", format!("{SECURE},{outside}"), "32", "nodes=3"),
        ("9887af2", format!("{SECURE},{outside}"), "32", "nodes=3"),
        ("1565a012", format!("{SECURE},{outside}"), "32", "nodes=3"),
    ] {
        let values = format!("{CLUSTER},storage.size=7Gi,resources.limits.memory=3Gi,{values}");
        kubernetes.deploy(NAME, &Chart::released(commit), &values);
        let (mut known, stored) = (kubernetes.pods(NAME), kubernetes.run("helm get values c"));
        kubernetes.report_ready(NAME, &[1, 2, 3]);

        let upgraded = kubernetes.deploy(NAME, &chart, &set(CLUSTER));
        assert_eq!(kubernetes.run("helm get values c"), stored);
        assert_eq!(upgraded.replicas(), replicas, "{commit}");
        assert_eq!(upgraded, preview(&kubernetes, &values), "{commit}");
        // The pods of the last three releases' charts have the same template.
        if ["d2f03bd", "9887af2", "1565a012"].contains(&commit) {
            assert_eq!(kubernetes.pods(NAME), known);
        } else {
            for node in [3, 2, 1] {
                assert_eq!(kubernetes.next_replaced(NAME, &mut known), node);
                kubernetes.report_ready(NAME, &[node]);
            }
        }
        let rendered = chart.install(&format!("{values},{pinned}"));
        assert_eq!(kubernetes.deploy(NAME, &chart, &set(pinned)), rendered, "{commit}");

        // With --reuse-values, the templates get none of the defaults that the earlier chart lacks.
        let more = format!("{SECURE},{outside},networkPolicy.enabled=true");
        let rendered = chart.install(&format!("{values},{pinned},{more}"));
        assert_eq!(kubernetes.deploy(NAME, &chart, &set(&more)), rendered, "{commit}");
        kubernetes.run("kubectl delete statefulset c --cascade=foreground");
        kubernetes.run("helm uninstall c");
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn all_pods_of_an_older_release_stop_before_the_first_new_one_starts() {
    let Some(kubernetes) = start("all_pods_of_an_older_release_stop_before_the_first_new_one_starts") else { return };
    kubernetes.deploy(NAME, &Chart::released("9887af2"), CLUSTER);
    kubernetes.pods(NAME);
    kubernetes.report_ready(NAME, &[1, 2, 3]);
    let claims = || kubernetes.run("kubectl get pvc -o jsonpath={.items[*].metadata.uid}");
    let before = claims();

    kubernetes.run("kubectl delete statefulset c --cascade=foreground");
    assert_eq!(items(&kubernetes.get("pods")["items"]).len(), 0);
    kubernetes.deploy(NAME, &Chart::new(), &set("image=new:0.6.0"));
    // All start together, although none is ready.
    for node in kubernetes.pods(NAME).keys() {
        let pod = kubernetes.get(&format!("pod c-{node}"));
        assert!(text(&pod["spec"]["containers"][0]["image"]).ends_with("new:0.6.0"), "{pod}");
    }
    assert_eq!((claims(), before.split(' ').count()), (before.clone(), 3));
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_number_of_volumes_changes_as_the_readme_says() {
    let Some(kubernetes) = start("the_number_of_volumes_changes_as_the_readme_says") else { return };
    let chart = Chart::new();
    let refusal = |values: &str| kubernetes.try_deploy(NAME, &chart, &set(values)).expect_err(values);
    kubernetes.deploy(NAME, &chart, CLUSTER);
    let mut known = kubernetes.pods(NAME);
    kubernetes.report_ready(NAME, &[1, 2, 3]);

    let why = refusal("storage.volumes=3");
    kubernetes.run(why.split('`').nth(1).expect("it names the command"));
    kubernetes.deploy(NAME, &chart, &set("storage.volumes=3"));
    for node in [1, 2, 3] {
        kubernetes.run(&format!("kubectl delete pod c-{node}"));
        kubernetes.run(&format!("kubectl wait --for=create pod/c-{node} --timeout=120s"));
        kubernetes.run(&format!("kubectl get pvc data-2-c-{node}"));
        kubernetes.report_ready(NAME, &[node]);
    }
    assert!(kubernetes.pods(NAME).iter().all(|(node, id)| known[node] != *id));
    known = kubernetes.pods(NAME);

    kubernetes.run("kubectl delete statefulset c --cascade=orphan");
    assert!(refusal("storage.volumes=1,storage.drained={data-2}").contains("chronik disk drain NODE /disks/1/data"));
    let fewer = "storage.volumes=2,storage.drained={data-2}";
    let planned = preview(&kubernetes, &format!("{CLUSTER},{fewer}"));
    let checks = items(&planned.get("Job", "c-check-drained")["spec"]["template"]["spec"]["containers"]);
    assert_eq!(checks.len(), 3);
    assert_eq!(items(&checks[2]["args"])[..5], ["disk", "drain", "3", "/disks/2/data", "--check"]);
    kubernetes.deploy(NAME, &chart, &format!("{}\n--no-hooks", set(fewer)));
    assert_eq!(kubernetes.next_replaced(NAME, &mut known), 3);
    // The list confirms one removal only.
    assert!(refusal("storage.volumes=3").contains("set storage.drained= "));
    assert!(refusal("storage.volumes=3,storage.drained=").contains("--cascade=orphan"));
}

/// The objects and hooks of an upgrade, as `helm template` shows them if it may ask Kubernetes.
fn preview(kubernetes: &Kubernetes, values: &str) -> Manifests {
    let mut helm = kubernetes.helm(&["template", NAME, "--is-upgrade", "--dry-run=server"], &Chart::new(), values);
    Manifests::parse(&stdout(&mut helm).expect(values), &[])
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn kubernetes_accepts_all_values_and_the_longest_names() {
    let Some(kubernetes) = start("kubernetes_accepts_all_values_and_the_longest_names") else { return };
    let (chart, values) = (Chart::new(), format!("{NO_OPERATOR},{}", all_values()));
    kubernetes.run("kubectl create priorityclass high --value=1");
    for release in [NAME.to_owned(), "n".repeat(46), "n".repeat(52), "n".repeat(53)] {
        let manifests = kubernetes.deploy(&release, &chart, &values);
        let name = text(&manifests.brokers()["metadata"]["name"]);
        assert_eq!(name == release, release.len() <= 52, "names that have worked stay");
        assert_eq!(kubernetes.pods(name).len(), 6);
    }
    let smaller = preview(&kubernetes, &format!("nodes=3,{values}"));
    let check = &smaller.get("Job", "c-check-drained")["spec"]["template"];
    let checked: Vec<_> = items(&check["spec"]["containers"]).iter().map(|container| &container["args"][2]).collect();
    assert_eq!(checked, ["4", "5", "6"]);
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn subcharts_get_their_own_names_and_keep_them() {
    let Some(kubernetes) = start("subcharts_get_their_own_names_and_keep_them") else { return };
    let home = tempfile::tempdir().expect("a directory");
    let description = "{ apiVersion: v2, name: shop, version: 1.0.0, dependencies: [
        { name: chronik, version: '*', condition: chronik.enabled },
        { name: chronik, version: '*', condition: audit.enabled, alias: audit } ] }";
    fs::write(home.path().join("Chart.yaml"), description).expect("written");
    let values =
        "chronik: { image: a, nodes: 1, allowWithoutFirstUser: true }\naudit: { image: a, nodes: 1, enabled: false }\n";
    fs::write(home.path().join("values.yaml"), values).expect("written");
    fs::create_dir(home.path().join("charts")).expect("created");
    succeeds(Command::new("cp").arg("-r").arg(Chart::new().path).arg(home.path().join("charts/chronik")));
    let parent = Chart { path: home.path().to_owned(), versions: &[] };

    kubernetes.deploy("shop", &parent, "chronik.enabled=true");
    let both = kubernetes.deploy("shop", &parent, "chronik.enabled=true,audit.enabled=true");
    assert!(both.0.iter().all(|object| object["metadata"]["name"] != "shop"));
    assert_ne!(kubernetes.pods("shop-chronik"), kubernetes.pods("shop-audit"));

    let plain = kubernetes.deploy("plain", &parent, "audit.enabled=false");
    let why = kubernetes.try_deploy("plain", &parent, "chronik.enabled=true").expect_err("it would be renamed");
    assert!(why.contains("set fullnameOverride=plain"), "{why}");
    assert_eq!(kubernetes.deploy("plain", &parent, "chronik.enabled=true,chronik.fullnameOverride=plain"), plain);
}
