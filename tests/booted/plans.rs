//! Tests of `redoubtctl deploy` with several copies of its folder, an older one, and hosts that leave.

use super::load::Load;
use super::machine::as_root;
use super::site::Site;

const DEPLOY: &str = "redoubtctl deploy --yes --packages target/debian";
const INSTALL: &str = "dpkg -i target/debian/redoubtctl_*.deb; export REDOUBTCTL_CONFIG=redoubt-hosts REDOUBTCTL_PROBE_TIMEOUT=3s";

async fn booted(hosts: usize) -> Site {
    let mut site = Site::after_make_deb(hosts).await;
    site.desk(INSTALL).await;
    site
}

/// Types commands, and then `deploy` with these words, which has to end without findings.
async fn deploy(site: &mut Site, before: &str, words: &str) -> String {
    let said = site.desk(&format!("{before}; {DEPLOY} {words}")).await;
    assert!(said.contains("No findings"), "{said}");
    said
}

fn append(folder: &str, line: &str) -> String {
    format!("sed -i '$a {line}' {folder}/*/node-*.conf")
}

fn is_turned_off(site: &Site, host: usize) {
    let on = "find /etc/systemd/system -type l -name 'redoubt-*.service'
        systemctl list-units --no-legend --state=active 'redoubt-*.service'";
    assert_eq!(site.machines[host].run(&["sh", "-ec", on]), "");
}

async fn all_nodes_have(site: &mut Site, name: &str, value: &str) {
    site.desk(&format!("redoubtctl config get {name} | grep -E ' {value} +all nodes'")).await;
}

#[test]
#[ignore = "takes minutes"]
fn with_booted_systemd_and_with_dpkg_and_with_sshd_colleagues_share_an_older_folder() {
    as_root(
        "plans::with_booted_systemd_and_with_dpkg_and_with_sshd_colleagues_share_an_older_folder",
        async || {
            let site = &mut booted(4).await;
            older_folder(site).await;
            colleagues(site).await;
            password_in_a_file(site).await;
            replaced_host_returns(site).await;
        },
    );
}

async fn older_folder(site: &mut Site) {
    let init = "init --mode sentinel --memory 1gb 10.0.0.{1,2,3}";
    let own = append("redoubt-hosts", "save 900 1");
    let older = r"sed -zi 's/\n#[^\n]*\nruntime-dir [^\n]*\n//' redoubt-hosts/*/node-6379.conf";
    let said = deploy(site, &format!("redoubtctl {init}; {older}; {own}"), "").await;
    assert!(said.contains("    runtime-dir /run/redoubt/node-6379"), "{said}");
    let said = deploy(site, "rm redoubt-hosts/.seen.json", "--add-new-lines").await;
    assert!(said.contains("has no record") && !said.contains("the folder lacks them"), "{said}");
    all_nodes_have(site, "runtime-dir", "/run/redoubt/node-6379").await;
    all_nodes_have(site, "save", "900 1").await;
    site.desk(&format!(
        "redoubtctl {init} --out fresh; names() {{ grep -hoE '^(sentinel )?[a-z-]+' $1/10.0.0.1/*.conf | sort -u; }}
         diff <(names fresh) <(names redoubt-hosts)"
    ))
    .await;
}

async fn colleagues(site: &mut Site) {
    site.desk("cp -a redoubt-hosts second; cp -a second third; redoubtctl -y config set maxmemory 700mb")
        .await;
    site.desk(&append("third", "maxmemory 650mb")).await;
    site.refuses(&format!("{DEPLOY} third"), "A command has changed maxmemory").await;
    let said = deploy(site, &append("redoubt-hosts", "maxmemory 800mb"), "").await;
    assert!(said.contains("maxmemory: 614mb -> 800mb"), "{said}");

    site.desk(&append("second", "hz 20")).await;
    site.refuses(&format!("{DEPLOY} second"), "maxmemory: 800mb -> 614mb").await;
    deploy(
        site,
        "cp -a second same; redoubtctl deploy --merge --dry-run second; diff -r same second",
        "second --merge",
    )
    .await;
    all_nodes_have(site, "maxmemory", "838860800").await;
    all_nodes_have(site, "hz", "20").await;
    site.refuses(&format!("{DEPLOY} third --merge"), "cannot be merged").await;
    site.refuses(DEPLOY, "hz: 20 -> (none)").await;
    // With this ssh, somebody edits a file on the host after `deploy` has read it.
    site.desk(
        r#"echo 'ssh "$@" && ssh -n "${@: -2:1}" "echo hz 30 >>/etc/redoubt/node-6379.conf"' >meddler"#,
    )
    .await;
    site.refuses(&format!("{DEPLOY} --overwrite --ssh 'bash meddler'"), "since this run began").await;
    deploy(site, ":", "--overwrite").await;
    all_nodes_have(site, "hz", "10").await;

    site.desk(&format!(
        "redoubtctl rebuild --out again 10.0.0.{{1,2,3}}; {}",
        append("again", "maxmemory 1kb")
    ))
    .await;
    site.refuses(&format!("{DEPLOY} again"), "will at once evict keys or refuse writes").await;
    site.desk(&format!("{DEPLOY} again --allow-loss --dry-run")).await;
    site.desk("redoubtctl user set application '+config|get' --dry-run | grep 'can read `requirepass`'")
        .await;
}

async fn password_in_a_file(site: &mut Site) {
    let to_file = r"for host in redoubt-hosts/10*; do cp redoubt-hosts/application/password $host/old; echo later-secret >$host/new; done
        sed -i -E 's/^(user application on) [^ ]+/\1 password-file=old/' redoubt-hosts/*/node-6379.conf";
    deploy(site, to_file, "").await;
    let users = site.desk("redoubtctl user list").await;
    for verb in ["password add application --deploy", "user set application +ping"] {
        let command = format!("redoubtctl -y {verb} --password-file redoubt-hosts/10.0.0.1/new");
        site.refuses(&command, "Make the change in the folder yourself").await;
    }
    assert_eq!(site.desk("redoubtctl user list").await, users);
    deploy(site, "sed -i 's/password-file=old/& password-file=new/' redoubt-hosts/*/node-6379.conf", "")
        .await;
    site.desk("redoubtctl user list --json | grep -F '(password 2)'").await;
    assert!(!site.terminals[4].shown().contains("later-secret"));
}

async fn replaced_host_returns(site: &mut Site) {
    site.power_off(2);
    site.terminals[4].repeat("redoubtctl status").await;
    deploy(site, "redoubtctl init --join redoubt-hosts --replaces 10.0.0.3 10.0.0.4", "").await;
    site.power_on().await;
    site.terminals[4].repeat("redoubtctl status | grep 10.0.0.3:26379").await;
    let said = deploy(site, ":", "").await;
    assert!(!said.rsplit_once("MEMBER").unwrap().1.contains("10.0.0.3"), "{said}");
    is_turned_off(site, 2);
    assert!(deploy(site, ":", "--remove 10.0.0.3").await.contains("The hosts match"));
}

#[test]
#[ignore = "takes minutes"]
fn with_booted_systemd_and_with_dpkg_and_with_sshd_a_cluster_shrinks_by_a_live_and_a_dead_host() {
    as_root(
        "plans::with_booted_systemd_and_with_dpkg_and_with_sshd_a_cluster_shrinks_by_a_live_and_a_dead_host",
        async || {
            let site = &mut booted(5).await;
            deploy(site, "redoubtctl init --mode cluster --memory 1gb 10.0.0.{1..5}", "").await;
            let load = Load::start(site, &["10.0.0.1:6379", "10.0.0.1:6380"], [0; 3]);
            assert!(deploy(site, ":", "--remove 10.0.0.2").await.contains("to 4 of the shards"));
            site.power_off(2);
            assert!(deploy(site, ":", "--remove 10.0.0.3").await.contains("to 3 of the shards"));
            site.power_on().await;
            deploy(site, ":", "--remove 10.0.0.3").await;
            is_turned_off(site, 2);
            load.stop();

            // A file of unknown origin stays, and is no failure.
            site.terminals[0]
                .run("echo x >/var/lib/redoubt/node-6380/dump.rdb.aside; systemctl restart redoubt-node@6380")
                .await;
            site.terminals[5].repeat("redoubtctl status | grep data-set-aside").await;
            let said = site.desk(DEPLOY).await;
            assert!(said.contains("data-set-aside") && said.contains("Risks remain"), "{said}");
        },
    );
}
