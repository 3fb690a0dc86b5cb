//! A deployment within a company's rules: its own authority, its firewalls, and the departure of a colleague.

use super::deploy::{CLUSTER, DEPLOY, INSTALL, SENTINELS};
use super::load::Load;
use super::site::Site;
use super::terminal::{commands, section};

/// A root, and the authority below it that signs. `company.crt` has both.
const AUTHORITY: &str = "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 999'; \
    $new -subj /CN=Root -keyout root.key -out root.crt; \
    $new -subj /CN=Company -keyout company.key -out alone.crt -CA root.crt -CAkey root.key; \
    cat alone.crt root.crt >company.crt";
const HOSTS: &str = "10.0.0.1 10.0.0.2 10.0.0.3";

/// The manual's commands that sign all requests.
fn sign() -> String {
    let text = section("docs/security.md", "Certificates");
    Vec::from_iter(commands(&text).skip_while(|line| !line.starts_with("for tls")).take(3)).join("\n")
}

/// All commands of a section of the manual, without their questions.
fn as_in_the_manual(page: &str, heading: &str) -> String {
    Vec::from_iter(commands(&section(page, heading))).join("\n").replace("redoubtctl ", "redoubtctl --yes ")
}

async fn ends_well(site: &mut Site, block: &str) {
    let said = site.desk(block).await;
    assert!(said.contains("No findings") && !said.contains("cannot connect"), "{said}");
}

booted!(
    with_booted_systemd_and_with_dpkg_and_with_sshd_and_with_netns_and_nftables_a_company_sets_hosts_up,
    async || {
        let mut site = Site::after_make_deb(3).await;
        let init =
            |file| format!("redoubtctl init --mode {SENTINELS} --memory 1gb --authority {file} {HOSTS}");
        site.desk(&format!("{INSTALL}; {AUTHORITY}")).await;
        site.refuses(&init("alone.crt"), "has no root certificate").await;
        site.desk(&init("company.crt")).await;
        site.refuses(DEPLOY, "10.0.0.1/tls/host.crt in the folder is missing").await;
        site.desk(&sign().replace("-days", "-extfile <(echo extendedKeyUsage=serverAuth) -days")).await;
        site.refuses(DEPLOY, "both serverAuth and clientAuth").await;
        site.desk(&format!("{}; cp alone.crt redoubt-hosts/application/ca.crt", sign())).await;
        site.refuses(DEPLOY, "lacks the root above its authority").await;
        site.desk("cat root.crt >>redoubt-hosts/application/ca.crt").await;

        let firewall = |rule| {
            format!(
                "nft 'flush ruleset; table inet company {{ chain input {{ type filter hook input priority 0; {rule} reject; }}; }}'"
            )
        };
        site.terminals[1].run(&firewall("tcp dport 26379 ip saddr 10.0.0.3")).await;
        site.refuses(DEPLOY, "A firewall keeps 10.0.0.3 from 10.0.0.2:26379.").await;
        site.terminals[1].run(&firewall("tcp dport 22 tcp flags == syn numgen inc mod 1000 >= 5")).await;
        // The tests' systemd logs to its console, but a report reads the journal.
        site.terminals[0].run("systemctl log-target journal").await;
        ends_well(&mut site, DEPLOY).await;
        site.terminals[1].run("nft delete table inet company").await;

        a_report_has_no_secrets(&mut site).await;
        the_virtual_ip_goes(&mut site).await;
    }
);

async fn a_report_has_no_secrets(site: &mut Site) {
    let plant = r#"for host in 10.0.0.{1,2,3}; do
            REDISCLI_AUTH=$(<redoubt-hosts/application/password) redis-cli --tls --cacert company.crt --user application -h $host \
                EVAL 'redis.log(redis.LOG_WARNING, "planted", ARGV[1]) redis.call("SET", "planted", "planted")' 0 "$(<secrets)"
        done"#;
    site.desk("{ grep -oE '[0-9a-f]{64}' redoubt-hosts/deployment.json; grep -hv -e ----- redoubt-hosts/*/tls/host.key; } >secrets").await;
    site.desk(plant).await;
    let secrets = site.desk("cat secrets").await;
    for (flag, has_data) in [("", false), ("--node-logs", true)] {
        let report =
            site.desk(&format!("redoubtctl report {flag} --out report{flag}; cat report{flag}")).await;
        for part in [
            "is held by",
            "started version",
            "maxmemory 614mb",
            "Linux ",
            "Redoubt VIP agent",
            "Started redoubt-node",
        ] {
            assert!(report.contains(part), "{part}: {report}");
        }
        assert!(secrets.lines().all(|secret| !report.contains(secret)), "{report}");
        assert_eq!(report.contains("planted"), has_data, "{report}");
    }
}

async fn the_virtual_ip_goes(site: &mut Site) {
    site.desk("redoubtctl init --change redoubt-hosts --vip none >said; advice=$(grep -o 'redoubtctl cert [^`]*' said); $advice").await;
    ends_well(site, &as_in_the_manual("docs/hosts.md", "Change the memory, or the ports for metrics")).await;
    site.desk(
        "redoubtctl config get maxmemory | grep -E ' 1287651328 +all nodes'; : </dev/tcp/10.0.0.2/9122",
    )
    .await;
    let users = site.desk("redoubtctl user list").await;
    assert!(!users.contains("agent") && !users.contains("vip"), "{users}");
    site.terminals[2].run("systemctl restart redoubt-sentinel").await;
    assert_eq!(site.machines[2].show("redoubt-vip-agent", "ActiveState"), "inactive");
    site.refuses(&format!("echo wrong >redoubt-hosts/application/password; {DEPLOY}"), "cannot connect")
        .await;
}

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_secrets_and_authority_change_under_sentinels,
    async || secrets_and_authority_change(SENTINELS, &["10.0.0.100:6379"]).await
);

booted!(
    #[ignore = "takes minutes"]
    with_booted_systemd_and_with_dpkg_and_with_sshd_secrets_and_authority_change_in_a_cluster,
    async || secrets_and_authority_change(CLUSTER, &["10.0.0.2:6379", "10.0.0.2:6380"]).await
);

async fn secrets_and_authority_change(mode: &str, addresses: &[&str]) {
    let mut site = Site::after_make_deb(4).await;
    site.desk(&format!(
        "{INSTALL}; {AUTHORITY}; redoubtctl init --mode {mode} --memory 1gb {HOSTS}; {DEPLOY}"
    ))
    .await;
    let on_a_host = "ssh 10.0.0.2 \"grep -rhoE '[0-9a-f]{64}' /etc/redoubt\" | sort -u";
    site.desk(&format!("{on_a_host} >before; cp -r redoubt-hosts first")).await;
    let load = Load::start(&site, addresses, [0; 3]);
    let said = site.desk(&as_in_the_manual("docs/maintenance.md", "Renew all internal secrets")).await;
    let (written, longest) = load.stop();
    println!("new secrets: no write lost, longest pause {longest:.0?}");
    assert!(!said.contains("vip-hook.yaml on each host") && !said.contains("out of reach"), "{said}");
    site.desk(&format!("{on_a_host} | comm -12 - before | cmp - redoubt-hosts/application/password")).await;
    site.desk("grep -E '(agent|vip).: ' first/deployment.json >unused; [ $(grep -cFf unused redoubt-hosts/deployment.json) = 0 ]").await;
    site.refuses("redoubtctl --config first status", "WRONGPASS").await;
    site.terminals[0].repeat("redoubtctl status --strict").await;

    let load = Load::start(&site, addresses, written);
    site.desk(&format!("redoubtctl cert request; {}; tee redoubt-hosts/*/tls/ca.crt <company.crt", sign()))
        .await;
    site.refuses(DEPLOY, "would lock the applications out").await;
    ends_well(
        &mut site,
        &format!("cat redoubt-hosts/10.0.0.1/tls/ca.crt >>redoubt-hosts/application/ca.crt; {DEPLOY}"),
    )
    .await;
    site.power_off(2);
    site.terminals[4].repeat("redoubtctl status").await;
    site.desk("redoubtctl init --join redoubt-hosts --replaces 10.0.0.3 10.0.0.4").await;
    site.refuses(DEPLOY, "10.0.0.4/tls/host.crt in the folder is missing").await;
    ends_well(&mut site, &format!("{}; {DEPLOY}", sign())).await;
    load.stop();
    if mode == SENTINELS {
        a_second_application_can_work(&mut site).await;
    }
}

async fn a_second_application_can_work(site: &mut Site) {
    site.desk(&format!(
        "echo second >app.secret\n{}",
        as_in_the_manual("docs/maintenance.md", "Change users")
    ))
    .await;
    let as_app = r#"app() { REDISCLI_AUTH=second redis-cli -e --tls --cacert company.crt --user app "$@"; }
        for command in PING 'SELECT 0' MULTI ROLE INFO 'EVAL return 0' 'SET app:1 1'; do app -h 10.0.0.100 $command; done
        app -h 10.0.0.1 -p 26379 SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"#;
    site.desk(as_app).await;
}
