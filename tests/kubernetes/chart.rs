//! What the chart renders, without a Kubernetes.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use redoubt_harness::binaries;
use redoubt_harness::scratch::Scratch;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{CHART, SCRIPT, must, output, root, scratch, script};

const ALL_PARTS: &str = "networkPolicy.enabled=true,backup.claim=b,monitoring.podMonitor=true,monitoring.alerts=true,\
    archive.url=/archive,archive.claim=a,archive.existingSecret=s";

fn render(values: &str) -> Result<String, String> {
    script(&format!("tool helm template redoubt {CHART} --set {values}"))
}

/// Writes the chart of an application, which has ours under two aliases. Returns its folder.
pub fn application_chart(scratch: &Scratch) -> PathBuf {
    let alias = |name| json!({"name": "redoubt", "version": "*", "alias": name, "condition": format!("{name}.enabled")});
    let dependencies = ["cache", "queue"].map(alias);
    let chart = json!({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies});
    let folder = scratch.path().join("shop");
    fs::create_dir_all(folder.join("charts")).unwrap();
    fs::write(folder.join("Chart.yaml"), chart.to_string()).unwrap();
    must(output(Command::new("cp").args(["-r", CHART]).arg(folder.join("charts"))));
    folder
}

/// Renders that chart as the release `shop`.
fn render_aliases(values: &str) -> Result<String, String> {
    let scratch = scratch();
    let folder = application_chart(&scratch);
    script(&format!("tool helm template shop {} --set global.any=1,{values}", folder.display()))
}

fn objects(rendered: &str) -> impl Iterator<Item = Value> {
    let documents =
        serde_yaml::Deserializer::from_str(rendered).map(|text| Value::deserialize(text).unwrap());
    documents.filter(Value::is_object)
}

fn object(rendered: &str, kind: &str) -> Value {
    objects(rendered).find(|object| object["kind"] == kind).unwrap()
}

/// The lines of a configuration without its addresses, paths and passwords.
fn essence(text: &str) -> BTreeSet<String> {
    let of_places = [
        "#",
        "bind",
        "address",
        "replicaof",
        "sentinel known-replica",
        "sentinel node",
        "sentinel founders",
        "cluster-config-file",
    ];
    let of_passwords = [
        "requirepass",
        "masterauth",
        "password",
        "sentinel-password",
        "sentinel auth-pass",
        "sentinel sentinel-pass",
        "sentinel trust-secret",
    ];
    let lines = text
        .lines()
        .filter(|line| !line.is_empty() && !of_places.iter().any(|start| line.starts_with(start)));
    let masked = |line: &str| match of_passwords.iter().find(|start| line.starts_with(*start)) {
        Some(start) => start.to_string(),
        None => {
            let varies = |word: &str| {
                word.contains(['/', '>', '='])
                    || [".crt", ".key", ".local", "10.0.0.1"].iter().any(|end| word.ends_with(end))
            };
            Vec::from_iter(line.split(' ').map(|word| if varies(word) { "_" } else { word })).join(" ")
        }
    };
    lines.map(masked).collect()
}

#[test]
fn with_helm_the_members_have_every_setting_that_init_writes() {
    for (mode, options, values) in [
        ("sentinel", "--memory 1gb", "maxmemoryMb=614"),
        (
            "cluster",
            "--memory 32gb --archive /mnt/a",
            "maxmemoryMb=9830,archive.url=s3://b?region=r,archive.existingSecret=s",
        ),
        (
            "sentinel",
            "--memory 1gb --cache --simple-login",
            "maxmemoryMb=614,cache=true,auth.simpleLogin=true",
        ),
        (
            "cluster",
            "--memory 32gb --cache --simple-login",
            "maxmemoryMb=9830,cache=true,auth.simpleLogin=true",
        ),
    ] {
        let scratch = scratch();
        let line = format!("init --mode {mode} {options} --http-port 9121 10.0.0.1 10.0.0.2 10.0.0.3 --out");
        let folder = scratch.path().join("hosts");
        must(output(Command::new(binaries::built("redoubtctl").unwrap()).args(line.split(' ')).arg(&folder)));
        let rendered = must(render(&format!(
            "mode={mode},{values},resources.node.limits.memory=16Gi,storage.size=40Gi"
        )));
        let (set, shared) = (object(&rendered, "StatefulSet"), &object(&rendered, "ConfigMap")["data"]);
        let own = &set["spec"]["template"]["metadata"]["annotations"];
        let files = [("node-6379", "node"), ("redoubtctl", "redoubtctl"), ("sentinel", "sentinel")];
        for (file, name) in &files[..if mode == "cluster" { 2 } else { 3 }] {
            let parts = [
                &own[format!("redoubt/{name}.conf")],
                &shared[format!("{name}-members.conf")],
                &shared[format!("{name}.conf")],
            ];
            let chart = essence(&parts.map(|part| part.as_str().unwrap_or_default()).join("\n"));
            let init = essence(&fs::read_to_string(folder.join(format!("10.0.0.1/{file}.conf"))).unwrap());
            assert!(
                init.len() > 5 && init.is_subset(&chart),
                "{mode} {options}, {name}: the chart lacks {:?}",
                &init - &chart
            );
        }
    }
}

#[test]
fn with_helm_the_chart_passes_lint_and_renders_the_same_with_named_secrets() {
    for mode in ["sentinel", "cluster"] {
        must(script(&format!("tool helm lint --strict {CHART} --set mode={mode},{ALL_PARTS}")));
        let values = format!("mode={mode},{ALL_PARTS},auth.existingSecret=a,tls.existingSecret=t");
        assert_eq!(must(render(&values)), must(render(&values)));
    }
}

#[test]
fn with_helm_jobs_get_the_pods_metadata_a_deadline_and_the_phases_of_argo_cd() {
    let rendered = must(render("backup.claim=b,podLabels.a=b,podAnnotations.c=d"));
    let backup = &object(&rendered, "CronJob")["spec"]["jobTemplate"]["spec"];
    for pod in [&backup["template"], &object(&rendered, "Job")["spec"]["template"], &object(&rendered, "Pod")]
    {
        assert!(pod["metadata"]["labels"]["a"] == "b" && pod["metadata"]["annotations"]["c"] == "d", "{pod}");
    }
    let last = objects(&rendered).find(|it| it["metadata"]["name"] == "redoubt-make-way").unwrap();
    assert_eq!(last["metadata"]["annotations"]["helm.sh/hook-weight"], "10000");
    assert_eq!(backup["activeDeadlineSeconds"], 21600);
    assert!(
        ["PreSync", "Sync"].iter().all(|phase| rendered.contains(&format!("argoproj.io/hook: {phase}\n")))
    );
}

#[test]
fn with_helm_wrong_values_are_refused_by_name() {
    for (values, why) in [
        ("mode=single", "mode"),
        ("replica=3", "replica"),
        ("maxmemoryMb=4096", "limit of 1Gi"),
        ("resources.node.limits.memory=500000000", "over 80%"),
        ("auth.applicationKeys={admin-password}", "reserved"),
        ("auth.applicationKeys={ca.crt}", "reserved"),
        ("podLabels.redoubt/role=master", "redoubt/role"),
        ("mode=cluster,masterName=a", "no Sentinels"),
        ("tls.generation=2,tls.existingSecret=t", "only a generated"),
        ("enabled=false", "condition: redoubt.enabled"),
        ("jobs.podLabels.redoubt/role=master", "redoubt/role"),
        ("tls.caBundle.secret=b", "needs `tls.existingSecret`"),
        ("tls.existingSecret=t,tls.caBundle.key=k", "Name either"),
        ("maxmemoryMb=16384,resources.node.limits.memory=32Gi", "best to 64Gi"),
        ("archive.url=/archive", "needs `archive.existingSecret`"),
        ("archive.url=/archive,archive.existingSecret=s", "Name an `archive.claim`"),
        ("archive.url=s3://b", "?region=NAME"),
        ("auth.applicationRules=nopass", "only rights"),
        ("auth.existingSecret=My_Secret", "existingSecret"),
        ("archive.claim=c", "without `archive.url`"),
        ("storage.size=0.5G", "cannot hold"),
        ("mode=cluster,cache=true,shards=2", "needs three"),
        ("auth.users.default.keys={k},auth.users.default.rules=+get", "of its own"),
        ("auth.users.a.keys={admin-password},auth.users.a.rules=+get", "`auth.users.a.keys`"),
        ("auth.users.a.keys={k},auth.users.a.rules=>secret", "only rights"),
        ("auth.users.a.keys={k}", "rules"),
        ("mode=cluster,replicas=2,zoneLabel=zone", "Set `minSyncZones`"),
        ("cache=true,minSyncZones=2", "no in-sync set"),
        ("minSyncZones=3", "minSyncZones"),
        (
            "auth.users.a.keys={k},auth.users.a.rules=+get,auth.users.A.keys={l},auth.users.A.rules=+get",
            "would share",
        ),
        ("shards=3", "Only a cluster"),
        ("replicas=2", "three pods"),
        ("mode=cluster,shards=0", "shards"),
        ("auth.passwords.admin=x", "Nothing uses"),
        ("auth.passwords.trust-secret=short", "trust-secret"),
        ("auth.passwords.password=x,auth.existingSecret=a", "does not write"),
    ] {
        let error = render(values).unwrap_err();
        assert!(error.split_once('\n').unwrap().1.contains(why), "{error}");
    }
}

#[test]
fn with_helm_the_version_and_the_alerts_are_the_projects() {
    let read =
        |path: &str| -> Value { serde_yaml::from_slice(&fs::read(root().join(path)).unwrap()).unwrap() };
    assert_eq!(read(&format!("{CHART}/Chart.yaml"))["appVersion"], env!("CARGO_PKG_VERSION"));
    let rule = object(&must(render(ALL_PARTS)), "PrometheusRule");
    assert!(
        rule["spec"] == read("configs/monitoring/alerts.yml"),
        "copy configs/monitoring/alerts.yml into {CHART}"
    );
}

#[test]
fn with_helm_aliases_share_no_name_and_a_single_one_keeps_its_own() {
    let rendered = must(render_aliases("cache.nameOverride=cache,queue.nameOverride=queue"));
    let mut seen = BTreeSet::new();
    for object in objects(&rendered) {
        let name = object["metadata"]["name"].as_str().unwrap();
        assert!(seen.insert(format!("{} {name}", object["kind"])), "{name}");
        let label = format!("redoubt-{}", name.split('-').nth(1).unwrap());
        assert_eq!(object["metadata"]["labels"]["app.kubernetes.io/name"], label);
    }
    let single = must(render_aliases("cache.enabled=false,queue.enabled=true"));
    assert_eq!(objects(&single).count() * 2, seen.len());
    assert_eq!(object(&single, "StatefulSet")["metadata"]["name"], "shop-redoubt");
    assert!(render_aliases("cache.enabled=true").unwrap_err().contains("`nameOverride`"));
}

#[test]
fn with_helm_nodes_and_jobs_have_a_temporary_folder() {
    let rendered = must(render(ALL_PARTS));
    let backup = object(&rendered, "CronJob")["spec"]["jobTemplate"].take();
    for owner in [object(&rendered, "StatefulSet"), object(&rendered, "Job"), backup] {
        let pod = &owner["spec"]["template"]["spec"];
        let mounts = pod["containers"][0]["volumeMounts"].as_array().unwrap();
        assert!(mounts.contains(&json!({"name": "tmp", "mountPath": "/tmp"})), "{pod}");
        assert!(pod["volumes"].as_array().unwrap().contains(&json!({"name": "tmp", "emptyDir": {}})));
    }
}

#[test]
fn with_helm_cluster_nodes_announce_the_address_of_their_pod() {
    let set = object(&must(render("mode=cluster")), "StatefulSet");
    let node = &set["spec"]["template"]["spec"]["containers"][0];
    assert!(
        node["command"]
            .as_array()
            .unwrap()
            .windows(2)
            .any(|two| two == ["--cluster-announce-ip", "$(POD_IP)"])
    );
    let variable = json!({"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}});
    assert!(node["env"].as_array().unwrap().contains(&variable));
}

#[test]
fn with_helm_the_notes_warn_unless_a_sentinels_memory_fits_its_clients() {
    for (values, warns) in [
        ("mode=sentinel", false),
        ("resources.sentinel.limits.memory=128Mi", true),
        ("resources.sentinel.limits.memory=128Mi,sentinelConfig=maxclients 4000", false),
        ("sentinelConfig=maxclients 50000", true),
    ] {
        let words = ["tool", "helm", "install", "redoubt", CHART, "--dry-run=client", "--set", values];
        let notes = must(output(Command::new(root().join(SCRIPT)).args(words)));
        assert_eq!(notes.contains("WARNING: A Sentinel"), warns, "{values}");
    }
}

#[test]
fn with_helm_jobs_have_values_of_their_own_and_the_ids_can_be_left_out() {
    let values = "backup.claim=b,podLabels.mesh=in,podAnnotations.mesh=in,jobs.podLabels.mesh=out,\
                  jobs.podAnnotations.mesh=out,affinity.nodeAffinity.a=b,affinity.podAntiAffinity.c=d,\
                  podSecurityContext.runAsUser=null,podSecurityContext.runAsGroup=null,podSecurityContext.fsGroup=null";
    for (more, affinity) in [
        ("", json!({"nodeAffinity": {"a": "b"}})),
        (",jobs.affinity.podAffinity.e=f", json!({"podAffinity": {"e": "f"}})),
    ] {
        let rendered = must(render(&format!("{values}{more}")));
        let pod_of = |mut owner: Value| owner["spec"]["template"].take();
        let has = |pod: &Value, mesh: &str| {
            ["labels", "annotations"].iter().all(|it| pod["metadata"][it]["mesh"] == mesh)
        };
        assert!(has(&pod_of(object(&rendered, "StatefulSet")), "in"));
        let backup = object(&rendered, "CronJob")["spec"]["jobTemplate"].take();
        for pod in [pod_of(backup), pod_of(object(&rendered, "Job")), object(&rendered, "Pod")] {
            assert!(has(&pod, "out") && pod["spec"]["affinity"] == affinity, "{pod}");
        }
        assert!(!rendered.contains(":999"));
    }
}

#[test]
fn with_helm_the_authorities_can_come_from_a_bundle() {
    for (kind, more, key) in [("configMap", ",tls.caBundle.key=all.pem", "all.pem"), ("secret", "", "ca.crt")]
    {
        let rendered = must(render(&format!("tls.existingSecret=t,tls.caBundle.{kind}=b{more}")));
        for owner in [object(&rendered, "StatefulSet"), object(&rendered, "Job")] {
            let sources =
                owner["spec"]["template"]["spec"]["volumes"][0]["projected"]["sources"].as_array().unwrap();
            let found = Vec::from_iter(sources.iter().filter(|source| source.to_string().contains("ca.crt")));
            assert_eq!(found, [&json!({kind: {"name": "b", "items": [{"key": key, "path": "ca.crt"}]}})]);
        }
    }
}

#[test]
fn with_helm_a_further_user_gets_its_password_and_a_rollback_checks_it() {
    let rendered =
        must(render("auth.users.reports.keys={k},auth.users.reports.rules=+get,auth.passwords.k=abc"));
    assert_eq!(object(&rendered, "Secret")["data"]["k"], "YWJj");
    assert_eq!(rendered.matches("user reports on password-file=k ").count(), 2);
    let hook = objects(&rendered)
        .find(|it| it["metadata"]["annotations"]["helm.sh/hook"] == "pre-rollback")
        .unwrap();
    let arguments = hook["spec"]["template"]["spec"]["containers"][0]["args"].as_array().unwrap();
    for argument in ["--login=reports/k", "--file=k", "--file=admin-password", "--file=tls.crt"] {
        assert!(arguments.contains(&argument.into()), "{argument}");
    }
}

#[test]
fn with_helm_each_namespace_has_its_own_archive_and_the_application_takes_further_rules() {
    let values = "archive.url=s3://b/p/?region=r,archive.existingSecret=s,auth.applicationRules=+client|list";
    let files = object(&must(render(&format!("{values} -n drill"))), "ConfigMap")["data"].to_string();
    assert!(
        files.contains("s3://b/p/drill/redoubt?region=r") && files.contains("+role +client|list"),
        "{files}"
    );
}

#[test]
fn with_helm_the_pods_that_reach_the_store_get_the_token_of_the_named_account() {
    let values =
        "archive.url=s3://b?region=r,archive.existingSecret=s,archive.serviceAccount=own,backup.claim=b";
    let rendered = must(render(values));
    let (archiver, job) = (object(&rendered, "Deployment"), object(&rendered, "CronJob"));
    for pod in [&archiver["spec"], &job["spec"]["jobTemplate"]["spec"]].map(|it| &it["template"]["spec"]) {
        assert_eq!(pod["serviceAccountName"], "own");
        assert!(pod["volumes"].to_string().contains("sts.amazonaws.com"), "{pod}");
        assert!(pod["containers"][0]["volumeMounts"].to_string().contains("/etc/redoubt-token"), "{pod}");
    }
}

#[test]
fn with_helm_named_zones_keep_each_write_in_two_unless_the_values_choose_one() {
    for (values, expected) in [
        ("mode=sentinel", None),
        ("zoneLabel=zone", Some("2")),
        ("zoneField=metadata.labels.zone", Some("2")),
        ("zoneLabel=zone,cache=true", None),
        ("zoneLabel=zone,minSyncZones=1", Some("1")),
        ("zoneLabel=zone,mode=cluster,replicas=2,minSyncZones=2", Some("2")),
    ] {
        let set = object(&must(render(values)), "StatefulSet");
        let file = set["spec"]["template"]["metadata"]["annotations"]["redoubt/node.conf"].as_str().unwrap();
        assert_eq!(file.lines().find_map(|line| line.strip_prefix("min-sync-zones ")), expected, "{values}");
    }
}

#[test]
fn with_helm_the_secret_of_a_user_has_nothing_of_the_members_or_of_other_users() {
    let rendered = must(render("auth.users.Re_ports.keys={k},auth.users.Re_ports.rules=+get"));
    let data = |name: &str| {
        let mut secrets = objects(&rendered).filter(|it| it["kind"] == "Secret");
        secrets.find(|it| it["metadata"]["name"] == name).unwrap()["data"].take()
    };
    let (passwords, authority) = (data("redoubt-auth"), &data("redoubt-tls")["ca.crt"]);
    assert_eq!(data("redoubt-application"), json!({"password": passwords["password"], "ca.crt": authority}));
    assert_eq!(data("redoubt-user-re-ports"), json!({"k": passwords["k"], "ca.crt": authority}));
}

#[test]
fn with_helm_a_restore_puts_the_replaced_data_on_a_claim_or_nowhere() {
    let bucket = "backup.claim=b,archive.url=s3://b?region=r,archive.existingSecret=s";
    for (values, of_archiver) in [(ALL_PARTS, "/archive"), (bucket, "/")] {
        let rendered = must(render(values));
        let container = |mut owner: Value| owner["spec"]["template"]["spec"]["containers"][0].take();
        let archiver = container(object(&rendered, "Deployment"));
        assert_eq!(archiver["workingDir"], of_archiver);
        assert_eq!(archiver["securityContext"]["readOnlyRootFilesystem"], true);
        let job = container(object(&rendered, "CronJob")["spec"]["jobTemplate"].take());
        assert_eq!(job["workingDir"], "/backups");
        assert_eq!(job["volumeMounts"].to_string().contains("/etc/redoubt-archive"), values == bucket);
    }
}
