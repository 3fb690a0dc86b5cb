//! What `helm upgrade` and `helm rollback` do by themselves.

use std::fs;
use std::process::Command;

use redoubt_net::tls::authority::Authority;
use serde_json::{Value, json};

use crate::release::Release;
use crate::writer::{Login, Writers};
use crate::{
    CHART, HELMS, Mode, containing, must, on_kubernetes, output, root, rounds, script, target, until,
};

in_both_modes!(
    rollouts_replace_every_pod,
    it_grows_and_shrinks,
    secrets_change,
    a_failed_one_is_rolled_back,
    with_released_the_last_release_keeps_its_writes_and_names
);

/// The passwords that applications do not know. A cluster has the first two.
const INNER_KEYS: [&str; 6] = [
    "admin-password",
    "replica-password",
    "sentinel-admin-password",
    "sentinel-password",
    "peer-password",
    "trust-secret",
];

fn passwords(mode: Mode, edition: &str) -> Value {
    let keys = &INNER_KEYS[..if mode == Mode::Cluster { 2 } else { 6 }];
    keys.iter().map(|key| (*key, format!("{edition}-{key:-<32}"))).collect()
}

/// The certificate that each pod shows. OpenSSL checks the pod's name in it, as most libraries do.
pub fn certificates(release: &Release) -> Vec<String> {
    let authority = release.file("ca.crt", &release.secret("redoubt-tls", "ca.crt"));
    let shown = |host: String| {
        let line = format!(
            "s_client -connect {host}:6379 -verify_hostname {host} -verify_return_error -x509_strict -CAfile"
        );
        must(output(Command::new("openssl").args(line.split(' ')).arg(&authority)))
    };
    release.of_pods("metadata.name").iter().map(|pod| shown(release.host(pod))).collect()
}

fn rollouts_replace_every_pod(mode: Mode) {
    let release = Release::installed(mode);
    let writers = Writers::start(&release);
    for round in 1..=rounds() {
        let before = release.of_pods("metadata.uid");
        release.upgrade(&format!("--set maxmemoryMb={},image.tag={}", 100 + round, ["", "next"][round % 2]));
        assert!(release.of_pods("metadata.uid").iter().all(|uid| !before.contains(uid)));
        let memory = until(|| writers.login.ask(&release.host("redoubt"), "INFO memory"));
        assert!(memory.contains(&format!("maxmemory:{}", (100 + round) << 20)));
        // The plain writer never leaves a connection by itself, so this fails if it is left on a replica.
        writers.check(&format!("rollout {round}"));
        if mode == Mode::Sentinel {
            let targets = release.get(
                "endpointslice -l kubernetes.io/service-name=redoubt",
                ".items[*].endpoints[*].targetRef.name",
            );
            assert_eq!(targets, writers.login.masters(&release));
        }
    }
    release.heals();
}

/// Begins with the programs that `tests/released` has built, and with the chart of their commit.
fn with_released_the_last_release_keeps_its_writes_and_names(mode: Mode) {
    let programs = target().join("released");
    let commit = fs::read_to_string(programs.join("commit")).expect("`tests/released` builds the programs");
    must(script(&format!("image {} released", programs.display())));
    for helm in HELMS {
        let mut release = Release::new(mode);
        release.helm = helm;
        must(release.shell(&format!(
            "git -C '{}' archive {} {CHART} | tar -x",
            root().display(),
            commit.trim()
        )));
        let shape = if mode == Mode::Cluster { ",replicas=2" } else { "" };
        let chart = release.scratch.path().join(CHART);
        release.install_chart(chart.to_str().unwrap(), &format!("--set image.tag=released{shape}"));
        let writers = Writers::start(&release);
        let kinds = "statefulset,service,pvc,secret,configmap,pdb -l app.kubernetes.io/name=redoubt";
        // The Secret for applications only has copies, and the last release has none.
        let kinds = format!("{kinds} --field-selector metadata.name!=redoubt-application");
        let objects = || release.get(&kinds, ".items[*].metadata['name','uid']");
        let before = objects();
        let check = |tag: &str| {
            assert!(release.of_pods("spec.containers[0].image").iter().all(|image| image.ends_with(tag)));
            assert_eq!(objects(), before);
            until(|| release.ctl("status"));
            writers.check(&format!("{helm} to the image {tag}"));
        };
        release.upgrade("--wait --set image.tag=next");
        check("next");
        must(release.helm("rollback redoubt 1 --timeout 10m"));
        check("released");
    }
}

fn it_grows_and_shrinks(mode: Mode) {
    let release = Release::installed(mode);
    let writers = Writers::start(&release);
    // The third step finds the volumes that the second has left.
    let steps: &[_] = match mode {
        Mode::Sentinel => &[("replicas=5", 5, 1), ("replicas=3", 3, 1), ("replicas=5", 5, 1)],
        Mode::Cluster => &[
            ("shards=5", 15, 5),
            ("shards=3", 9, 3),
            ("shards=4,replicas=2", 8, 4),
            ("shards=2,replicas=3", 6, 2),
            ("replicas=2", 4, 2),
        ],
    };
    for (values, pods, shards) in steps {
        // The last pod is the first to go.
        let last = release.of_pods("status.podIP").pop().filter(|_| mode == Mode::Cluster);
        let last = last.unwrap_or_else(|| release.host(&release.of_pods("metadata.name").pop().unwrap()));
        until(|| release.ctl(&format!("switchover --to {last} --yes")));
        release.upgrade(&format!("--set {values}"));
        until(|| {
            (release.of_pods("metadata.name").len() == *pods).then_some(()).ok_or("surplus pods".into())
        });
        // Only shards of two pods fit on two machines.
        if values.contains("replicas=2") {
            release.spreads_over_three_machines();
        }
        release.heals_with_data_set_aside();
        writers.check(values);
        let masters = writers.login.masters(&release);
        assert_eq!(masters.len(), *shards);
        for pod in masters {
            assert_ne!(until(|| writers.login.ask(&release.host(&pod), "RANDOMKEY")), "", "{pod} has no key");
        }
    }
}

#[test]
#[ignore = "takes minutes"]
fn with_kubernetes_the_hook_refuses_what_cannot_work() {
    on_kubernetes(|| {
        let release = Release::new(Mode::Cluster);
        release.install("--set shards=2,replicas=2,maxmemoryMb=16");
        let login = Login::of(&release);
        // These keys lie in different halves of the slots.
        for (pod, key) in login.masters(&release).iter().zip(["b", "a"]) {
            for at in 0..20 {
                until(|| {
                    login.ask(&release.host(pod), &format!("SET {{{key}}}{at} {}", "x".repeat(500_000)))
                });
            }
        }
        release.refuses("--set shards=1,replicas=3", "raise `maxmemoryMb`");
        // The chart is then as blind as under `helm template`.
        release.kubectl("annotate configmap redoubt redoubt/fixed-");
        release.refuses("--set tls.peerName=other", "cannot change");
        drop(release);

        let release = Release::new(Mode::Sentinel);
        release.install("--set replicas=6");
        release.refuses("--set replicas=3", "Lower `replicas` to 4");
    });
}

fn secrets_change(mode: Mode) {
    let release = Release::installed(mode);
    let (writers, former) = (Writers::start(&release), Login::of(&release));
    let (pods, old_certificate) = (release.of_pods("metadata.uid"), release.secret("redoubt-tls", "tls.crt"));
    release.upgrade("--set auth.applicationKeys={password,second}");
    assert_eq!(release.secret("redoubt-tls", "tls.crt"), old_certificate);
    until(|| former.ask(&release.host("redoubt"), "PING"));
    *writers.login.password.lock() = release.secret("redoubt-auth", "second");

    let auth = json!({"applicationKeys": ["second"], "passwords": passwords(mode, "new")});
    release.upgrade(&release.values(&json!({"auth": auth, "tls": {"generation": 2}})));
    let certificate = release.secret("redoubt-tls", "tls.crt");
    assert!(
        certificate != old_certificate
            && certificates(&release).iter().all(|shown| shown.contains(&certificate))
    );
    for pod in release.of_pods("metadata.name") {
        assert!(former.ask(&release.host(&pod), "PING").unwrap_err().contains("WRONGPASS"));
    }
    assert_eq!(release.of_pods("metadata.uid"), pods);
    writers.check("new passwords and a new certificate");
    release.kubectl(&format!("delete pod {}", writers.login.masters(&release)[0]));
    release.heals();
    writers.check("a handover with them");
}

#[test]
#[ignore = "takes minutes"]
fn with_kubernetes_existing_secrets_change_during_a_rollout() {
    on_kubernetes(|| {
        let (release, authority) = (Release::new(Mode::Sentinel), Authority::new("issuer").unwrap());
        let write = |edition| {
            let issued = authority.issue(edition, &["member.redoubt.internal", &release.host("*")]).unwrap();
            let tls = json!({"tls.crt": issued.certificate, "tls.key": issued.key, "ca.crt": authority.certificate()});
            let mut auth = passwords(Mode::Sentinel, edition);
            auth["password"] = "constant".into();
            for (name, data) in [("redoubt-auth", auth), ("redoubt-tls", tls)] {
                release.apply(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}));
            }
            issued.certificate
        };
        write("first");
        release.install("--set auth.existingSecret=redoubt-auth,tls.existingSecret=redoubt-tls");
        let writers = Writers::start(&release);
        let certificate = write("second");
        release.upgrade("--set image.tag=next");
        assert!(certificates(&release).iter().all(|shown| shown.contains(&certificate)));
        release.heals();
        writers.check("changed Secrets and a rollout");

        let versions = || {
            release.get("statefulset/redoubt configmap/redoubt", ".items[*]['metadata.generation','data']")
        };
        let before = versions();
        for (values, key) in
            [("auth.applicationKeys={second}", "second"), ("tls.existingSecret=redoubt-auth", "tls.crt")]
        {
            release.try_upgrade(&format!("--set {values} --timeout 10s")).unwrap_err();
            until(|| containing(release.kubectl("events"), &format!("non-existent secret key: {key}")));
            assert_eq!(versions(), before);
        }
    });
}

fn a_failed_one_is_rolled_back(mode: Mode) {
    let release = Release::installed(mode);
    let writers = Writers::start(&release);
    let pods = release.of_pods("metadata.name");
    let roll_back = |before: Vec<String>, harmed, what| {
        let now = release.of_pods("metadata.uid");
        assert_eq!(before.iter().filter(|uid| !now.contains(uid)).count(), harmed, "{what}");
        writers.check(what);
        must(release.helm("rollback redoubt 1"));
        release.heals();
        assert_eq!(release.of_pods("metadata.name"), pods);
        writers.check("its rollback");
        release.of_pods("metadata.uid")
    };
    let before = release.of_pods("metadata.uid");
    release.try_upgrade("--set image.tag=missing,image.pullPolicy=Never --timeout 10s").unwrap_err();
    let before = roll_back(before, 0, "a missing image");

    release.hanging_upgrade(&release.values(&json!({"nodeConfig": "hz many"})), "hz many", || {});
    let before = roll_back(before, 1, "a wrong setting");

    // The new pods fit on no machine.
    let size = if mode == Mode::Cluster { "shards=4" } else { "replicas=7" };
    let master = writers.login.masters(&release).remove(0);
    release.hanging_upgrade(
        &format!("--set {size},resources.node.requests.cpu=999"),
        "Insufficient cpu",
        || {
            // After a second crash the kubelet waits, so the hook sees a stopped container.
            release.kill(&master);
            release.kill(&master);
        },
    );
    roll_back(before, 0, "crashes during a growth that hangs");
}
