//! Faults that must cost no write, and need no person.

use crate::release::{MEMBERS, Release};
use crate::writer::{Kind, Writers};
use crate::{Mode, containing, must, on_kubernetes, script, until};

in_both_modes!(
    pods_and_volumes_are_lost,
    each_machine_is_drained,
    volumes_could_follow_drained_pods,
    machines_and_the_api_server_fail
);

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

    release.as_in_the_manual("dump.rdb.aside");
    until(|| release.ctl("status --strict"));
}

fn each_machine_is_drained(mode: Mode) {
    drain_in_turn(mode, "");
}

/// The pods must not end up on two machines.
fn volumes_could_follow_drained_pods(mode: Mode) {
    drain_in_turn(mode, "--set storage.className=network");
}

#[test]
#[ignore = "takes minutes"]
fn with_kubernetes_shards_of_two_pods_on_local_volumes_are_drained() {
    on_kubernetes(|| drain_in_turn(Mode::Cluster, "--set replicas=2"));
}

#[test]
#[ignore = "takes minutes"]
fn with_kubernetes_a_cluster_serves_while_its_budgets_are_spent_on_three_machines() {
    on_kubernetes(|| {
        let release = Release::installed(Mode::Cluster);
        let writers = Writers::start(&release);
        let places =
            Vec::from_iter(release.of_pods("spec.nodeName").into_iter().zip(release.of_pods("status.podIP")));
        let mut masters = Vec::new();
        for (shard, pods) in places.chunks(3).enumerate() {
            let at = pods.iter().position(|(machine, _)| *machine == format!("node{}", shard + 1)).unwrap();
            until(|| release.ctl(&format!("switchover --to {} --yes", pods[at].1)));
            masters.push(format!("redoubt-shard{shard}-{at}"));
        }
        release.heals();
        release.kubectl("cordon node1 node2 node3");
        release.kubectl(&format!("delete pod {}", masters.join(" ")));
        writers.check("the end of three masters on three machines");
        until(|| containing(release.get("pdb", ".items[*].status.disruptionsAllowed").concat(), "000"));
        release.kubectl("uncordon node1 node2 node3");
        release.heals_with_data_set_aside();
        writers.check("their return");
    });
}

#[test]
#[ignore = "takes minutes"]
fn with_kubernetes_a_cluster_on_two_machines_spreads_to_the_third() {
    on_kubernetes(|| {
        let release = Release::new(Mode::Cluster);
        // Without this label, the scheduler does not prefer the empty machine.
        release.kubectl("label node --all topology.kubernetes.io/zone-");
        release.kubectl("cordon node3");
        release.install("--set shards=2,replicas=2");
        let writers = Writers::start(&release);
        release.kubectl("uncordon node3");
        assert!(!release.of_pods("spec.nodeName").contains(&"node3".into()));
        release.spreads_over_three_machines();
        release.heals();
        writers.check("the move of a replica");
        for number in 1..=3 {
            release.kubectl(&format!("label node node{number} topology.kubernetes.io/zone=zone{number}"));
        }
    });
}

fn drain_in_turn(mode: Mode, options: &str) {
    let release = Release::new(mode);
    release.install(options);
    let writers = Writers::start(&release);
    for machine in ["node1", "node2", "node3"] {
        // Only the disruption budgets make a drain wait for the pods of the one before.
        release.kubectl(&format!("drain {machine} --delete-emptydir-data --timeout 5m"));
        assert!(release.of_pods("spec.nodeName").iter().all(|name| name != machine));
        writers.check(&format!("the drain of {machine}"));
        release.kubectl(&format!("uncordon {machine}"));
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
    release.heals_with_data_set_aside();
    writers.check("the machine's return");

    // This time the master's volume does not come back, and the master has had no chance to hand over.
    let pod = writers.login.masters(&release).remove(0);
    let machine = release.machine_of(&pod);
    must(script(&format!("off {machine}")));
    writers.check("a power cut");
    release.kubectl(&format!("delete pvc/data-{pod} pod/{pod} --wait=false"));
    must(script(&format!("on {machine}")));
    release.heals_with_data_set_aside();
    writers.check("the machine's return without a volume");
}
