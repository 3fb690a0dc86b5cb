//! Node and Sentinel as services: what they write, run and are told within the bounds of their units.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use redoubt_harness::netns::Net;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::wait;

use super::machine::{Booted, LIMIT, as_root, make_install};

const NODE: &str = "redoubt-node@6379.service";
const SENTINEL: &str = "redoubt-sentinel.service";
const NODE_SOCKET: &str = "/run/redoubt/node-6379/socket";
const SENTINEL_SOCKET: &str = "/run/redoubt/sentinel/socket";

/// Installs the test's files on the machine.
fn install(root: &Path) {
    make_install(root);
    let append = |name: &str, lines: &str| {
        let path = root.join("etc/redoubt").join(name);
        fs::write(&path, fs::read_to_string(&path).unwrap() + lines).unwrap();
    };
    // The dataset of the test takes six seconds to load. DEBUG POPULATE writes it into no append-only file.
    append(
        "node-6379.conf",
        &format!(
            "unixsocket {NODE_SOCKET}\nkey-load-delay 3000\nenable-debug-command yes\nappendonly no\nsave 300 100\n"
        ),
    );
    let script = "sentinel notification-script m /usr/local/lib/hook\n";
    append(
        "sentinel.conf",
        &format!("unixsocket {SENTINEL_SOCKET}\nsentinel monitor m 127.0.0.1 6379 1\n{script}"),
    );
    let hook = root.join("usr/local/lib/hook");
    let text = "#!/bin/sh\n\
        { echo \"$1\"; id -un; grep NoNewPrivs /proc/self/status; touch /etc/mine; } >>/var/lib/redoubt/sentinel/seen 2>&1\n";
    fs::write(&hook, text).unwrap();
    fs::set_permissions(&hook, fs::Permissions::from_mode(0o755)).unwrap();
    for (unit, lines) in [
        ("redoubt-sentinel.service", "WatchdogSec=5s\n"),
        // The unit's start timeout is shorter than the time that the dataset takes to load.
        ("redoubt-node@.service", "TimeoutStartSec=3s\n"),
    ] {
        let folder = root.join(format!("etc/systemd/system/{unit}.d"));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("test.conf"), format!("[Service]\n{lines}")).unwrap();
    }
}

#[test]
fn with_booted_systemd_they_do_their_work_within_their_bounds() {
    as_root("services::with_booted_systemd_they_do_their_work_within_their_bounds", bounds);
}

async fn bounds() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let root = scratch.path().join("root");
    install(&root);
    let net = Net::new(1).unwrap();
    let machine = Booted::boot(net.host(0), &root, &[], &scratch.path().join("boot.log"))
        .await
        .expect("a systemd boots");
    machine.run(&["systemctl", "start", NODE, SENTINEL]);
    assert_eq!(machine.show(NODE, "StatusText"), "Ready to accept connections: master, 0 replicas");
    machine.shows(SENTINEL, "StatusText", "Ready to accept connections: watches 1 master").await;

    // Node and Sentinel both rewrite their files, in a folder that they do not own, and the Sentinel runs a script.
    machine.ask::<()>(NODE_SOCKET, &["CONFIG", "SET", "maxclients", "500"]).await;
    machine.ask::<()>(NODE_SOCKET, &["CONFIG", "REWRITE"]).await;
    let read = |path: &str| fs::read_to_string(machine.path(path)).unwrap_or_default();
    assert!(read("/etc/redoubt/node-6379.conf").contains("\nmaxclients 500\n"));
    machine.ask::<()>(SENTINEL_SOCKET, &["SENTINEL", "SET", "m", "quorum", "2"]).await;
    assert!(read("/etc/redoubt/sentinel.conf").contains("\nsentinel monitor m 127.0.0.1 6379 2\n"));
    let seen = wait::until("the script has run", LIMIT, async || {
        let seen = read("/var/lib/redoubt/sentinel/seen");
        if seen.contains("+set\n") && seen.contains("/etc/mine") { Ok(seen) } else { Err(seen) }
    });
    let seen = seen.await.unwrap();
    assert!(seen.contains("\nredoubt\nNoNewPrivs:\t1\n") && seen.contains("Read-only file system"), "{seen}");

    // A Sentinel that hangs is restarted.
    let pid = machine.show(SENTINEL, "MainPID");
    machine.run(&["kill", "-STOP", &pid]);
    machine.shows(SENTINEL, "NRestarts", "1").await;
    machine.shows(SENTINEL, "SubState", "running").await;
    assert_ne!(machine.show(SENTINEL, "MainPID"), pid);

    // A dataset that takes longer to load than the unit's start timeout is still loaded.
    machine.ask::<()>(NODE_SOCKET, &["DEBUG", "POPULATE", "2000"]).await;
    machine.run(&["systemctl", "restart", NODE]);
    assert_eq!(machine.ask::<u64>(NODE_SOCKET, &["DBSIZE"]).await, 2000);
    assert_eq!(
        (machine.show(NODE, "NRestarts"), machine.show(NODE, "SubState")),
        ("0".into(), "running".into())
    );

    // Files that are only read take their changes at a reload, with a password from systemd's credentials.
    for (unit, file, socket) in
        [(NODE, "node-6379.conf", NODE_SOCKET), (SENTINEL, "sentinel.conf", SENTINEL_SOCKET)]
    {
        let folder = format!("/etc/systemd/system/{unit}.d");
        let script = format!(
            "mkdir -p {folder}; printf '[Service]\\nSetCredential=app:secret\\n' >{folder}/secret.conf
             systemctl daemon-reload; systemctl stop {unit}
             printf 'config-read-only yes\\nkey-load-delay 0\\n' >>/etc/redoubt/{file}; systemctl start {unit}
             echo 'user app on password-file=ap' >>/etc/redoubt/{file}
             if systemctl reload {unit}; then exit 1; fi
             sed -i 's/=ap$/=app/' /etc/redoubt/{file}; systemctl reload {unit}"
        );
        machine.run(&["sh", "-ec", &script]);
        let has_user = async || {
            let users: Vec<String> = machine.ask(socket, &["ACL", "USERS"]).await;
            users.contains(&"app".into()).then_some(()).ok_or("not yet")
        };
        wait::until("the reload ends", LIMIT, has_user).await.unwrap();
        machine.ask::<()>(socket, &["AUTH", "app", "secret"]).await;
    }

    machine.run(&["systemctl", "stop", NODE, SENTINEL]);
    for unit in [NODE, SENTINEL] {
        assert_eq!(
            (machine.show(unit, "Result"), machine.show(unit, "SubState")),
            ("success".into(), "dead".into())
        );
    }
    assert!(machine.path("/var/lib/redoubt/node-6379/dump.rdb").exists());
}
