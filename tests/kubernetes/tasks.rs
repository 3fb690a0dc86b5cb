//! An operator's tasks. Several share one release, since an installation takes longer than most of them.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use crate::release::Release;
use crate::writer::Login;
use crate::{CHART, containing, must, scratch, until};

/// The address at which pods reach the test.
const HUB: &str = "10.99.0.1";

/// A Redis outside of Kubernetes.
struct Source(Child);

impl Drop for Source {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Installs with wrong values that cannot change, and follows the advice up to the next installation.
pub fn give_up_a_failed_installation(release: &Release) {
    let values = "storage.className=missing,clusterDomain=wrong.local";
    // The hook would only wait until Helm's time is up.
    must(release.helm(&format!("install redoubt {CHART} --no-hooks --set {values}")));
    let advice = release.try_upgrade("--set clusterDomain=cluster.local").unwrap_err();
    must(release.helm("uninstall redoubt"));
    release.obey(&advice);
}

pub fn move_data_in(release: &Release) {
    let (folder, port) = (scratch(), TcpListener::bind((HUB, 0)).unwrap().local_addr().unwrap().port());
    let line = format!("--bind {HUB} --port {port} --requirepass old --repl-diskless-sync-delay 0 --dir");
    let mut server = Command::new("redis-server");
    let _source =
        Source(server.args(line.split(' ')).arg(folder.path()).stdout(Stdio::null()).spawn().unwrap());
    until(|| release.shell(&format!("redis-cli -e -h {HUB} -p {port} -a old SET moved yes")));
    release.file("old.conf", &format!("address {HUB}:{port}\npassword old\n"));
    release.as_in_the_manual("redoubtctl move");
    assert_eq!(Login::of(release).run(release, "GET moved"), "yes");
}

pub fn enlarge_the_volumes(release: &Release) {
    let pods = release.of_pods("metadata.uid");
    release.kubectl(r#"patch storageclass local -p {"allowVolumeExpansion":true}"#);
    release.upgrade("--set storage.size=9Gi");
    let size = "spec.resources.requests.storage";
    assert_eq!(release.get("statefulset redoubt", &format!(".spec.volumeClaimTemplates[0].{size}")), ["9Gi"]);
    assert_eq!(release.get("pvc -l redoubt/shard", &format!(".items[*].{size}")), ["9Gi"; 3]);
    assert_eq!(release.of_pods("metadata.uid"), pods);
    assert_eq!(release.of_pods("metadata.ownerReferences[0].name"), ["redoubt"; 3]);
    must(containing(release.try_upgrade("--set storage.size=8Gi").unwrap_err(), "cannot shrink"));
}

pub fn ask_for_less_memory_than_data(release: &Release) {
    let (login, master) = (Login::of(release), release.host("redoubt"));
    for field in 0..40 {
        until(|| login.ask(&master, &format!("HSET large {field} {}", "x".repeat(500_000))));
    }
    release.refuses("--set maxmemoryMb=16,storage.size=10Gi", "would refuse writes");
    release.kubectl("get statefulset redoubt");
    until(|| login.ask(&master, "DEL large"));
}

pub fn upgrade_beside_a_drained_machine(release: &Release) {
    let masters = Login::of(release).masters(release);
    let pod = release.of_pods("metadata.name").into_iter().find(|pod| !masters.contains(pod)).unwrap();
    let machine = release.machine_of(&pod);
    release.kubectl(&format!("cordon node{machine}"));
    release.kubectl(&format!("delete pod {pod}"));
    let revision = release.revision();
    release.try_upgrade("--set maxmemoryMb=500,jobs.hookDeadlineSeconds=1").unwrap_err();
    must(containing(release.kubectl("logs -l job-name"), "`jobs.hookDeadlineSeconds`"));
    must(release.helm(&format!("rollback redoubt {revision}")));
    must(containing(release.kubectl("logs job/redoubt-settle"), &format!("no working machine runs {pod}")));
    release.kubectl(&format!("uncordon node{machine}"));
}

pub fn roll_back_to_the_smaller_volumes(release: &Release) {
    must(release.helm("rollback redoubt 1"));
    let size = "spec.resources.requests.storage";
    assert_eq!(release.get("statefulset redoubt", &format!(".spec.volumeClaimTemplates[0].{size}")), ["8Gi"]);
    assert_eq!(release.get("pvc -l redoubt/shard", &format!(".items[*].{size}")), ["9Gi"; 3]);
}
