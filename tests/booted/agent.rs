//! The agent of a virtual address as a service: who it runs as, who may speak to it, and what becomes of the address
//! when the agent dies, hangs, is reloaded and ends. Seen from another host of its network.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use redoubt_harness::netns::{Net, Prober};
use redoubt_harness::scratch::Scratch;
use redoubt_harness::wait;

use super::machine::{Booted, LIMIT, as_root, make_install};

const AGENT: &str = "redoubt-vip-agent.service";
const HOOK: &str = "/usr/local/bin/redoubt-vip-hook";
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 100));
const SECOND_VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 101));
const PROBE_PERIOD: Duration = Duration::from_millis(10);
/// The time after which a hung agent holds nothing: the lease, plus the kernel's granularity.
const LEASE: Duration = Duration::from_millis(410);
/// The capability mask with CAP_NET_ADMIN and CAP_NET_RAW, and nothing else.
const CAPABILITIES: &str = "0000000000003000";

fn configuration(addresses: &[IpAddr]) -> String {
    let list = addresses.iter().map(|address| format!("      - {{address: {address}, interface: eth0}}\n"));
    format!(
        "sentinels: [\"10.0.0.1:26379\"]\nmasters:\n  - name: m\n    node: 10.0.0.1:6379\n    addresses:\n{}",
        list.collect::<String>()
    )
}

/// Waits for an answer to a probe after `since`.
async fn answered(prober: &Prober, since: Instant) {
    wait::until("the address is answered for", LIMIT, async || {
        prober.heard().iter().find(|heard| heard.asked > since).map(|_| ()).ok_or("it is not")
    })
    .await
    .unwrap();
}

#[test]
fn with_booted_systemd_it_holds_the_address_within_its_bounds() {
    as_root("agent::with_booted_systemd_it_holds_the_address_within_its_bounds", bounds);
}

async fn bounds() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let root = scratch.path().join("root");
    make_install(&root);
    let etc = root.join("etc/redoubt");
    fs::write(etc.join("node-6379.conf"), "port 6379\nprotected-mode no\n").unwrap();
    let sentinel = format!(
        "port 26379\nsentinel monitor m 10.0.0.1 6379 1\nsentinel vip m {VIP}\n\
         sentinel client-reconfig-script m {HOOK}\nsentinel notification-script m /usr/local/lib/ask\n"
    );
    let ask = root.join("usr/local/lib/ask");
    fs::write(&ask, format!("#!/bin/sh\n{HOOK} status >>asked 2>&1\nexit 0\n")).unwrap();
    fs::set_permissions(&ask, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(etc.join("sentinel.conf"), sentinel).unwrap();
    fs::write(etc.join("vip-hook.yaml"), configuration(&[VIP])).unwrap();
    let net = Net::new(2).unwrap();
    let machine = Booted::boot(net.host(0), &root, &[], &scratch.path().join("boot.log"))
        .await
        .expect("a systemd boots");
    let prober = net.host(1).prober(VIP, PROBE_PERIOD);
    let second = net.host(1).prober(SECOND_VIP, PROBE_PERIOD);

    // Starting the Sentinel's unit starts the agent first.
    machine.run(&["systemctl", "start", "redoubt-node@6379", "redoubt-sentinel"]);
    assert_eq!(machine.show(AGENT, "SubState"), "running");
    answered(&prober, Instant::now()).await;
    let status = async || {
        let text = machine.show(AGENT, "StatusText");
        if text.starts_with("Holds 1 of 1 masters. m (10.0.0.100): ") { Ok(()) } else { Err(text) }
    };
    wait::until("the status says that it holds", LIMIT, status).await.unwrap();
    let pid = machine.show(AGENT, "MainPID");
    let process = machine.run(&["cat", &format!("/proc/{pid}/status")]);
    for set in ["CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"] {
        let value =
            process.lines().find_map(|line| line.strip_prefix(set)).unwrap().trim_start_matches([':', '\t']);
        assert!(u64::from_str_radix(value, 16).unwrap() & !0x3000 == 0, "{set} is {value}");
        assert!(set != "CapEff" || value == CAPABILITIES, "{set} is {value}");
    }
    assert_eq!(machine.run(&["ps", "-o", "user=", "-p", &pid]).trim(), "redoubt-vip");

    // A script reaches the agent from within the Sentinel's sandbox.
    machine.run(&["redis-cli", "-p", "26379", "SENTINEL", "SET", "m", "quorum", "1"]);
    wait::until("the agent has answered a script", LIMIT, async || {
        let said = fs::read_to_string(machine.path("/var/lib/redoubt/sentinel/asked")).unwrap_or_default();
        if said.contains("m: held") { Ok(()) } else { Err(said) }
    })
    .await
    .unwrap();

    // The Sentinel's user may use the agent's socket; the user `nobody` may not.
    let notify = [HOOK, "m", "leader", "start", "10.0.0.9", "6379", "10.0.0.1", "6379"];
    let says = machine
        .run(&[&["setpriv", "--reuid=redoubt", "--regid=redoubt", "--init-groups"][..], &notify].concat());
    assert!(says.contains("10.0.0.100 taken on eth0"), "{says}");
    let refused =
        machine.try_run(&["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", HOOK, "status"]);
    assert!(refused.as_ref().is_err_and(|error| error.contains("Permission denied")), "{refused:?}");

    // When the agent is killed, systemd starts it again after a short pause.
    assert_eq!(machine.show(AGENT, "RestartUSec"), "100ms");
    machine.run(&["systemctl", "kill", "--signal=KILL", AGENT]);
    machine.shows(AGENT, "NRestarts", "1").await;
    answered(&prober, Instant::now() + LEASE).await;

    // When the agent hangs, the kernel ends its lease, and the watchdog starts another agent.
    let pid = machine.show(AGENT, "MainPID");
    machine.run(&["kill", "-STOP", &pid]);
    let lease_end = Instant::now() + LEASE;
    let is_silent = prober.is_silent_since(lease_end);
    assert!(
        is_silent || machine.show(AGENT, "MainPID") != pid,
        "the hung agent's address outlives its lease"
    );
    machine.shows(AGENT, "NRestarts", "2").await;
    answered(&prober, lease_end).await;

    // After a reload that adds an address, the existing address keeps answering without a gap.
    let start = Instant::now();
    fs::write(machine.path("/etc/redoubt/vip-hook.yaml"), configuration(&[VIP, SECOND_VIP])).unwrap();
    machine.run(&["systemctl", "reload", AGENT]);
    answered(&second, start).await;
    answered(&prober, Instant::now()).await;
    assert_eq!(prober.unanswered_since(start), 0);

    // An invalid configuration changes nothing, and the error is shown.
    fs::write(machine.path("/etc/redoubt/vip-hook.yaml"), "sentinel: []\n").unwrap();
    machine.run(&["systemctl", "reload", AGENT]);
    wait::until("the status tells of the file", LIMIT, async || {
        let text = machine.show(AGENT, "StatusText");
        if text.starts_with("Configuration not taken into use: ") { Ok(()) } else { Err(text) }
    })
    .await
    .unwrap();
    answered(&prober, Instant::now()).await;

    // A stopped agent releases the address before it exits.
    machine.run(&["systemctl", "stop", AGENT]);
    let stopped = Instant::now();
    assert_eq!(
        (machine.show(AGENT, "Result"), machine.show(AGENT, "SubState")),
        ("success".into(), "dead".into())
    );
    assert!(prober.is_silent_since(stopped));
    assert!(!net.host(0).ip(&["address", "show"]).unwrap().contains("10.0.0.10"));

    // A connection to the agent's socket starts the agent again.
    fs::write(machine.path("/etc/redoubt/vip-hook.yaml"), configuration(&[VIP])).unwrap();
    machine.run(&[HOOK, "status"]);
    answered(&prober, stopped).await;
    machine.run(&["systemctl", "stop", AGENT, "redoubt-vip-agent.socket"]);
    let refused = machine.try_run(&[HOOK, "status"]);
    assert!(refused.is_err_and(|error| error.contains("/run/redoubt/vip-agent.sock")));
    assert_eq!(machine.show(AGENT, "SubState"), "dead");

    // An agent that cannot start because of its configuration is not restarted in a loop.
    fs::write(machine.path("/etc/redoubt/vip-hook.yaml"), "sentinel: []\n").unwrap();
    assert!(machine.try_run(&["systemctl", "start", AGENT]).is_err());
    assert_eq!(
        (machine.show(AGENT, "ExecMainStatus"), machine.show(AGENT, "SubState")),
        ("2".into(), "failed".into())
    );
}
