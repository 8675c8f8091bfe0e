//! The command lines of both releases work with the cluster in each stage of its upgrade.

use chronik_e2e::broker::binary;
use chronik_e2e::client;
use chronik_e2e::cluster::Cluster;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

struct Operator<'a> {
    program: &'a Path,
    cluster: &'a Cluster,
    /// The nodes run different releases.
    is_mixed: bool,
}

impl Operator<'_> {
    fn try_with(&self, words: &str, input: &str) -> client::Output {
        let (program, bootstrap) = (self.program.display().to_string(), self.cluster.bootstrap());
        let all = [&*program].into_iter().chain(words.split(' ')).chain(["--bootstrap", &bootstrap]);
        client::run(&all.map(String::from).collect::<Vec<_>>(), input.as_bytes())
    }

    fn run(&self, words: &str) -> String {
        let output = self.try_with(words, "");
        assert!(output.ok, "{} {words}: {}", self.program.display(), output.stderr);
        output.stdout
    }

    /// Repeats a command until its output is as expected.
    fn repeat(&self, words: &str, is_so: impl Fn(&client::Output) -> bool) -> client::Output {
        let end = Instant::now() + client::TIMEOUT;
        loop {
            let output = self.try_with(words, "");
            if is_so(&output) {
                return output;
            }
            assert!(Instant::now() < end, "{} {words}: {}{}", self.program.display(), output.stdout, output.stderr);
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Runs each command that is an operation. Returns the paths of all fields in their JSON.
    fn operate(&self, name: &str) -> BTreeSet<String> {
        let mut fields = BTreeSet::new();
        let mut until = |words: &str, is_so: &dyn Fn(&Value) -> bool| {
            let json = |output: &client::Output| serde_json::from_str(&output.stdout).unwrap_or_default();
            let output =
                self.repeat(&format!("{} --json", words.replace("NAME", name)), |it| it.ok && is_so(&json(it)));
            add_fields(words, &json(&output), &mut fields);
        };
        let run = |words: &str| self.run(&words.replace("NAME", name));
        let list = |json: &Value| json.as_array().cloned().unwrap_or_default();
        let is_soft_deleted = |json: &Value| list(json).iter().any(|entry| entry["topic"] == name);

        run("topic create NAME --partitions 3 --replication-factor 2 --config chronik.durability=replicated");
        until("topic replicas NAME 3", &|json| json["state"] == "done");
        // Both answers need the loads of all nodes.
        match self.is_mixed {
            true => drop(self.repeat("cluster rebalance", |it| it.ok || it.stderr.contains("different releases"))),
            false => until("cluster rebalance", &|json| list(&json["nodes"]).len() == 3),
        }
        until("remote status", &|json| list(&json["nodes"]).len() == 3);

        run("topic shadow NAME memory");
        until("topic shadow NAME", &|json| json["equal"] == true);
        run("topic shadow NAME --kill");
        let is_killed =
            |broker: &Value| broker["report"]["of"].as_str().is_some_and(|of| of.starts_with("memory,kill,"));
        until("topic shadow NAME", &|json| list(&json["brokers"]).iter().filter(|it| is_killed(it)).count() == 3);
        run("topic shadow NAME --stop");

        run("topic delete NAME");
        until("topic list --deleted", &is_soft_deleted);
        assert!(run("topic restore NAME").contains("partitions: 3, replicas: 3"));

        // Each leader lets the controller hide its records.
        for partition in 0..3 {
            assert!(self.try_with(&format!("produce {name} --partition {partition}"), "a\n").ok);
        }
        let has = |records: &str| self.repeat(&format!("consume {name} -o 0 -e"), |it| it.ok && it.stdout == records);
        run("topic configure NAME retention.ms=1");
        has("");
        run("topic restore NAME");
        has("a\na\na\n");

        run("topic configure NAME cleanup.policy=compact");
        until("topic compact NAME", &|json| json["requested"] == true);
        run("topic delete NAME --now");
        until("topic list --deleted", &|json| !is_soft_deleted(json));
        fields
    }
}

fn add_fields(path: &str, json: &Value, fields: &mut BTreeSet<String>) {
    fields.insert(path.to_owned());
    match json {
        // Whether a rebalance has steps depends on the moment.
        Value::Array(_) if path.ends_with(".steps") || path.ends_with(".advice") => {}
        Value::Array(items) => items.iter().for_each(|item| add_fields(path, item, fields)),
        Value::Object(all) => all.iter().for_each(|(name, it)| add_fields(&format!("{path}.{name}"), it, fields)),
        _ => {}
    }
}

#[test]
#[ignore = "run by tests/run"]
fn both_command_lines_work_before_during_and_after_an_upgrade() {
    let earlier = super::release(super::PREVIOUS);
    let present = binary();
    let mut cluster = Cluster::start_release(3, &earlier);
    let replace = |cluster: &mut Cluster, id, program| {
        cluster.terminate(id);
        cluster.set(id, "topics.retention_check_interval_ms=200");
        cluster.install(id, program);
        cluster.restart(id);
        cluster.wait("the node is back", Cluster::is_whole);
    };
    cluster.ids().for_each(|id| replace(&mut cluster, id, &earlier));
    let released = Operator { program: &earlier, cluster: &cluster, is_mixed: false }.operate("released");
    let operate = |cluster: &Cluster, stage: &str| {
        let is_mixed = stage.ends_with("controller");
        for (program, name) in [(&earlier, "earlier"), (&present, "present")] {
            eprintln!("{stage}, with the {name} command line");
            let fields = Operator { program, cluster, is_mixed }.operate(&format!("{stage}-{name}"));
            let missing = released.difference(&fields).filter(|it| !(is_mixed && it.starts_with("cluster rebalance")));
            assert_eq!(missing.collect::<Vec<_>>(), [""; 0], "these fields are missing");
        }
    };
    let controller =
        |cluster: &Cluster| cluster.status(1).and_then(|it| it["controller"].as_u64()).expect("elected") as usize;
    operate(&cluster, "before");

    let first = controller(&cluster) % 3 + 1;
    replace(&mut cluster, first, &present);
    operate(&cluster, "earlier-controller");
    let second = first % 3 + 1;
    replace(&mut cluster, second, &present);
    let last = second % 3 + 1;
    while controller(&cluster) == last {
        replace(&mut cluster, last, &earlier);
    }
    operate(&cluster, "present-controller");

    replace(&mut cluster, last, &present);
    operate(&cluster, "not-finalized");
    let (admin, bootstrap) = (cluster.admin(1), cluster.bootstrap());
    let (ok, said) = cluster.run(&["cluster", "upgrade", "--finalize", "--admin", &admin, "--bootstrap", &bootstrap]);
    assert!(ok && said.contains("chronik.release"), "{said}");
    operate(&cluster, "finalized");
}
