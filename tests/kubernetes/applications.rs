//! The chart as a part of an application's chart, and as a cache.

use std::fs;
use std::time::Instant;

use serde_json::{Value, json};

use crate::chart::application_chart;
use crate::release::{MEMBERS, Release};
use crate::writer::{Login, Writers};
use crate::{HELMS, Mode, containing, must, script, until};

in_both_modes!(two_aliases_install_with_wait_and_upgrade, a_cache_returns_after_any_loss);

/// An application that starts once it has written to its cache with a password alone, and to its queue as a further user.
fn application() -> Value {
    let lines = r#"
        write() { until [ "$(redis-cli -c --tls --insecure "$@" SET started yes)" = OK ]; do sleep 3; done; }
        write -h shop-cache -a "$CACHE"
        write -h shop-queue --user worker -a "$QUEUE""#;
    let variable = |name, secret, key| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}});
    let container = |name, lines| {
        json!({
            "name": name, "image": concat!("redoubt:", env!("CARGO_PKG_VERSION")), "command": ["sh", "-c", lines],
            "env": [variable("CACHE", "shop-cache-auth", "password"), variable("QUEUE", "shop-queue-auth", "worker")],
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": 999, "allowPrivilegeEscalation": false,
                "capabilities": {"drop": ["ALL"]}, "seccompProfile": {"type": "RuntimeDefault"},
            },
        })
    };
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "shop"},
        "spec": {"selector": {"matchLabels": {"app": "shop"}}, "template": {
            "metadata": {"labels": {"app": "shop", "edition": "e{{ .Values.edition }}"}},
            "spec": {
                "terminationGracePeriodSeconds": 1,
                "initContainers": [container("wait", lines)], "containers": [container("shop", "sleep 6h")],
            },
        }},
    })
}

fn two_aliases_install_with_wait_and_upgrade(mode: Mode) {
    for helm in HELMS {
        let mut queue = Release::new(mode);
        (queue.name, queue.helm) = ("shop-queue", helm);
        let cache = Release::at(mode, &queue.namespace, "shop-cache");
        let values = json!({
            "edition": 1,
            "cache": {"nameOverride": "cache", "cache": true, "auth": {"simpleLogin": true}},
            "queue": {"nameOverride": "queue", "auth": {"users": {"worker": {"keys": ["worker"], "rules": "~* +set"}}}},
        });
        let chart = application_chart(&queue.scratch);
        fs::create_dir(chart.join("templates")).unwrap();
        fs::write(chart.join("templates/shop.yaml"), serde_yaml::to_string(&application()).unwrap()).unwrap();
        fs::write(chart.join("values.yaml"), values.to_string()).unwrap();
        let shape = match mode {
            Mode::Sentinel => "",
            Mode::Cluster => "--set cache.mode=cluster,cache.replicas=2,queue.mode=cluster,queue.shards=1",
        };
        let run = |verb: &str, options: &str| {
            queue.helm(&format!("{verb} shop {} --wait --timeout 15m {shape} {options}", chart.display()))
        };
        must(run("install", ""));
        let writers = Writers::start(&queue);
        let before = [&cache, &queue].map(|part| (part, part.of_pods("metadata.uid")));
        for (part, _) in &before {
            assert_eq!(Login::of(part).run(part, "GET started"), "yes");
        }
        let changes = "--set edition=2,cache.maxmemoryMb=100,queue.maxmemoryMb=100";
        must(run("upgrade", changes));
        for (part, pods) in before {
            assert!(part.of_pods("metadata.uid").iter().all(|uid| !pods.contains(uid)));
            part.heals();
        }
        writers.check(&format!("an upgrade by {helm}"));
        for value in ["--set cache.cache=false", "--set queue.cache=true,queue.shards=null"] {
            must(containing(run("upgrade", value).unwrap_err(), "cannot change"));
        }

        must(run("upgrade", &format!("{changes},queue.auth.passwords.password=new")));
        *writers.login.password.lock() = "new".into();
        queue.helm("rollback shop 2").unwrap_err();
        assert_eq!(queue.secret("shop-queue-auth", "password"), "new");
        queue.obey(&queue.kubectl("logs job/shop-queue-check-rollback"));
        must(run("upgrade", changes));
        must(queue.helm("rollback shop 3"));
        writers.check("a refused rollback, and one that keeps the passwords");
    }
}

fn a_cache_returns_after_any_loss(mode: Mode) {
    let release = Release::new(mode);
    release.install(if mode == Mode::Cluster { "--set cache=true,replicas=2" } else { "--set cache=true" });
    release.passes_its_test();
    let writers = Writers::start(&release);
    let survives = |loss: &str, objects: String| {
        let start = Instant::now();
        release.kubectl(&format!("delete {objects} --grace-period 1"));
        writers.go_on(|_| true);
        println!("{loss}: writes go on after {:.0?}", start.elapsed());
        // Failovers may leave most masters on one machine, which is only a risk.
        until(|| release.try_kubectl(&format!("wait pod {MEMBERS} --for condition=Ready --timeout 20s")));
        until(|| release.ctl("status"));
    };
    let with_volumes = |pods: &[String]| {
        Vec::from_iter(pods.iter().map(|pod| format!("pvc/data-{pod} pod/{pod}"))).join(" ")
    };
    let pods = release.of_pods("metadata.name");
    // A replica must not keep the snapshot that it was sent, or a restart would bring back deleted keys.
    for pod in &pods {
        assert!(release.kubectl(&format!("exec {pod} -- ls /data")).lines().all(|name| name != "dump.rdb"));
    }
    survives("all pods", format!("pod {MEMBERS}"));
    survives("the volumes of the first two pods", with_volumes(&pods[..2]));
    survives("all volumes but one", with_volumes(&pods[1..]));
    survives("all volumes", with_volumes(&pods));

    // The machine takes as many masters with it as it can have.
    let places = release.of_pods("spec.nodeName").into_iter().zip(release.of_pods("status.podIP"));
    for (pod, (_, ip)) in pods.iter().zip(places).filter(|(_, (machine, _))| machine == "node2") {
        let host = if mode == Mode::Cluster { ip } else { release.host(pod) };
        until(|| release.ctl(&format!("switchover --to {host} --yes")));
    }
    let start = Instant::now();
    must(script("off 2"));
    writers.go_on(|_| true);
    println!("a machine: writes go on after {:.0?}", start.elapsed());
    must(script("on 2"));
    release.upgrade(if mode == Mode::Cluster { "--set shards=4" } else { "--set replicas=4" });
    release.upgrade(if mode == Mode::Cluster { "--set shards=3" } else { "--set replicas=3" });
    writers.go_on(|_| true);
}
