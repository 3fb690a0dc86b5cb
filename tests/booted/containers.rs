//! The image and the Compose files, under a podman in a booted machine, with the commands of the folders' READMEs.

use std::fs;
use std::process::Command;

use redoubt_harness::binaries::Binaries;
use redoubt_harness::netns::Net;
use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::ServerSpec;

use super::machine::{Booted, as_root, programs, sources};
use super::terminal::{Terminal, section};

/// The shell's words of these tests. Debian's podman-compose lacks `up --wait` and drops the exit code of `exec`, so
/// `docker compose` is made of podman's own verbs.
const WORDS: &str = r#"
export DISABLE_HC_SYSTEMD=true
podman() { command podman --log-level error "$@"; }
named() { echo "${PWD##*/}_$1_1"; }
on() { podman exec "$(named "$1")" "${@:2}"; }
healthy() {
    local names=($(podman ps -a --format '{{.Names}}'))
    [ ${#names[@]} = 6 ] && for name in "${names[@]}"; do podman healthcheck run "$name" || return; done
}
docker() {
    case $2 in
        up)
            podman-compose up -d >/tmp/up.log 2>&1
            # Without udev a bridge changes its link-layer address when a container goes, and names are not found for a while.
            for bridge in $(ip -o link show type bridge | cut -d: -f2); do
                ip link set "$bridge" address "$(ip -br link show "$bridge" | awk '{ print $3 }')"
            done
            for _ in {1..60}; do healthy && return; sleep 1; done
            cat /tmp/up.log; false
            ;;
        exec) on "${@:3}" ;;
    esac
}
"#;

/// A machine with the image, and a terminal in a folder of `configs/`.
struct Engine {
    terminal: Terminal,
    _machine: Booted,
    _net: Net,
    _scratch: Scratch,
}

impl Engine {
    async fn start(folder: &str) -> Engine {
        let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let root = scratch.subdir("root").unwrap();
        for folder in ["etc", "usr/local"] {
            fs::create_dir_all(root.join(folder)).unwrap();
        }
        let (net, programs) = (Net::new(1).unwrap(), programs());
        let shared = [(sources(), "src/redoubt"), (&programs, "src/programs")];
        let machine = Booted::boot(net.host(0), &root, &shared, &scratch.path().join("boot.log")).await;
        let machine = machine.expect("a systemd boots");
        let mut terminal = Terminal::open(&machine, &scratch.path().join("terminal.log"));
        terminal.run(WORDS).await;
        // Each container is a full copy of the image, so the programs lose their symbols.
        terminal
            .run(&format!(
                "mkdir /tmp/programs
                for name in redoubt-node redoubt-sentinel redoubtctl redoubt-proxy; do
                    strip -o /tmp/programs/$name /usr/local/src/programs/$name
                done
                cd /usr/local/src/redoubt
                tests/systemd/podman /tmp/programs/redoubt-node
                podman build -t redoubt --pull=never --layers=false \
                    --build-arg BASE=localhost/base --build-context programs=/tmp/programs .
                cd configs/{folder}"
            ))
            .await;
        Engine { terminal, _machine: machine, _net: net, _scratch: scratch }
    }

    /// Types the first block of a README's section on Compose. `status` is repeated until it finds no fault.
    async fn follow(&mut self, folder: &str) {
        let text = section(&format!("configs/{folder}/README.md"), "With Docker Compose");
        let block = text.split("```sh\n").nth(1).unwrap().split("```").next().unwrap();
        for line in block.lines() {
            let is_status = line.contains("redoubtctl status");
            let said =
                if is_status { self.terminal.repeat(line).await } else { self.terminal.run(line).await };
            println!("{line}\n{said}");
        }
    }

    /// Puts the deployment through its faults. `master` is the shell's function that prints the service of the master of
    /// the key `hello`, as the deployment tells it to a client in the service `$1`.
    async fn survives(&mut self, master: &str) {
        let terminal = &mut self.terminal;
        terminal.run(master).await;
        terminal.repeat("healthy").await;
        let first = terminal.repeat("master node-1").await;
        let (first, client) = (first.trim(), if first.trim() == "node-1" { "node-2" } else { "node-1" });
        terminal.repeat(&format!("printf 'SET hello world\\nWAIT 1 1000\\n' | podman exec -i $(named {first}) redis-cli | grep -x '[12]'")).await;
        let serves = |client: &str| {
            format!(
                "m=$(master {client}) && on $m redis-cli GET hello | grep -qx world && on $m redis-cli -e SET {{hello}}2 x >/dev/null && echo $m"
            )
        };

        terminal.run(&format!("podman kill $(named {first})")).await;
        let second = terminal.repeat(&serves(client)).await;
        let second = second.trim();
        assert_ne!(second, first);
        terminal.run(&format!("podman start $(named {first})")).await;
        terminal.repeat(&format!("on {first} redis-cli ROLE | grep -x slave && healthy")).await;

        // A master that is stopped hands over within its grace period.
        let said = terminal
            .run(&format!("podman stop -t 90 $(named {second}); podman logs $(named {second})"))
            .await;
        assert!(said.contains("A replica has taken over"), "{said}");
        assert_ne!(terminal.repeat(&serves(first)).await.trim(), second);

        // New containers get new addresses, and find their roles and data in the volumes.
        terminal.run("podman-compose down -t 90; docker compose up").await;
        let last = terminal.repeat(&serves(first)).await;

        // A replica that is left alone is not healthy.
        let alone = if last.trim() == first { second } else { first };
        terminal
            .run(&format!(
                "podman kill $(podman ps --format '{{{{.Names}}}}' | grep -v -e _{alone}_ -e _sentinel-1_)"
            ))
            .await;
        terminal.repeat(&format!("podman healthcheck run $(named {alone}) | grep -x unhealthy")).await;
    }
}

#[tokio::test]
async fn with_redis_tools_the_health_check_names_what_is_wrong() {
    let scratch = Scratch::for_test(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let node = Binaries::locate(None, None).unwrap().node;
    // The replica's master is a node that refuses its login.
    let locked = ServerSpec::with_file("locked", &node, &[]).start(&scratch).await.unwrap();
    locked.ask::<()>(&["CONFIG", "SET", "requirepass", "secret"]).await.unwrap();
    let follows = format!("replicaof 127.0.0.1 {}", locked.port());
    let replica = ServerSpec::with_file("replica", &node, &[&follows]).start(&scratch).await.unwrap();
    let waiting = ServerSpec::with_file("waiting", &node, &["target-sync-replicas 1"]);
    let waiting = waiting.start(&scratch).await.unwrap();
    for (server, options, why) in [
        (&locked, &["-a", "secret"][..], ""),
        (&locked, &[], "NOAUTH"),
        (&replica, &[], "does not follow its master"),
        (&waiting, &[], "in-sync set"),
    ] {
        let mut check = Command::new(sources().join("packaging/image/redoubt-healthy"));
        let output = check.args(["-p", &server.port().to_string()]).args(options).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() == why.is_empty() && said.contains(why), "{why}: {output:?}");
    }
}

#[test]
#[ignore = "takes minutes"]
fn with_booted_systemd_and_with_podman_sentinel_mode_survives_its_masters() {
    as_root(
        "containers::with_booted_systemd_and_with_podman_sentinel_mode_survives_its_masters",
        async || {
            let mut engine = Engine::start("sentinel-mode").await;
            engine.follow("sentinel-mode").await;
            let ask = "redis-cli -h sentinel-1 -p 26379 SENTINEL get-master-addr-by-name mymaster";
            engine.survives(&format!("master() {{ on $1 {ask} | grep node-; }}")).await;
            engine.terminal.repeat("podman healthcheck run $(named sentinel-1) | grep -x unhealthy").await;
        },
    );
}

#[test]
#[ignore = "takes minutes"]
fn with_booted_systemd_and_with_podman_a_cluster_survives_its_masters() {
    as_root("containers::with_booted_systemd_and_with_podman_a_cluster_survives_its_masters", async || {
        let mut engine = Engine::start("cluster-mode").await;
        engine.follow("cluster-mode").await;
        // The key lies in the first range of slots.
        let owner = "redis-cli CLUSTER NODES | grep ' connected 0-' | grep -o 'node-[1-6]'";
        engine.survives(&format!("master() {{ on $1 {owner}; }}")).await;
    });
}
