//! Installations, and what comes with them.

use std::time::Instant;

use crate::release::{MEMBERS, Release};
use crate::writer::{Writers, call};
use crate::{CHART, Mode, block, containing, must, on_kubernetes, rounds, tasks, until, upgrades};

in_both_modes!(
    each_one_needs_no_other_command,
    backups_work_and_the_data_outlive_the_release,
    tls_can_be_left_out,
    zones_come_from_the_labels_of_the_machines
);

#[test]
fn with_kubernetes_the_server_accepts_both_modes_and_the_defaults_serve() {
    on_kubernetes(|| {
        let release = Release::new(Mode::Sentinel);
        for mode in ["sentinel", "cluster"] {
            let values =
                format!("--set mode={mode},networkPolicy.enabled=true,backup.claim=backups,zoneLabel=zone");
            // Helm's own dry run sends no object to the server.
            let file =
                release.file("all.yaml", &must(release.helm(&format!("template redoubt {CHART} {values}"))));
            release.kubectl(&format!("create --dry-run=server --warnings-as-errors -f {}", file.display()));
        }
        tasks::give_up_a_failed_installation(&release);
        let notes = release.install("");
        // This checks the names in the certificate.
        upgrades::certificates(&release);
        until(|| release.ctl("status --strict"));
        tasks::move_data_in(&release);
        follow(&release, &notes);
        let writers = Writers::start(&release);
        let is_close = |why: &String| !why.contains("timed out");
        let mut idle = until(|| writers.login.connect(&release.host("redoubt"), 6379));
        must(release.ctl("switchover --yes"));
        writers.check("a switchover");
        until(|| {
            call(&mut idle, "PING")
                .err()
                .filter(is_close)
                .ok_or("a client of the master stays on a replica".into())
        });

        let mut astray = until(|| writers.login.connect(&release.host("redoubt-replicas"), 6379));
        until(|| {
            call(&mut astray, "SET k v").err().filter(is_close).ok_or("a writer stays on a replica".into())
        });
        for values in ["--set mode=cluster", "--set tls.peerName=other", "--set nameOverride=other"] {
            assert!(release.try_upgrade(values).unwrap_err().contains("cannot change"));
        }
        tasks::enlarge_the_volumes(&release);
        writers.check("larger volumes");
    });
}

#[test]
#[ignore = "takes minutes"]
fn with_kubernetes_refusals_and_rollbacks_work_as_the_manual_says() {
    on_kubernetes(|| {
        let release = Release::installed(Mode::Sentinel);
        tasks::enlarge_the_volumes(&release);
        tasks::ask_for_less_memory_than_data(&release);
        tasks::upgrade_beside_a_drained_machine(&release);
        tasks::roll_back_to_the_smaller_volumes(&release);
    });
}

/// Writes a key in the way that the notes show.
fn follow(release: &Release, notes: &str) {
    until(|| containing(release.shell(&format!("echo SET k v | {}", block(notes, "redis-cli")))?, "OK"));
}

fn each_one_needs_no_other_command(mode: Mode) {
    for round in 1..=rounds() {
        let start = Instant::now();
        let release = Release::installed(mode);
        must(release.ctl("status --strict"));
        println!("installation {round}: {:.0?}", start.elapsed());
        Writers::start(&release);
    }
}

fn backups_work_and_the_data_outlive_the_release(mode: Mode) {
    let release = Release::new(mode);
    release.add_claim_for_backups();
    release.install("--wait --set backup.claim=backups");
    let writers = Writers::start(&release);
    let saved = writers.counts();
    release.as_in_the_manual("create job backup");
    release.kubectl("wait job/backup --for condition=Complete --timeout 5m");
    assert!(must(release.ctl("history")).contains("backup"));
    release.passes_its_test();

    must(release.helm("uninstall redoubt"));
    release.kubectl(&format!("wait pod {MEMBERS} --for delete --timeout 5m"));
    assert!(
        release
            .helm(&format!("install redoubt {CHART} --set replicas=4"))
            .unwrap_err()
            .contains("former installation")
    );
    release.install("--set backup.claim=backups");
    writers.check("a second installation");

    let login = writers.login.clone();
    drop(writers);
    for pod in login.masters(&release) {
        until(|| login.ask(&release.host(&pod), "FLUSHALL"));
    }
    release.as_in_the_manual("create job restore");
    release.kubectl("wait job/restore --for condition=Complete --timeout 5m");
    for (kind, count) in saved {
        assert_eq!(login.lost(&release, kind, count), [].into());
    }

    must(release.helm("uninstall redoubt"));
    release.as_in_the_manual("delete pvc,");
    assert_eq!(
        release.get("pvc,secret,configmap", ".items[*].metadata.name"),
        ["backups", "kube-root-ca.crt"]
    );
}

fn tls_can_be_left_out(mode: Mode) {
    let release = Release::new(mode);
    let notes = release.install(if mode == Mode::Cluster {
        "--set tls.enabled=false,shards=1"
    } else {
        "--set tls.enabled=false"
    });
    follow(&release, &notes);
}

fn zones_come_from_the_labels_of_the_machines(mode: Mode) {
    let release = Release::installed(mode);
    let writers = Writers::start(&release);
    let values = "--set zoneLabel=topology.kubernetes.io/zone";
    must(containing(release.try_upgrade(values).unwrap_err(), "Set `minSyncZones`"));
    release.upgrade(&format!("{values},minSyncZones=2"));
    until(|| release.ctl("status --strict"));
    for zone in ["zone1", "zone2", "zone3"] {
        must(release.ctl(&format!("can-stop {zone}")));
    }
    writers.check("a change of the zones");
}
