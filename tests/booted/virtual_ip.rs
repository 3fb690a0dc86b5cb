//! The virtual IP of `init`'s deployment, as a client sees it from a network of its own. Each fault prints the longest
//! pause that it has caused.

use std::time::Duration;

use redoubt_harness::wait;

use super::load::{Load, ask, connect};
use super::machine::{LIMIT, as_root};
use super::site::Site;

const ADDRESS: &str = "10.0.1.100:6379";
/// DEBUG is allowed, since only its SLEEP takes the same time on every machine.
const SET_UP: &str = "dpkg -i target/debian/redoubtctl_*.deb
    export REDOUBTCTL_CONFIG=redoubt-hosts REDOUBTCTL_PROBE_TIMEOUT=3s
    redoubtctl init --mode sentinel --memory 1gb --vip 10.0.1.100/24 10.0.0.1 10.0.0.2 10.0.0.3
    sed -i -e '/^user application /s/$/ +debug/' -e '$a enable-debug-command yes' redoubt-hosts/*/node-6379.conf
    redoubtctl deploy --yes --packages target/debian";
const STALL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
enum Fault {
    KilledMaster,
    PulledCable,
    DeadAgent,
}

fn has_address(site: &Site, host: usize) -> bool {
    site.net.host(host).ip(&["address"]).unwrap().contains("10.0.1.100/")
}

/// Waits until there are no findings, and returns the host that has the address.
async fn healthy_holder(site: &mut Site) -> usize {
    site.terminals[3].repeat("redoubtctl status --strict").await;
    (0..3).find(|host| has_address(site, *host)).expect("a healthy deployment has its address")
}

fn stall(site: &Site, hosts: &[usize], unit: &str) {
    let script = format!(
        "pid=$(systemctl show -P MainPID {unit}); [ $pid != 0 ]; kill -STOP $pid; sleep {}; kill -CONT $pid",
        STALL.as_secs()
    );
    std::thread::scope(|scope| {
        for machine in hosts.iter().map(|host| &site.machines[*host]) {
            scope.spawn(|| machine.run(&["sh", "-ec", &script]));
        }
    });
}

async fn stalls_cost_no_connection(site: &mut Site) {
    let holder = healthy_holder(site).await;
    let folder = site.machines[3].path("/tmp/redoubt-hosts/application");
    let mut client = site.net.host(3).run(|| connect(&folder, ADDRESS.parse().unwrap(), LIMIT).unwrap());
    ask(&mut client, &["DEBUG", "SLEEP", "2"]).expect("a slow command is answered");
    for (hosts, unit) in [(&[holder][..], "redoubt-vip-agent"), (&[0, 1, 2], "redoubt-sentinel")] {
        stall(site, hosts, unit);
        ask(&mut client, &["INCR", "stalls"]).unwrap_or_else(|why| panic!("after a stall of {unit}: {why}"));
        assert_eq!(healthy_holder(site).await, holder, "a stall of {unit} has moved the master");
    }
    assert_eq!(ask(&mut client, &["INCR", "stalls"]).unwrap().as_integer(), Some(3));
    let said = site.desk("redoubtctl history").await;
    assert!(said.matches("did not answer at the virtual IP").count() >= 2, "{said}");
}

/// Requires that the address moves with all writes, and undoes the fault. Returns the numbers of writes so far.
async fn overcome(site: &mut Site, fault: Fault, written: [usize; 3]) -> [usize; 3] {
    let load = Load::start(site, &[ADDRESS], written);
    let holder = healthy_holder(site).await;
    let systemctl =
        |words: &str| drop(site.machines[holder].run(&["bash", "-c", &format!("systemctl {words}")]));
    match fault {
        Fault::KilledMaster => systemctl("kill --signal=KILL redoubt-node@6379"),
        Fault::PulledCable => site.net.unplug_clients(holder).unwrap(),
        Fault::DeadAgent => systemctl("stop redoubt-vip-agent.{socket,service}"),
    }
    wait::calmly_until("another host has the address", LIMIT, async || {
        (0..3).find(|host| *host != holder && has_address(site, *host)).ok_or(format!("{fault:?}"))
    })
    .await
    .unwrap();
    let (written, longest) = load.stop();
    println!("{fault:?}: no write lost, longest pause {longest:.0?}");
    match fault {
        Fault::KilledMaster => {}
        Fault::PulledCable => site.net.plug_clients(holder).unwrap(),
        Fault::DeadAgent => systemctl("start redoubt-vip-agent"),
    }
    written
}

#[test]
fn with_booted_systemd_and_with_dpkg_and_with_sshd_the_address_outlasts_stalls_and_faults() {
    let name =
        "virtual_ip::with_booted_systemd_and_with_dpkg_and_with_sshd_the_address_outlasts_stalls_and_faults";
    as_root(name, async || {
        let mut site = Site::after_make_deb(3).await;
        site.desk(SET_UP).await;
        stalls_cost_no_connection(&mut site).await;
        let mut written = [0; 3];
        for fault in [Fault::KilledMaster, Fault::PulledCable, Fault::DeadAgent] {
            written = overcome(&mut site, fault, written).await;
        }
        healthy_holder(&mut site).await;
        site.reboot().await;
        Load::start(&site, &[ADDRESS], written).stop();
    });
}
