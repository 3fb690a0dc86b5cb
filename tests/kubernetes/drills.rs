//! The manual's ways to bring data into a release, and to try them out beside it.

use serde_json::{Value, json};

use crate::release::{MEMBERS, Release};
use crate::writer::{Login, Writers};
use crate::{Mode, containing, must, tasks, until};

in_both_modes!(data_move_in_and_are_restored_also_beside_production);

fn data_move_in_and_are_restored_also_beside_production(mode: Mode) {
    let production = Release::new(mode);
    // The manual names this namespace, which a failed run may have left.
    production.kubectl("delete namespace drill --ignore-not-found");
    let shape = if mode == Mode::Cluster { ",replicas=2" } else { "" };
    let values = format!("--set storage.className=network{shape}");
    production.add_claim_for_backups();
    production.install(&format!("{values},backup.claim=backups"));
    tasks::move_data_in(&production);
    let older = restore_a_file_and_an_older_backup(&production);

    let writers = Writers::start(&production);
    writers.login.run(&production, "SET from production");
    let masters = writers.login.masters(&production);
    let drill_with = |start: &dyn Fn(&Release), value: &str| {
        production.as_in_the_manual("create namespace drill");
        let drill = Release::at(mode, "drill", "redoubt");
        start(&drill);
        let login = Login::of(&drill);
        assert_eq!([login.run(&drill, "GET from"), login.run(&drill, "GET moved")], [value, "yes"]);
        login.run(&drill, "SET from drill");
        until(|| drill.ctl("status"));
        production.heals();
        assert!(!must(production.ctl("status --json")).contains(".drill."));
        assert_eq!(writers.login.run(&production, "GET from"), "production");
        assert_eq!(writers.login.masters(&production), masters);
        drill.kubectl("delete namespace drill");
        writers.check(&format!("a drill with the data of {value}"));
    };
    let from_backup = |_: &Release| {
        production.as_in_the_manual("-n drill install");
        production.as_in_the_manual_with(&format!("BACKUP={older}"), "-n drill exec");
    };
    drill_with(&from_backup, "monday");
    let from_volumes = |drill: &Release| {
        copy_the_volumes(&production, drill);
        production.as_in_the_manual("-n drill install");
    };
    drill_with(&from_volumes, "production");
    let without_the_manual = |drill: &Release| {
        copy_the_volumes(&production, drill);
        for name in ["redoubt-auth", "redoubt-tls"] {
            let data = &object(&production, &format!("secret {name}"))["data"];
            drill.apply(
                &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}),
            );
        }
        // The hook would only wait until Helm's time is up.
        drill.install(&format!(
            "--no-hooks {values},auth.existingSecret=redoubt-auth,tls.existingSecret=redoubt-tls"
        ));
        until(|| {
            containing(drill.try_kubectl(&format!("get pod {MEMBERS} -o json"))?, "--set startApart=true")
        });
        drill.upgrade("--set startApart=true");
    };
    drill_with(&without_the_manual, "production");
}

/// Returns the name of the older one of two backups.
fn restore_a_file_and_an_older_backup(release: &Release) -> String {
    let login = Login::of(release);
    for day in ["monday", "tuesday"] {
        login.run(release, &format!("SET from {day}"));
        release.as_in_the_manual("create job backup");
        release.kubectl("wait job/backup --for condition=Complete --timeout 5m");
        release.kubectl("delete job backup");
    }
    let list = release.as_in_the_manual("create job shell");
    let older = list.lines().nth_back(1).unwrap();
    release.file("own.aof", "*3\r\n$3\r\nSET\r\n$4\r\nfrom\r\n$4\r\nfile\r\n");
    release.as_in_the_manual_with("BACKUP=own.aof", "cat >/backups");
    for (name, value) in [("own.aof", "file"), (older, "monday")] {
        release.as_in_the_manual_with(&format!("BACKUP={name}"), "job/shell -- redoubtctl restore");
        assert_eq!(login.run(release, "GET from"), value);
    }
    older.into()
}

fn object(release: &Release, name: &str) -> Value {
    serde_json::from_str(&release.kubectl(&format!("get {name} -o json"))).unwrap()
}

/// Does what a storage driver does with snapshots of running volumes.
fn copy_the_volumes(original: &Release, copy: &Release) {
    for pod in original.of_pods("metadata.name") {
        let (name, new_volume) = (format!("data-{pod}"), format!("copy-{:x}", rand::random::<u32>()));
        let mut claim = object(original, &format!("pvc {name}"))["spec"].take();
        let mut volume =
            object(original, &format!("pv {}", claim["volumeName"].as_str().unwrap()))["spec"].take();
        let path = volume["local"]["path"].as_str().unwrap().to_owned();
        // A temporary file may go while it is copied.
        until(|| original.shell(&format!("cp -aT '{path}' '{path}-{new_volume}'")));
        volume["local"]["path"] = format!("{path}-{new_volume}").into();
        volume["claimRef"] = json!({"namespace": copy.namespace, "name": name});
        claim["volumeName"] = new_volume.as_str().into();
        for (kind, name, spec) in
            [("PersistentVolume", new_volume, volume), ("PersistentVolumeClaim", name, claim)]
        {
            copy.apply(&json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}));
        }
    }
}
