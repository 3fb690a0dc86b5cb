//! The life of a deployment under `redoubtctl deploy`, with an application that writes. Each change prints the longest
//! pause that it has caused. `recipe.rs` has the first set-up.

use std::time::Instant;

use super::load::Load;
use super::machine::as_root;
use super::packages::pack_release;
use super::site::Site;
use super::terminal::{commands, section};

pub const SENTINELS: &str = "sentinel --vip 10.0.0.100/24";
pub const CLUSTER: &str = "cluster";
pub const DEPLOY: &str = "redoubtctl deploy --yes --packages target/debian";
pub const INSTALL: &str = "dpkg -i target/debian/redoubtctl_*.deb; export REDOUBTCTL_CONFIG=redoubt-hosts REDOUBTCTL_PROBE_TIMEOUT=3s";

/// `killed N COMMAND` kills up to N runs with their ssh, each at a random moment after one of the first lines about its
/// steps. Then it lets one complete.
const KILLED: &str = r#"killed() {
    for run in $(seq $1); do
        : >run.log; setsid "${@:2}" >run.log 2>&1 &
        local lines=$((RANDOM % 8 + 1))
        while kill -0 $! 2>/dev/null && (($(sed -n '/Step 1 /,$p' run.log | wc -l) < lines)); do sleep 0.1; done
        sleep 0.$((RANDOM % 10))$((RANDOM % 10)); kill -KILL -- -$! || true
        wait $! && status=0 || status=$?
        cat run.log; echo "ended with $status"; ((status == 0 || status == 137)); ((status)) || break
    done
    "${@:2}"
}"#;

/// Long tests of one body, under Sentinels and in a cluster.
macro_rules! in_both_modes {
    ($name:ident, $body:ident) => {
        mod $name {
            use super::*;

            #[test]
            #[ignore = "takes minutes"]
            fn sentinels() {
                as_root(concat!("deploy::", stringify!($name), "::sentinels"), async || {
                    $body(SENTINELS).await
                });
            }

            #[test]
            #[ignore = "takes minutes"]
            fn cluster() {
                as_root(concat!("deploy::", stringify!($name), "::cluster"), async || $body(CLUSTER).await);
            }
        }
    };
}

in_both_modes!(with_booted_systemd_and_with_dpkg_and_with_sshd_settings_and_secrets_change, changes);
in_both_modes!(with_booted_systemd_and_with_dpkg_and_with_sshd_hosts_come_and_go, hosts);
in_both_modes!(with_booted_systemd_and_with_dpkg_and_with_sshd_a_killed_run_is_completed, kills);
in_both_modes!(
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_released_there_is_a_way_back,
    upgrade
);
in_both_modes!(
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_ansible_a_second_run_is_idle,
    playbook
);
in_both_modes!(
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_released_a_killed_upgrade_is_completed,
    killed_upgrade
);
in_both_modes!(
    with_booted_systemd_and_with_dpkg_and_with_sshd_mistakes_and_two_lost_hosts_are_overcome,
    mishaps
);

struct Life {
    site: Site,
    mode: &'static str,
    written: [usize; 3],
}

fn init(mode: &str) -> String {
    format!("redoubtctl init --mode {mode} --memory 1gb 10.0.0.1 10.0.0.2 10.0.0.3")
}

fn append(line: &str) -> String {
    format!("sed -i '$a {line}' redoubt-hosts/*/node-*.conf")
}

fn removal() -> String {
    format!("{DEPLOY} --remove 10.0.0.1")
}

impl Life {
    async fn before(mode: &'static str, hosts: usize) -> Life {
        let mut site = Site::after_make_deb(hosts).await;
        site.desk(&format!("{INSTALL}; {KILLED}")).await;
        Life { site, mode, written: [0; 3] }
    }

    async fn deployed(mode: &'static str, hosts: usize) -> Life {
        let mut life = Life::before(mode, hosts).await;
        let said = life.site.desk(&format!("{}; {DEPLOY}", init(mode))).await;
        assert!(said.contains("No findings"), "{said}");
        life
    }

    /// Types commands under load, and returns their output.
    async fn change(&mut self, what: &str, block: &str) -> String {
        let addresses =
            if self.mode == CLUSTER { &["10.0.0.2:6379", "10.0.0.2:6380"][..] } else { &["10.0.0.100:6379"] };
        let (load, start) = (Load::start(&self.site, addresses, self.written), Instant::now());
        let said = self.site.desk(block).await;
        let (written, longest) = load.stop();
        assert!(!said.contains("Risks remain"), "{said}");
        let writes = written.iter().sum::<usize>() - self.written.iter().sum::<usize>();
        println!("{what}: {:.0?}, {writes} writes, none lost, longest pause {longest:.0?}", start.elapsed());
        self.written = written;
        said
    }

    fn kills(&self) -> usize {
        self.site.terminals.last().unwrap().shown().matches("ended with 137").count()
    }

    async fn all_nodes_have(&mut self, name: &str, value: &str) {
        self.site.desk(&format!("redoubtctl config get {name} | grep -E ' {value} +all nodes'")).await;
    }

    /// Stops a node, whose next start takes `masterauth` from a credential of systemd.
    async fn stop_with_credential(&mut self) {
        let stop = r#"awk '$1 == "masterauth" { print $2 }' /etc/redoubt/node-6379.conf | tr -d '"' >/etc/secret
            cd /etc/systemd/system; mkdir redoubt-node@6379.service.d; systemctl stop redoubt-node@6379
            printf '[Service]\nLoadCredential=secret:/etc/secret\n' >redoubt-node@6379.service.d/secret.conf
            systemctl daemon-reload"#;
        self.site.terminals[2].run(stop).await;
        self.site
            .desk("sed -i 's/^masterauth .*/masterauth-file secret/' redoubt-hosts/10.0.0.3/node-6379.conf")
            .await;
    }

    /// Cuts a host off, and waits for the failover.
    async fn lose(&mut self, host: usize) {
        self.site.machines[host].run(&["ip", "link", "set", "eth0", "down"]);
        self.site.terminals.last_mut().unwrap().repeat("redoubtctl status").await;
        self.change("after the loss of a host", "sleep 1").await;
    }

    /// The commands that `init` has printed, for each host and for the last step.
    async fn printed(&mut self, at: &str) -> String {
        let made: serde_json::Value = serde_json::from_str(&self.site.desk("cat made.json").await).unwrap();
        let lines = made["commands"][at].as_array().unwrap().iter().map(|line| line.as_str().unwrap());
        lines.filter(|line| !line.contains(" status")).fold("true".into(), |all, line| all + "\n" + line)
    }

    async fn join_by_hand(&mut self) {
        let last = self.printed("at_last").await;
        self.site.terminals[0].run(&last).await;
        self.site.terminals[0].repeat("redoubtctl status --strict").await;
    }
}

async fn changes(mode: &'static str) {
    let mut life = Life::deployed(mode, 3).await;
    life.site.desk("export REDOUBTCTL_SSH='ssh -l admin'; cp -r redoubt-hosts first").await;
    let said = life.change("a directive", &format!("{}; {DEPLOY}", append("maxmemory-samples 7"))).await;
    assert!(!said.contains("is back"), "{said}");
    life.all_nodes_have("maxmemory-samples", "7").await;
    life.change("one that needs a restart", &format!("{}; {DEPLOY}", append("tcp-backlog 100"))).await;
    life.all_nodes_have("tcp-backlog", "100").await;

    // The first files come back, and all hosts boot with them read-only: after a crash, and after an orderly stop.
    let first = "for host in 10.0.0.{1,2,3}; do scp -r first/$host/* $host:/etc/redoubt/
        ssh $host 'systemd-tmpfiles --create redoubt.conf; echo /etc/redoubt /etc/redoubt none bind,ro >/etc/fstab'; done";
    life.change("the first files again", first).await;
    for before in ["true", "systemctl stop 'redoubt-*'"] {
        futures_util::future::join_all(life.site.terminals[..3].iter_mut().map(|it| it.run(before))).await;
        life.site.reboot().await;
        life.site.terminals[0].repeat("[ ! -w /etc/redoubt ] && redoubtctl status").await;
        life.change("after a reboot of all hosts", "sleep 1").await;
    }
    life.site
        .desk(
            "for host in 10.0.0.{1,2,3}; do ssh $host umount /etc/redoubt; done; cp -r first/* redoubt-hosts",
        )
        .await;
    life.change("after the first files and a restart of all", DEPLOY).await;

    let timeout = if mode == CLUSTER { "cluster-node-timeout" } else { "down-after-milliseconds" };
    let sets = format!(
        "redoubtctl -y config set {timeout} 4000; redoubtctl -y config set save 900 1 600 50
         redoubtctl -y user set reports on '>of reports' '~r:*' +@read '(~w:* +set)'; {DEPLOY}"
    );
    life.change("config set and user set", &sets).await;
    let serial = "openssl s_client -connect 10.0.0.3:6379 2>/dev/null | openssl x509 | cmp - redoubt-hosts/10.0.0.3/tls/host.crt";
    life.change("new certificates", &format!("redoubtctl cert renew; {DEPLOY}; {serial}")).await;
    life.site.refuses("cmp {first,redoubt-hosts}/10.0.0.3/tls/host.crt", "differ").await;
    life.change("a new authority", &format!("redoubtctl cert renew --new-authority; {DEPLOY}; {serial}"))
        .await;
    life.site.desk("redoubtctl cert drop-old; cmp redoubt-hosts/{,application/}ca.crt; ssh 10.0.0.1 cat /etc/redoubt/tls/ca.crt | cmp - redoubt-hosts/ca.crt").await;
    let users = if mode == CLUSTER {
        "default,application,member"
    } else {
        "default,default --sentinels,application,sentinel,peer,vip,agent"
    };
    for user in users.split(',') {
        let step = |verb| {
            format!("echo 'a \"later\" secret of {user}' | redoubtctl -y password {verb} {user} --deploy")
        };
        life.change(&format!("a new password of {user}"), &format!("{}; {}", step("add"), step("drop-old")))
            .await;
    }
    life.site.terminals[0].repeat("redoubtctl status --strict").await;
    life.site.desk("if grep -rFf first/application/password redoubt-hosts; then exit 1; fi").await;
    assert!(!life.site.terminals[3].shown().contains("secret of"));
    life.site.refuses("redoubtctl deploy --yes first", "Use the newest copy").await;

    life.site.desk("mv redoubt-hosts lost; redoubtctl rebuild 10.0.0.{1,2,3}; diff -r -x ca.key -x .earlier -x deployment.json lost redoubt-hosts").await;
    life.site.matches().await;
}

async fn hosts(mode: &'static str) {
    let mut life = Life::deployed(mode, 5).await;
    life.change("a fourth host", &format!("redoubtctl init --join redoubt-hosts 10.0.0.4; {DEPLOY}")).await;
    life.change("a master's host removed", &removal()).await;
    assert_eq!(life.site.machines[0].show("redoubt-node@6379", "UnitFileState"), "disabled");
    life.site.terminals[3]
        .run("systemctl stop 'redoubt-*'; rm -r /var/lib/redoubt /etc/redoubt/*.conf")
        .await;
    life.change("an emptied host", DEPLOY).await;
    life.lose(2).await;
    life.site.refuses(DEPLOY, "10.0.0.3 is out of reach").await;
    let replacement = format!("redoubtctl init --join redoubt-hosts --replaces 10.0.0.3 10.0.0.5; {DEPLOY}");
    let said = life.change("a dead host replaced", &replacement).await;
    life.site.matches().await;
    if mode == SENTINELS {
        redoubt_manual::check_output("docs/hosts.md", "replace", &said);
        life.site.desk("redoubtctl -y switchover --to 10.0.0.4").await;
        life.site.terminals[1].repeat("redoubtctl status --strict").await;
    }
    life.lose(3).await;
}

async fn mishaps(mode: &'static str) {
    let mut life = Life::before(mode, 4).await;
    let taken = format!("{} --out taken && {DEPLOY} taken", init("sentinel --vip 10.0.0.4/24"));
    life.site.refuses(&taken, "answers at the virtual IP").await;
    // The operator's machine stands for a host that is up, and that ssh does not reach.
    let beside = format!(
        "systemctl stop ssh && {} 10.0.0.5 --out beside && {DEPLOY} beside --remove 10.0.0.5",
        init(CLUSTER)
    );
    life.site.refuses(&beside, "all other hosts are empty").await;
    let corrected = "redoubtctl init --join redoubt-hosts --replaces 10.0.0.33 10.0.0.3";
    let never = "sed -i '$a tls-auto-reload-interval 0' redoubt-hosts/*/[ns]*.conf";
    life.site
        .desk(&format!(
            "{}3; {corrected}; {never}; {DEPLOY}; redoubtctl cert renew --new-authority",
            init(mode)
        ))
        .await;
    let mut mistakes = vec![
        ("cp {taken,redoubt-hosts}/10.0.0.3/tls/host.key", "On 10.0.0.3: /etc/redoubt/node-6379.conf"),
        (": >redoubt-hosts/10.0.0.2/tls/ca.crt", "On 10.0.0.2: /etc/redoubt/node-6379.conf"),
        ("sed -i '$a user default reset on >other ~* +@all' redoubt-hosts/*/node-*.conf", "Undo that edit"),
    ];
    if mode == SENTINELS {
        let edit = "(cd redoubt-hosts/10.0.0.1; echo x >secret; sed -i 's| password: .*| password-file: /etc/redoubt/secret|' vip-hook.yaml)";
        mistakes.push((edit, "The agent may read only"));
    }
    for (edit, why) in mistakes {
        let block = format!(
            "cp -r redoubt-hosts good; {edit}; if {DEPLOY}; then exit 1; fi; rm -r redoubt-hosts; mv good redoubt-hosts"
        );
        let said = life.change("a mistake", &block).await;
        assert!(said.contains(why), "{said}");
    }
    life.change("all mistakes undone", DEPLOY).await;
    life.site.desk("redoubtctl backup backups; ssh 10.0.0.1 ln -s /etc/hosts /etc/redoubt/more").await;
    life.site.refuses("redoubtctl rebuild --out again 10.0.0.{1,2,3}", "symbolic link").await;

    // One host is gone, and another comes back empty.
    life.site.machines[2].run(&["ip", "link", "set", "eth0", "down"]);
    let wipe = "systemctl kill -s KILL 'redoubt-*.service' || true; systemctl stop 'redoubt-*'; rm -r /var/lib/redoubt* /etc/redoubt/*.conf";
    life.site.terminals[0].run(wipe).await;
    life.site.terminals[1].run("redoubtctl -y recover").await;
    life.site
        .desk(&format!("redoubtctl init --join redoubt-hosts --replaces 10.0.0.3 10.0.0.4; {DEPLOY}"))
        .await;
    if mode == CLUSTER {
        life.site.desk("redoubtctl -y restore backups --merge").await;
    }
    life.change("after the loss of two hosts", "sleep 1").await;
    life.site.matches().await;
}

async fn kills(mode: &'static str) {
    let mut life = Life::before(mode, 5).await;
    life.site.desk(&format!("{}; killed 4 {DEPLOY}", init(mode))).await;
    for round in 0..30 {
        let (edit, command) = match round {
            2 => ("redoubtctl init --join redoubt-hosts 10.0.0.4".into(), DEPLOY.into()),
            3 => (": a removal".into(), removal()),
            4.. if life.kills() >= 30 => break,
            _ if round % 3 == 1 => ("redoubtctl cert renew --new-authority".into(), DEPLOY.into()),
            _ => (append(&format!("tcp-backlog {}", 100 + round)), DEPLOY.into()),
        };
        let block = format!("{edit}; killed 6 {command}");
        life.change(&format!("kills after `{edit}`"), &block).await;
    }
    assert!(life.kills() >= 30);
    let password = "echo later-secret >secret
        for verb in add drop-old; do killed 3 redoubtctl -y password $verb --password-file secret --deploy; done";
    life.change("kills after a new password", password).await;
    life.site.terminals[1].run("grep -q later-secret /etc/redoubt/redoubtctl.conf; redoubtctl status").await;
    life.lose(2).await;
    let replace =
        format!("redoubtctl init --join redoubt-hosts --replaces 10.0.0.3 10.0.0.5; killed 6 {DEPLOY}");
    life.change("kills while a dead host is replaced", &replace).await;
    println!("{} kills", life.kills());
    life.site.matches().await;
}

/// A deployment that the last release has set up, and that commands have changed since.
async fn released(mode: &'static str) -> Life {
    let mut life = Life::before(mode, 3).await;
    pack_release(&life.site.scratch, "released");
    let changes =
        "redoubtctl -y config set maxmemory-samples 7; redoubtctl -y user set reports on '>of-reports'";
    let set_up = format!("dpkg -i target/debian/old/redoubtctl_*.deb; {}; {DEPLOY}/old", init(mode));
    life.site.desk(&format!("{set_up}; {changes}; {DEPLOY}/old; {INSTALL}")).await;
    life
}

async fn killed_upgrade(mode: &'static str) {
    let mut life = released(mode).await;
    for (what, packages) in [("kills in the upgrade", ""), ("kills on the way back", "/old")] {
        let before = life.kills();
        life.change(what, &format!("killed 10 {DEPLOY}{packages}")).await;
        assert!(life.kills() > before);
        life.all_nodes_have("maxmemory-samples", "7").await;
        life.site.desk(&format!("{DEPLOY}{packages} | grep 'hosts match'")).await;
        if packages.is_empty() {
            life.stop_with_credential().await;
            life.change("a start with a credential", DEPLOY).await;
        }
    }
    println!("{} kills", life.kills());
}

async fn upgrade(mode: &'static str) {
    let mut life = released(mode).await;
    for (what, packages) in [("the upgrade", ""), ("the way back", "/old"), ("the upgrade again", "")] {
        let said = life.change(what, &format!("{DEPLOY}{packages}")).await;
        assert!(said.matches("is back, and runs Redoubt").count() >= 6, "{said}");
        life.all_nodes_have("maxmemory-samples", "7").await;
        life.site.terminals[2].run("redoubtctl user list | grep reports").await;
        life.site.desk(&format!("{DEPLOY}{packages} | grep 'hosts match'")).await;
    }
    // The last release refuses this line, which it would meet before the folder's new files arrive.
    life.site.desk(&format!("{}; {DEPLOY}", append("replica-serve-stale-data auto"))).await;
    let back = format!("sed -i /replica-serve-stale-data/d redoubt-hosts/*/node-*.conf; {DEPLOY}/old");
    life.site.refuses(&back, "replica-serve-stale-data auto").await;
    life.site.desk(DEPLOY).await;
    // A member whose state was exported has a classic file, which the next run takes over.
    let export = "systemctl stop redoubt-node@6379
        redoubt-node --export-state /etc/redoubt/node-6379.conf --dir /var/lib/redoubt/node-6379
        systemctl start redoubt-node@6379";
    life.site.terminals[2].run(export).await;
    life.site.terminals[2].repeat("redoubtctl status --strict").await;
    assert!(life.change("a takeover", DEPLOY).await.contains("Take the present settings"));
    life.all_nodes_have("config-read-only", "yes").await;
}

async fn playbook(mode: &'static str) {
    /// Ansible shows a task's command only if it fails.
    const REFUSED: &str = "/etc/redoubt/revision";
    let mut life = Life::before(mode, 3).await;
    for terminal in &mut life.site.terminals[..3] {
        terminal.run("dpkg -i /usr/local/src/packages/redoubt{,ctl}_*.deb").await;
    }
    let text = section("docs/hosts.md", "With Ansible");
    let play = commands(&text).next().unwrap();
    life.site.desk(&format!("export LC_ALL=C.UTF-8; {} --json >made.json", init(mode))).await;
    life.site.desk("scp redoubt-hosts/10.0.0.3/node-6379.conf 10.0.0.3:/etc/redoubt").await;
    life.stop_with_credential().await;
    life.site.desk(play).await;
    life.join_by_hand().await;
    let said = life.site.desk(play).await;
    assert_eq!(said.matches("changed=0").count(), 3, "{said}");
    let more = "cp -r redoubt-hosts first; redoubtctl cert renew
        for host in redoubt-hosts/10*; do echo maxmemory-samples 7 >$host/more; done";
    life.change(
        "a directive by Ansible",
        &format!("{more}; {}; {play}", append("include /etc/redoubt/more")),
    )
    .await;
    life.site.refuses(&play.replace("redoubt-hosts", "first"), REFUSED).await;
    life.all_nodes_have("maxmemory-samples", "7").await;
    life.site
        .refuses(
            &format!("{} --out other && {}", init(mode), play.replace("redoubt-hosts", "other")),
            REFUSED,
        )
        .await;
    life.change("a deploy after the playbook", &format!("redoubtctl cert renew; {DEPLOY}")).await;
    life.site.matches().await;
}

#[test]
#[ignore = "takes minutes"]
fn with_booted_systemd_and_with_dpkg_and_with_sshd_other_layouts_are_set_up_and_grow() {
    as_root(
        "deploy::with_booted_systemd_and_with_dpkg_and_with_sshd_other_layouts_are_set_up_and_grow",
        async || {
            let mut site = Life::before(CLUSTER, 4).await.site;
            for mode in [
                "sentinel --no-in-sync --no-tls --no-passwords --no-strict-trust",
                "cluster --one-shard --no-passwords",
            ] {
                site.desk(&format!("rm -rf redoubt-hosts; {}; {DEPLOY}", init(mode))).await;
                let said = site
                    .desk(&format!(
                        "redoubtctl init --join redoubt-hosts --replaces 10.0.0.1 10.0.0.4; {DEPLOY}"
                    ))
                    .await;
                let (_, status) = said.rsplit_once("MEMBER").unwrap();
                assert!(status.contains("10.0.0.4:6379") && !status.contains("10.0.0.1:"), "{said}");
                site.matches().await;
                for terminal in &mut site.terminals[..4] {
                    terminal.run("systemctl stop 'redoubt-*'; rm -r /var/lib/redoubt /etc/redoubt/*").await;
                }
            }
        },
    );
}

/// Checks the refusals of `deploy` on a running deployment, and that it shows no secret.
pub async fn guards(site: &mut Site) {
    site.refuses(
        &format!("{} --out other && {DEPLOY} other", init(CLUSTER)),
        "a host can belong to only one",
    )
    .await;
    // The mistake is in an included file, and comes after a good change.
    site.desk("cd redoubt-hosts/10.0.0.1; echo 'hz 11' >>node-6379.conf; echo 'include /etc/redoubt/more' >>node-6380.conf
         echo 'maxmemory much' >more; cd ../..").await;
    site.refuses(DEPLOY, "maxmemory much").await;
    site.desk("sed -i '$d' redoubt-hosts/10.0.0.1/node-*.conf; rm redoubt-hosts/*/more").await;
    site.matches().await;

    // ssh itself takes no such name for a host, so a script in front of it looks the address up.
    let odd = r#"odd="-o it's \$(an) odd name"
        cp -r redoubt-hosts "./$odd"; mv "./$odd/10.0.0.3" "./$odd/$odd"; echo text >"./$odd/$odd/$odd"
        sed -i "s/\"name\": \"10.0.0.3\"/\"name\": \"$odd\"/" "./$odd/deployment.json"
        echo 'echo "$@" >>typed; exec ssh -l admin "${@/#"$odd"/10.0.0.3}"' >by-name; export odd
        redoubtctl deploy --ssh 'bash by-name' --dry-run -- "$odd" | grep -F -- "write $odd"
        ssh 10.0.0.3 '! ls /etc/redoubt/-*'
        redoubtctl deploy --ssh 'bash by-name' --yes -- "$odd"; cat typed"#;
    site.desk(odd).await;
    assert_eq!(site.machines[2].run(&["cat", "/etc/redoubt/-o it's $(an) odd name"]), "text\n");
    let seen = site.terminals[3].shown() + &site.machines[2].run(&["journalctl"]);
    let secrets =
        site.machines[3].run(&["grep", "-oE", "[0-9a-f]{64}", "/tmp/redoubt-hosts/deployment.json"]);
    assert!(secrets.lines().all(|secret| !seen.contains(secret)) && !seen.contains("PRIVATE KEY"), "{seen}");

    site.desk(
        "sleep 600 | redoubtctl --config redoubt-hosts/10.0.0.1/redoubtctl.conf pause >asks 2>&1 &
         until grep -s 'The plan' asks; do kill -0 $!; sleep 0.1; done",
    )
    .await;
    site.refuses(DEPLOY, "is changing this deployment").await;
    site.desk("kill $!").await;
}
