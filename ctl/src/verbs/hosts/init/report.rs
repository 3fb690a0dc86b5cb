//! The output of `init`: the choices, and the commands that set the hosts up without `deploy`.

use std::net::IpAddr;

use redoubt_admin::terminal::{joined, printable, shell_word};
use serde_json::json;

use crate::ctl::Ctl;
use crate::folder::blueprint::{Blueprint, Host, VirtualIp};
use crate::folder::{Folder, Result, archive, files, includes, volume};

/// Prints what was chosen, and above all what was assumed.
pub fn describe(ctl: &Ctl, folder: &Folder, hosts: &[Host]) {
    let (out, blueprint) = (&ctl.out, &folder.blueprint);
    out.say(format_args!(">>> Files for {}", joined(hosts, ", ")));
    if folder.groups.are_several() {
        let (all, own) = (folder.group_names().join(", "), folder.group_name());
        out.say(format_args!("They have the groups {all}. The following is about {own}."));
    }
    for alike in groups(hosts) {
        let who = match alike {
            [host] => host.to_string(),
            _ if alike == hosts => "Each host".into(),
            _ => format!("Each of {}", joined(alike, ", ")),
        };
        let ports = Vec::from_iter(blueprint.ports_of(&alike[0]));
        let ports = joined(&ports, if ports.len() > 2 { ", " } else { " and " });
        out.say(match blueprint.sentinels.as_ref().map(|sentinels| sentinels.port) {
            Some(port) if alike[0].is_witness() => {
                format!("{who} is a witness, and runs only a Sentinel on port {port}.")
            }
            Some(port) => format!("{who} runs a node on port {ports}, and a Sentinel on {port}."),
            None => format!("{who} runs cluster nodes on the ports {ports}."),
        });
    }
    if blueprint.sentinels.is_none() && hosts == blueprint.hosts {
        let (_, replicas) = blueprint.first_cluster();
        out.say(format_args!(
            "The cluster begins with --shards {} --replicas {replicas}.",
            blueprint.serving_nodes() / (replicas + 1)
        ));
    }
    describe_zones(ctl, &folder.blueprint);
    describe_memory(ctl, folder, hosts);
    if blueprint.is_cache {
        out.say(
            "*** A cache evicts keys, and a failure may cost all of them. Keep no queues or locks in it.",
        );
    }
    let takers = Vec::from_iter(blueprint.backup_hosts().filter(|host| hosts.contains(host)));
    if !takers.is_empty() {
        out.say(format_args!("Nightly backups go to /var/lib/redoubt-backups on {}.", joined(takers, ", ")));
    }
    describe_entrance(ctl, folder);
    match (blueprint.tls, &blueprint.passwords, &blueprint.sentinels) {
        (false, None, _) => {
            out.say("*** Whoever reaches these ports has all rights. Close them with a firewall.")
        }
        (true, None, _) => out.say(
            "*** Without passwords, the application's certificate has all rights, as an administrator has.",
        ),
        (false, _, None) => out.say(
            "*** Whoever reads the traffic of the bus, 10000 above each port, can pose as a member. Keep the network closed.",
        ),
        _ => {}
    }
}

fn describe_zones(ctl: &Ctl, blueprint: &Blueprint) {
    let zones = blueprint.hosts_by_zone();
    for (zone, hosts) in &zones {
        let kind = if blueprint.has_sites() && !zone.contains('/') { "Site" } else { "Zone" };
        ctl.out.say(printable(&format!("{kind} {zone} has {}.", joined(hosts, ", "))));
    }
    for host in blueprint.hosts.iter().filter(|host| !zones.is_empty() && blueprint.zone_of(host).is_none()) {
        ctl.out.say(format_args!(
            "*** {host} has no zone, so its copies count for none. Add `availability-zone` to its files before you deploy."
        ));
    }
    if let Some(host) = blueprint.hosts.iter().find(|host| blueprint.stands_by(host)) {
        let (serving, standby) = (blueprint.sites.serving, blueprint.site_of(host));
        ctl.out.say(format_args!(
            "The files let site {serving} serve, and site {standby} stand by (--serving-site)."
        ));
    }
    if blueprint.needs_two_zones {
        ctl.out.say("Each acknowledged write is in two zones (--min-sync-zones).");
    } else if blueprint.has_set() && blueprint.data_zones() > 1 {
        ctl.out.say(
            "*** While a line between zones stalls, writes are in one zone only, and its loss costs them. \
             `redoubtctl config set min-sync-zones 2` refuses them instead.",
        );
    }
    let warnings = blueprint.zone_warnings();
    warnings.iter().for_each(|warning| ctl.out.say(printable(&format!("*** {warning}"))));
    if !blueprint.has_sites() && blueprint.hosts_by_zone().len() == 2 {
        ctl.out.say(
            "*** If these are two distant sites, --serving-site lets one of them stand by (docs/standby.md).",
        );
    }
    ctl.out.record("zone_warnings", warnings);
}

/// Prints the limit in the files of these hosts, which the operator may have edited.
pub fn describe_memory(ctl: &Ctl, folder: &Folder, hosts: &[Host]) {
    let node = files::node(folder.blueprint.ports[0]);
    if let Some(limit) =
        hosts.iter().find_map(|host| includes::settings(&folder.hosts[&host.name], &node).value("maxmemory"))
    {
        ctl.out.say(format_args!("Each node may hold {limit} of data (--memory)."));
    }
}

/// Prints how clients reach the deployment.
pub fn describe_entrance(ctl: &Ctl, folder: &Folder) {
    let (out, blueprint) = (&ctl.out, &folder.blueprint);
    let is_set = |name: &str, key: &str| {
        folder
            .hosts
            .values()
            .any(|own| files::settings(own, name).value(key).is_some_and(|it| !it.is_empty()))
    };
    if is_set(&files::node(blueprint.ports[0]), "password-only-user") {
        out.say("The application's password logs in without a user name.");
    }
    if is_set(files::SENTINEL, "sentinel anonymous-user") {
        out.say("Whoever reaches a Sentinel learns the members' addresses without a login.");
    }
    if blueprint.http_port.is_some() {
        let ports = joined(blueprint.all_http_ports(), ", ");
        out.say(format_args!(
            "Metrics and health checks are on the ports {ports}, without a password or TLS."
        ));
    }
    if let Some(VirtualIp { address, interface, .. }) = blueprint.virtual_ip() {
        let interface = interface.as_deref().unwrap_or("its interface in that network");
        out.say(format_args!("The master's host has {address} on {interface} (--interface)."));
        let standby = blueprint.hosts.iter().find(|host| blueprint.stands_by(host));
        if let Some((host, ip)) = standby.and_then(|host| Some((host, blueprint.virtual_ip_at(host)?))) {
            out.say(format_args!(
                "At site {}, it has {} instead (--standby-vip).",
                blueprint.site_of(host),
                ip.address
            ));
        }
    }
    if blueprint.suits_haproxy() {
        let file = folder.application_path().join("haproxy.cfg");
        out.say(format_args!("With {}, HAProxy leads clients to the master.", file.display()));
    }
    if !folder.common_names().is_empty() {
        let names = joined(folder.common_names(), ", ");
        out.say(format_args!("Each certificate is valid for its host, and for {names} (--dns-name)."));
    }
}

/// Records the files that are to be written, and prints them in a dry run.
pub fn list_changes(ctl: &Ctl, folder: &Folder) -> Result {
    let all = folder.changes()?;
    ctl.out.record("folder", folder.path.to_string_lossy());
    ctl.out.record("files", Vec::from_iter(all.keys()));
    ctl.out.record("dry_run", ctl.dry_run);
    if ctl.dry_run {
        all.keys().for_each(|name| ctl.out.say(format_args!("  {}", folder.path.join(name).display())));
    }
    Ok(())
}

/// The hosts that run the same programs.
fn groups(hosts: &[Host]) -> impl Iterator<Item = &[Host]> {
    hosts.chunk_by(|one, next| one.nodes == next.nodes)
}

pub fn print_commands(ctl: &Ctl, folder: &Folder, hosts: &[Host], gone: &[IpAddr], is_new: bool) {
    let (blueprint, out) = (&folder.blueprint, &folder.path);
    let copy = |host: &Host| {
        let from = shell_word(&out.join(&host.name).to_string_lossy());
        // scp takes a path with a colon before its first slash for another host's.
        let here = if from.starts_with('-') || out.to_string_lossy().contains(':') && out.is_relative() {
            "./"
        } else {
            ""
        };
        let to = if host.name.contains(':') { format!("[{}]", host.name) } else { host.name.clone() };
        format!("scp -r {here}{from}/* {}:/etc/redoubt/", shell_word(&format!("root@{to}")))
    };
    let copies: Vec<String> = hosts.iter().map(copy).collect();
    let mut last: Vec<String> = Vec::new();
    if !gone.is_empty() {
        last.push(format!("sudo redoubtctl remove {}", joined(gone, ",")));
    }
    if !is_new {
        last.extend(hosts.iter().map(|host| format!("sudo redoubtctl add {}", host.address)));
    } else if blueprint.sentinels.is_none() {
        let (nodes, replicas) = blueprint.first_cluster();
        let nodes = nodes.iter().map(|node| shell_word(node));
        last.push(format!(
            "sudo redoubtctl cluster create {} --replicas {replicas} --yes",
            joined(nodes, " ")
        ));
    }
    if is_new && folder.hosts.values().any(|own| archive::url_in(own).is_some()) {
        last.push("sudo -u redoubt redoubtctl archive create".into());
    }
    last.push("sudo redoubtctl status --strict".into());
    let mut record = json!({"here": copies, "at_last": last});
    let mut parts = vec![(
        "Or do it by hand. On this machine, once Redoubt is installed on the hosts".to_owned(),
        copies,
    )];
    for alike in
        hosts.chunk_by(|one, next| one.nodes == next.nodes && starts(folder, one) == starts(folder, next))
    {
        let commands = starts(folder, &alike[0]);
        alike.iter().for_each(|host| record["on_host"][&host.name] = json!(commands));
        if alike == hosts {
            record["on_each_host"] = json!(commands);
            parts.push(("On each of these hosts".into(), commands));
        } else {
            parts.push((format!("On {}", joined(alike, ", ")), commands));
        }
    }
    ctl.out.record("commands", record);
    let at_last = if is_new { "Then on any one host" } else { "Then on a host that is a member already" };
    parts.push((at_last.into(), last));
    for (heading, commands) in parts {
        ctl.out.say(format_args!("\n{heading}:\n"));
        commands.iter().for_each(|command| ctl.out.say(format_args!("    {command}")));
    }
    if is_new {
        ctl.out
            .say("\nThe members need up to 15 seconds to find each other. Until then `status` has findings.");
    } else if blueprint.sentinels.is_none() && gone.is_empty() {
        ctl.out.say("\nThe new nodes become replicas, also with `deploy`. For more shards, do it by hand and pass --shard to `add`.");
    }
}

fn write_drop_in(unit: &str, name: &str, text: &str) -> String {
    let lines = joined(text.lines().map(shell_word), " ");
    format!(
        "printf '%s\\n' {lines} | sudo install -D -m 644 /dev/stdin /etc/systemd/system/{unit}.service.d/{name}.conf"
    )
}

/// The commands that start a host's services, once it has its files.
fn starts(folder: &Folder, host: &Host) -> Vec<String> {
    let (blueprint, mut units) = (&folder.blueprint, Vec::new());
    let mut commands = vec!["sudo systemd-tmpfiles --create".to_owned()];
    for port in blueprint.ports_of(host) {
        let unit = format!("redoubt-node@{port}");
        if let Some(dir) = volume::named_in(&folder.hosts[&host.name], &files::node(*port))
            && let Ok(text) = volume::drop_in(&dir)
        {
            commands.push(write_drop_in(&unit, "data-folder", &text));
        }
        units.push(unit);
    }
    units.extend(blueprint.virtual_ip_of(host).map(|_| "redoubt-vip-agent".into()));
    units.extend(blueprint.sentinels.as_ref().map(|_| "redoubt-sentinel".into()));
    if let Some(url) = archive::url_in(&folder.hosts[&host.name]) {
        commands.extend(
            archive::folder_of(&url).map(|dir| format!("sudo install -d -o redoubt {}", shell_word(dir))),
        );
        commands.extend(archive::drop_in(&url).map(|text| write_drop_in(archive::UNIT, "store", &text)));
        units.push(archive::UNIT.into());
    }
    if blueprint.backup_hosts().any(|taker| taker == host) {
        units.push("redoubt-backup.timer".into());
    }
    commands.push(format!("sudo systemctl enable --now {}", units.join(" ")));
    commands
}
