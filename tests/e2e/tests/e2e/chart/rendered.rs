//! Tests of the manifests.

use super::release::{Chart, Manifests, NAME, all_values, is_unprepared, items};
use super::{CLUSTER, SECURE};
use serde_json::{Value, json};

fn variable<'a>(manifests: &'a Manifests, name: &str) -> Option<&'a str> {
    items(&manifests.broker()["env"]).iter().find(|variable| variable["name"] == name)?["value"].as_str()
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_manifests_match_the_schemas_of_kubernetes() {
    if is_unprepared() {
        return;
    }
    let mut chart = Chart::new();
    chart.versions = &["1.28", "1.37"];
    let node_ports = format!("{CLUSTER},{SECURE},external.type=NodePort,external.host=a");
    for (values, has_budget) in [("nodes=1", false), (&*node_ports, true), (&*all_values(), true)] {
        chart.lint(values);
        assert_eq!(chart.install(values).find("PodDisruptionBudget", NAME).is_some(), has_budget);
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn values_reach_their_places() {
    if is_unprepared() {
        return;
    }
    let chart = Chart::new();
    let all = chart.install(&all_values());
    let (pod, broker) = (all.pod(), all.broker());
    for object in &all.0 {
        assert_eq!(
            (&object["metadata"]["labels"]["team"], &object["metadata"]["annotations"]["owner"]),
            (&json!("data"), &json!("data"))
        );
    }
    let service = all.get("Service", "c-2-external");
    let job = &all.get("CronJob", "c-backup")["spec"]["jobTemplate"]["spec"]["template"];
    let mirror = &all.get("Deployment", "c-mirror")["spec"];
    let copier = &mirror["template"]["spec"];
    let admitted = &all.get("NetworkPolicy", NAME)["spec"]["ingress"];
    let apart = &pod["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    for (found, expected) in [
        (
            &service["metadata"]["annotations"],
            json!({"hostname": "kafka-2.example.org", "kind": "own", "owner": "data"}),
        ),
        (&service["spec"]["ports"], json!([{"name": "kafka", "port": 443, "targetPort": 9095}])),
        (&service["spec"]["ipFamilyPolicy"], json!("RequireDualStack")),
        (&service["spec"]["publishNotReadyAddresses"], json!(true)),
        (
            &all.get("Ingress", NAME)["spec"]["rules"][0]["http"]["paths"][0]["backend"]["service"]["name"],
            json!("c-admin"),
        ),
        (&all.get("ServiceAccount", NAME)["metadata"]["annotations"]["azure.workload.identity/client-id"], json!("id")),
        (&pod["spec"]["serviceAccountName"], json!(NAME)),
        (&pod["metadata"]["labels"]["azure.workload.identity/use"], json!("true")),
        (&pod["metadata"]["labels"]["app.kubernetes.io/name"], json!("chronik")),
        (&pod["metadata"]["labels"]["pod"], json!("label")),
        (&apart[0]["topologyKey"], json!("own")),
        (&apart[1]["topologyKey"], json!("kubernetes.io/hostname")),
        (&pod["spec"]["topologySpreadConstraints"][1]["whenUnsatisfiable"], json!("DoNotSchedule")),
        (&pod["spec"]["initContainers"][1]["name"], json!("own")),
        (&broker["envFrom"][0]["secretRef"]["name"], json!("variables")),
        (&job["metadata"]["labels"]["app.kubernetes.io/name"], json!("chronik-job")),
        (&job["spec"]["containers"][0]["args"][3], json!("--keep=0")),
        (&all.get("CronJob", "c-backup")["spec"]["jobTemplate"]["spec"]["activeDeadlineSeconds"], json!(600)),
        (&admitted[0], json!({"from": [{"podSelector": all.brokers()["spec"]["selector"]}]})),
        (&admitted[2]["from"], json!([{"namespaceSelector": {"matchLabels": {"team": "shop"}}}])),
        (&admitted[2]["ports"][1]["port"], json!(8081)),
        (&admitted[2]["ports"][2]["port"], json!(8082)),
        (&admitted[3], json!({"from": [{"podSelector": {}}], "ports": [{"protocol": "TCP", "port": 9644}]})),
        (&admitted[4], json!({"ports": [{"protocol": "TCP", "port": 9095}]})),
        (&admitted[5], json!({"ports": [{"port": 9192}]})),
        (&all.get("ServiceMonitor", NAME)["spec"]["endpoints"][0]["scheme"], json!("https")),
        (&mirror["selector"]["matchLabels"]["app.kubernetes.io/name"], json!("chronik-mirror")),
        (&mirror["template"]["metadata"]["labels"]["app.kubernetes.io/name"], json!("chronik-mirror")),
        (&copier["restartPolicy"], json!("Always")),
        (&copier["volumes"][1]["secret"]["secretName"], json!("old")),
        (
            &json!(items(&copier["containers"][0]["args"])[2..6]),
            json!([
                "--from=kafka:9092",
                "orders*",
                "--rate=50MB",
                "--source-config=/etc/chronik/source/client.properties"
            ]),
        ),
    ] {
        assert_eq!(*found, expected);
    }
    let names = |list: &Value| items(list).iter().map(|item| item["name"].clone()).collect::<Vec<_>>();
    let volumes = names(&pod["spec"]["volumes"]);
    assert!(volumes.contains(&json!("audit")) && !volumes.contains(&json!("client")));
    assert_eq!(names(&broker["volumeMounts"])[3..], volumes);
    let claims = items(&all.brokers()["spec"]["volumeClaimTemplates"]);
    assert_eq!(names(&broker["volumeMounts"])[..3], ["data", "data-1", "data-2"]);
    assert_eq!(Vec::from_iter(claims.iter().map(|claim| &claim["metadata"]["name"])), ["data", "data-1", "data-2"]);
    assert_eq!(claims[2]["spec"]["storageClassName"], "fast");
    assert_eq!(all.key("storage.disks"), Some("/var/lib/chronik/data,/disks/1/data,/disks/2/data"));
    assert_eq!(variable(&all, "A"), Some("b"));
    let plugins = all.key("storage.plugins").expect("it is set");
    assert!(plugins.contains(r#"call_timeout_ms = 3000000, isolation = "process""#), "{plugins}");

    let assigned = chart.install(&format!("assignedUsers=true,{}", all_values()));
    for field in ["\"runAsUser\"", "\"fsGroup\""] {
        assert!(pod.to_string().contains(field) && !json!(assigned.0).to_string().contains(field), "{field}");
    }

    let external = "--set=kafka.external.advertise";
    assert_eq!(
        all.options(2)[1..],
        ["--bootstrap", "--set=node.rack=b", &format!("{external}=[2001:db8::2]:443"), "--recover"]
    );
    assert_eq!(
        all.options(6)[1..],
        ["--set=node.rack=${RACK_LABEL}", &format!("{external}=kafka-6.example.org:443"), "--recover"]
    );
    let with = |option: &str| {
        (1..=6).filter(|node| all.options(*node).iter().any(|it| it.starts_with(option))).collect::<Vec<_>>()
    };
    assert_eq!((with("--replace"), with("--recover=")), (vec![3], vec![1]));

    for (url, credentials) in [("s3://a", "environment"), ("gs://a", "instance"), ("az://a", "environment")] {
        let manifests =
            chart.install(&format!("nodes=1,remote.url={url},remote.workloadIdentity=true,serviceAccount.name=own"));
        assert_eq!(variable(&manifests, "CHRONIK_REMOTE__CREDENTIALS"), Some(credentials));
        assert_eq!(manifests.pod()["spec"]["serviceAccountName"], "own");
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn one_value_opens_the_port_of_the_registry() {
    if is_unprepared() {
        return;
    }
    let chart = Chart::new();
    let off = chart.install(CLUSTER);
    assert!(!off.0.iter().any(|object| object.to_string().contains("registry")));
    for more in ["", SECURE, "secrets.firstUser=a,config=registry.unsafe_login_without_tls = true"] {
        let on = chart.install(&format!("{CLUSTER},registry.enabled=true,{more}"));
        assert_eq!(on.get("Service", NAME)["spec"]["ports"][1], json!({"name": "registry", "port": 8081}));
        assert_eq!(on.broker()["ports"][2], json!({"name": "registry", "containerPort": 8081}));
        assert_eq!((on.key("registry.listen"), on.key("registry.listener")), (Some("0.0.0.0:8081"), Some("kafka")));
    }
    let all = chart.install(&all_values());
    assert_eq!(all.key("registry.listen"), Some("[::]:8081"));
    assert!(all.key("registry.hosts").is_some_and(|hosts| hosts.starts_with("schemas.example.org,c,c.")));
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_port_for_records_is_opened_with_a_login_or_with_consent() {
    if is_unprepared() {
        return;
    }
    let chart = Chart::new();
    assert!(!chart.install(CLUSTER).0.iter().any(|object| object.to_string().contains("8082")));
    for (more, without_login) in [("http.allowWithoutFirstUser=true", Some("true")), (SECURE, None)] {
        let on = chart.install(&format!("{CLUSTER},http.enabled=true,{more}"));
        assert_eq!(on.get("Service", NAME)["spec"]["ports"][1], json!({"name": "records", "port": 8082}));
        assert_eq!(on.broker()["ports"][2], json!({"name": "records", "containerPort": 8082}));
        assert_eq!((on.key("http.listen"), on.key("http.listener")), (Some("0.0.0.0:8082"), Some("kafka")));
        assert_eq!(on.key("http.unsafe_without_login"), without_login);
    }
    let all = chart.install(&all_values());
    assert!(all.key("http.hosts").is_some_and(|hosts| hosts.starts_with("records.example.org,c,c.")));
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_port_of_the_console_is_opened_with_its_url() {
    if is_unprepared() {
        return;
    }
    let (chart, secure) = (Chart::new(), format!("{CLUSTER},{SECURE},networkPolicy.enabled=true"));
    assert!(!chart.install(&secure).0.iter().any(|object| object.to_string().contains("8443")));
    for (more, changes) in [("", None), (",console.changes=true,config=audit.topic = 'a'", Some("true"))] {
        let on = chart.install(&format!("{secure},console.enabled=true,console.url=https://c.example{more}"));
        let port = json!({"name": "console", "port": 8443, "appProtocol": "https"});
        assert_eq!(on.get("Service", NAME)["spec"]["ports"][1], port);
        assert_eq!(on.broker()["ports"][2], json!({"name": "console", "containerPort": 8443}));
        assert!(on.get("NetworkPolicy", NAME).to_string().contains("8443"));
        let keys = ["console.listen", "console.url", "console.changes"].map(|key| on.key(key));
        assert_eq!(keys, [Some("0.0.0.0:8443"), Some("https://c.example"), changes]);
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn brokers_and_jobs_get_their_files_for_kerberos() {
    if is_unprepared() {
        return;
    }
    // The volume in which the first container of a pod finds this file.
    let volume_of = |pod: &Value, file: &str| {
        let directory = file.rsplit_once('/').expect("a path").0;
        let mounts = items(&pod["spec"]["containers"][0]["volumeMounts"]);
        let mount = mounts.iter().find(|mount| mount["mountPath"] == directory).expect("it is mounted");
        items(&pod["spec"]["volumes"]).iter().find(|volume| volume["name"] == mount["name"]).expect("a volume").clone()
    };
    let chart = Chart::new();
    let alone = chart.install("nodes=1,secrets.keytab=keys,kerberos.configMap=realm");
    assert_eq!(alone.key("kafka.sasl.mechanisms"), Some(r#"["GSSAPI"]"#));
    let keytab = alone.key("kafka.sasl.gssapi.keytab").expect("it is set");
    assert!(keytab.ends_with("/node-$(NODE_ID).keytab"), "{keytab}");
    assert_eq!(volume_of(alone.pod(), keytab)["secret"]["secretName"], "keys");
    let settings = variable(&alone, "KRB5_CONFIG").expect("it is set");
    assert_eq!(volume_of(alone.pod(), settings)["configMap"]["name"], "realm");
    assert_eq!(chart.install(&all_values()).key("kafka.sasl.mechanisms"), Some(r#"["SCRAM-SHA-512","GSSAPI"]"#));

    let mirrored = chart.install("nodes=1,mirror.from=a:1,mirror.secret=source,kerberos.configMap=realm");
    let copier = &mirrored.get("Deployment", "c-mirror")["spec"]["template"];
    assert_eq!(copier["spec"]["containers"][0]["env"], json!([{"name": "KRB5_CONFIG", "value": settings}]));
    assert_eq!(volume_of(copier, settings)["configMap"]["name"], "realm");
    assert_eq!(mirrored.pod(), chart.install("nodes=1").pod(), "a mirror restarts no broker");
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn wrong_values_are_refused() {
    if is_unprepared() {
        return;
    }
    let chart = Chart::new();
    let outside = "secrets.firstUser=a,external.type";
    for (values, reason) in [
        ("nodes=2", "no majority"),
        ("secrets.nodes=", "secrets.nodes is"),
        ("allowWithoutFirstUser=false", "every pod could read and write all topics"),
        ("image=", "image is"),
        ("node=1", "node"),
        ("enabled=false", "condition: chronik.enabled"),
        ("fullnameOverride=A", "fullnameOverride"),
        (&*format!("fullnameOverride={}", "n".repeat(53)), "at most 52"),
        ("networkPolicy.admin[0].podSelector.matchLabels.a=b", "without networkPolicy.enabled"),
        ("external.type=NodePort", "everyone who reaches the ports"),
        ("external.host=a", "without external.type"),
        (&*format!("{outside}=LoadBalancer"), "node 1 has no name"),
        (&*format!("{outside}=LoadBalancer,external.host=a"), "the same address"),
        (&*format!("{outside}=NodePort,secrets.tls=a"), "in its certificate"),
        (&*format!("{outside}=NodePort,external.host=a:1"), "host"),
        ("ingress.host=a", "without secrets.adminToken"),
        ("registry.enabled=true,secrets.firstUser=a", "passwords to the registry without encryption"),
        ("http.enabled=true", "http.allowWithoutFirstUser=true"),
        ("http.enabled=true,secrets.firstUser=a", "passwords over HTTP without encryption"),
        ("http.enabled=true,secrets.keytab=a,kerberos.configMap=a", "takes no Kerberos tickets"),
        ("http.hosts={a}", "without http.enabled"),
        ("console.enabled=true", "without console.url"),
        ("console.enabled=true,console.url=https://a", "no login is possible"),
        ("console.enabled=true,console.url=https://a,secrets.firstUser=a", "cookies would be sent without encryption"),
        (
            "console.enabled=true,console.url=https://a,secrets.firstUser=a,secrets.tls=a,console.changes=true",
            "audit log",
        ),
        ("console.changes=true", "without console.enabled"),
        ("registry.hosts={a}", "without registry.enabled"),
        ("registry.enable=true", "enable"),
        ("secrets.keytab=a", "without kerberos.configMap"),
        ("kerberos.configMap=a", "has no effect without secrets.keytab"),
        ("secrets.keytab=a,kerberos.configMap=a,registry.enabled=true", "takes no Kerberos tickets"),
        ("secrets.keytab=a,kerberos.configMap=a,backup.schedule=@daily", "needs secrets.client"),
        ("remote.url=s3://a", "without credentials"),
        ("secrets.remote=a", "without remote.url"),
        ("remote.url=s3://a,remote.workloadIdentity=true", "needs a service account"),
        ("backup.schedule=@daily,secrets.firstUser=a", "needs secrets.client"),
        ("backup.url=s3://a", "one source of credentials"),
        ("backup.url=s3://a,backup.workloadIdentity=true", "needs a service account"),
        ("backup.url=s3://a,backup.secret=a,backup.claim=a", "no effect with backup.url"),
        ("backup.secret=a", "without backup.url"),
        ("plugins[0].name=a,plugins[0].path=/a,config=[[storage.plugins]]", "would replace"),
        ("mirror.from=a:1,secrets.firstUser=a", "needs secrets.client"),
        ("mirror.secret=a", "without mirror.from"),
        ("storage.volumes=0", "volumes"),
        ("storage.volumes=2,storage.drained={data-1}", "data-1, which is in use"),
        ("replace=4", "the last node is 3"),
        ("nodes=1,replace=1", "runs alone"),
        ("recover.node=1", "only valid together"),
        ("recover.directoryId=AAAAAAAAAAAAAAAAAAAAAA", "only valid together"),
    ] {
        let why = chart.render(&format!("{CLUSTER},{values}")).expect_err(values);
        assert!(why.contains(reason), "{values}: {why}");
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_backup_job_uses_a_bucket_instead_of_a_volume() {
    if is_unprepared() {
        return;
    }
    let chart = Chart::new();
    let job = |values: &str| {
        let all = chart.install(&format!("{CLUSTER},backup.schedule=@daily,{values}"));
        assert!(all.0.iter().all(|object| object["kind"] != "PersistentVolumeClaim"));
        all.get("CronJob", "c-backup")["spec"]["jobTemplate"]["spec"]["template"].clone()
    };
    let with_key = job("backup.url=s3://b/x,backup.secret=key,backup.remote.region=r,backup.deleteAfter=7d");
    let args = with_key["spec"]["containers"][0]["args"].as_array().expect("a list");
    let file = "--set=remote.credentials_file=/etc/chronik/bucket/credentials";
    assert_eq!(args[2..7], ["s3://b/x", "--keep=7", file, "--set=remote.region=r", "--delete-after=7d"]);
    assert_eq!(with_key["spec"]["volumes"][0]["secret"]["secretName"], "key");
    let variables = "env[0].name=HTTPS_PROXY,env[0].value=p,env[1].name=CHRONIK_LOG,env[1].value=debug";
    let with_proxy = job(&format!("backup.url=s3://b/x,backup.secret=key,{variables}"));
    assert_eq!(with_proxy["spec"]["containers"][0]["env"], serde_json::json!([{"name": "HTTPS_PROXY", "value": "p"}]));
    let with_identity = job("backup.url=az://c,backup.workloadIdentity=true,serviceAccount.name=account");
    assert_eq!(with_identity["spec"]["containers"][0]["args"][4], "--set=remote.credentials=environment");
    assert_eq!(with_identity["spec"]["serviceAccountName"], "account");
    assert_eq!(with_identity["metadata"]["labels"]["azure.workload.identity/use"], "true");
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn new_clusters_get_three_replicas_unless_configured() {
    if is_unprepared() {
        return;
    }
    let chart = Chart::new();
    for (values, expected) in [
        ("nodes=3", "32"),
        ("nodes=1", "--"),
        ("config=topics.default_replication_factor = 1", "--"),
        ("config=topics.default_replication_factor = 12", "-2"),
        ("config=topics.min_insync_replicas = 1", "3-"),
        ("config=transactions.state_min_insync_replicas = 1 # min_insync_replicas", "32"),
        ("env[0].name=CHRONIK_TOPICS__DEFAULT_REPLICATION_FACTOR\n--set-string=env[0].value=2", "--"),
    ] {
        assert_eq!(chart.install(&format!("{CLUSTER},{values}")).replicas(), expected, "{values}");
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_probes_follow_the_tls_of_the_admin_port() {
    if is_unprepared() {
        return;
    }
    let config = |toml: &str| format!("--set-json=config={}", json!(toml));
    for (option, scheme) in [
        ("--set=secrets.adminTls=a".to_owned(), "HTTPS"),
        ("--set=env[0].name=CHRONIK_ADMIN__TLS__CERT,env[0].value=/a".to_owned(), "HTTPS"),
        (config("admin.tls.cert = '/a'"), "HTTPS"),
        (config("[admin.tls] # own\nkey = '/a'\ncert = '/a'"), "HTTPS"),
        (config("[admin]\ntls = { key = '/a', cert = '/a' }"), "HTTPS"),
        (config("admin = { hosts = [\n'a'], tls.cert = '/a' }"), "HTTPS"),
        (config("[admin]\n# tls.cert = '/a'\n[kafka]\ntls.cert = '/a'"), "HTTP"),
        (config("remote = { url = 'file:///a#b' }\n[admin.tls]\ncert = '/a'"), "HTTPS"),
        (config("node.rack = \"\\\"{\"\n\"admin\".tls.cert = '/a'"), "HTTPS"),
        (config("node.rack = '''\n[admin]\n'''\nkafka.tls.cert = '/a'"), "HTTP"),
        ("--set=secrets.tls=a".to_owned(), "HTTP"),
    ] {
        let manifests = Chart::new().install(&format!("nodes=1\n{option}"));
        for probe in ["livenessProbe", "readinessProbe"] {
            assert_eq!(manifests.broker()[probe]["httpGet"]["scheme"], scheme, "{option}");
        }
    }
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn an_upgrade_can_keep_the_longest_name_of_earlier_charts() {
    if is_unprepared() {
        return;
    }
    let name = "n".repeat(53);
    let manifests = Chart::new().install(&format!("nodes=1,fullnameOverride={name}\n--is-upgrade"));
    assert!(manifests.find("StatefulSet", &name).is_some());
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_chart_takes_each_key_of_a_plug_in() {
    let read = |name: &str| std::fs::read_to_string(Chart::new().path.join(name)).expect(name);
    let schema: Value = serde_json::from_str(&read("values.schema.json")).expect("JSON");
    let taken = &schema["properties"]["plugins"]["items"]["properties"];
    let manual = read("../../docs/configuration-keys.md");
    let keys: Vec<&str> =
        manual.lines().filter_map(|line| line.strip_prefix("| `storage.plugins[].")?.split('`').next()).collect();
    assert!(keys.contains(&"isolation") && keys.iter().all(|key| taken[*key].is_object()), "{keys:?}");
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn pods_restart_only_for_settings_of_all_nodes() {
    if is_unprepared() {
        return;
    }
    let (chart, values) = (Chart::new(), format!("{CLUSTER},secrets.firstUser=a,external.type=NodePort"));
    let installed = chart.install(&values);
    for (change, restarts) in [
        ("nodes=7,perNode.7.rack=a,perNode.7.externalHost=b", false),
        ("replace=2,recover.inspect=true,recover.node=1,recover.directoryId=AAAAAAAAAAAAAAAAAAAAAA", false),
        ("config=log.level = 'debug'", true),
        ("external.host=a", true),
        ("external.nodePort=31000", true),
        ("rackLabel=a", true),
        ("updateStrategy=OnDelete,networkPolicy.enabled=true", false),
    ] {
        assert_eq!(chart.install(&format!("{values},{change}")).pod() != installed.pod(), restarts, "{change}");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn an_upgrade_needs_no_first_user_and_a_monitor_gets_a_token() {
    if is_unprepared() {
        return;
    }
    Chart::new().install(&format!("{CLUSTER},allowWithoutFirstUser=false\n--is-upgrade"));
    let all = Chart::new().install(&format!("{CLUSTER},secrets.firstUser=a,monitoring.serviceMonitor=true"));
    assert_eq!(all.key("admin.metrics_token_file"), Some("/etc/chronik/metricsToken/token"));
    assert!(all.get("Secret", "c-metrics")["data"]["token"].as_str().is_some_and(|token| token.len() >= 32));
    let endpoint = &all.get("ServiceMonitor", NAME)["spec"]["endpoints"][0];
    assert_eq!(endpoint["authorization"]["credentials"], json!({ "name": "c-metrics", "key": "token" }));
    assert!(items(&all.pod()["spec"]["volumes"]).iter().any(|it| it["secret"]["secretName"] == "c-metrics"));
    for (values, secret) in [
        ("config=authorization.enabled = true", Some("c-metrics")),
        ("secrets.firstUser=a,secrets.metricsToken=own", Some("own")),
        ("secrets.firstUser=a,config=admin.metrics_token_file = '/own'", None),
    ] {
        let all = Chart::new().install(&format!("{CLUSTER},monitoring.serviceMonitor=true,{values}"));
        let endpoint = &all.get("ServiceMonitor", NAME)["spec"]["endpoints"][0];
        assert_eq!(endpoint["authorization"]["credentials"]["name"].as_str(), secret, "{values}");
        assert_eq!(all.key("admin.metrics_token_file").is_some(), secret.is_some(), "{values}");
    }
}
