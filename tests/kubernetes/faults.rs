//! Faults that must cost no write, and need no person.

use crate::release::{MEMBERS, Release};
use crate::writer::{Kind, Writers};
use crate::{Mode, must, script, until};

in_both_modes!(pods_and_volumes_are_lost, each_machine_is_drained, machines_and_the_api_server_fail);

fn pods_and_volumes_are_lost(mode: Mode) {
    let release = Release::installed(mode);
    let writers = Writers::start(&release);
    let master = || writers.login.masters(&release).remove(0);
    let check = |fault| {
        release.heals();
        writers.check(fault);
    };
    release.kubectl(&format!("delete pod {}", master()));
    check("a deleted master");
    release.kubectl(&format!("delete pod {} --force --grace-period 0", master()));
    check("a master deleted by force");

    release.kill(&master());
    check("a killed container");

    release.kubectl(&format!("delete pod {MEMBERS}"));
    check("all pods deleted");

    let pod = master();
    let volume = || release.get(&format!("pvc data-{pod}"), ".spec.volumeName");
    let lost = volume();
    release.kubectl(&format!("delete pvc/data-{pod} pod/{pod}"));
    check("a lost volume");
    assert_ne!(volume(), lost);
}

fn each_machine_is_drained(mode: Mode) {
    let release = Release::installed(mode);
    let writers = Writers::start(&release);
    for machine in ["node1", "node2", "node3"] {
        // Only the disruption budget makes a drain wait for the pods of the one before.
        std::thread::scope(|scope| {
            let drain = scope
                .spawn(|| release.kubectl(&format!("drain {machine} --delete-emptydir-data --timeout 5m")));
            until(|| {
                // A cluster has further pods there, which wait for the first. That can move only without its local volume.
                let stranded = release.get(
                    &format!("pod {MEMBERS} --field-selector spec.nodeName="),
                    ".items[*].metadata.name",
                );
                for pod in stranded.iter().filter(|_| mode == Mode::Cluster) {
                    let volume =
                        release.get(&format!("pvc data-{pod} --ignore-not-found"), ".spec.volumeName");
                    if volume.iter().any(|name| name.starts_with(machine)) {
                        release.kubectl(&format!("delete pvc/data-{pod} pod/{pod}"));
                    }
                }
                drain.is_finished().then_some(()).ok_or("the drain goes on".into())
            });
        });
        writers.go_on(|_| true);
        release.kubectl(&format!("uncordon {machine}"));
    }
    writers.check("three drains");
    if mode == Mode::Cluster {
        // Kubernetes moves no pod back to the last machine. The manual says to delete one.
        until(|| {
            let status = release.ctl("status")?;
            (status.contains("zone-stops-service") && !status.contains("Degraded"))
                .then_some(())
                .ok_or(status)
        });
        release.kubectl(&format!("wait pod {MEMBERS} --for condition=Ready --timeout 5m"));
        release.kubectl("delete pvc/data-redoubt-shard0-0 pod/redoubt-shard0-0");
    }
    release.heals();
    writers.check("the last machine's return");
}

fn machines_and_the_api_server_fail(mode: Mode) {
    let release = Release::installed(mode);
    let writers = Writers::start(&release);
    let pod = writers.login.masters(&release).remove(0);
    let machine = release.machine_of(&pod);
    must(script("api STOP"));
    must(script(&format!("off {machine}")));
    writers.go_on(|kind| kind != Kind::Plain);
    must(script("api CONT"));
    writers.check("a power cut without the API server");
    must(script(&format!("on {machine}")));
    release.heals();
    writers.check("the machine's return");

    // This time the master's volume does not come back, and the master has had no chance to hand over.
    let pod = writers.login.masters(&release).remove(0);
    let machine = release.machine_of(&pod);
    must(script(&format!("off {machine}")));
    writers.check("a power cut");
    release.kubectl(&format!("delete pvc/data-{pod} pod/{pod} --wait=false"));
    must(script(&format!("on {machine}")));
    release.heals();
    writers.check("the machine's return without a volume");
}
