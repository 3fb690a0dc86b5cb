//! `adopt`: writes the folder for servers that run today, Redis's, Valkey's or our own with files by hand. It changes nothing.
//!
//! `running` finds the groups, `kept` writes their settings into the files of `init`, and `keepalived` finds their addresses.
//! The `record` tells `deploy` which servers to replace, `takeover` does that, and `way_back` says how to undo it.

mod keepalived;
mod kept;
mod record;
mod running;
pub mod takeover;
mod way_back;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use redoubt_admin::deployment::{Member, Mode, field};
use redoubt_admin::link::Login;
use redoubt_admin::link::info::release;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Result, error, printable_error};
use redoubt_engine::commands::COMMANDS;
use redoubt_wire::directives::memory_text;

use self::keepalived::Candidate;
use self::kept::Losses;
use self::record::{OldLines, OldServer, Record};
use self::running::{RunningGroup, RunningHost};
use super::ssh::{Ssh, for_each};
use super::{from_all_hosts, refuse};
use crate::ctl::Ctl;
use crate::folder::blueprint::{
    AppendFsync, Blueprint, Cluster, Host, Passwords, Sentinels, VirtualIp, secret,
};
use crate::folder::files::{self, APPLICATION, CTL, SENTINEL};
use crate::folder::settings::Settings;
use crate::folder::texts::ADOPTED_ADMINISTRATOR;
use crate::folder::{self, Folder, SshFlag, USUAL_FOLDER, cache, texts};
use crate::verbs::hosts::init;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// All hosts that run a server or a Sentinel, by the addresses at which the members know each other
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
    /// The folder to write, which must be new or empty
    #[arg(long, value_name = "FOLDER", default_value = USUAL_FOLDER)]
    out: PathBuf,
    /// A group's virtual IP [default: the one that keepalived has for it]
    #[arg(long = "vip", value_name = "GROUP=ADDRESS")]
    virtual_ips: Vec<String>,
    /// Leave keepalived running, with all its addresses
    #[arg(long, conflicts_with = "virtual_ips")]
    keep_keepalived: bool,
    /// The folder on each host in which its nodes keep their data, such as one on a volume [default: /var/lib/redoubt]
    #[arg(long, value_name = "FOLDER", value_parser = init::data_dir)]
    data_dir: Option<String>,
    #[command(flatten)]
    ssh: SshFlag,
}

/// The folder as it grows, with what is said about it in the end.
struct Adoption<'a> {
    hosts: &'a [RunningHost],
    record: Record,
    losses: Losses,
    /// The passwords that stand in the old files.
    known: Vec<String>,
}

pub fn run(ctl: &mut Ctl, args: &Arguments) -> Result {
    folder::demand_unused(&args.out)?;
    let named = args.hosts.iter().map(|name| init::resolve(name)).collect::<folder::Result<Vec<Host>>>()?;
    let ssh = Ssh::new(&args.ssh, ctl.timeout)?;
    ctl.out.say(printable(&format!(">>> Reading the servers on {}", joined(&named, ", "))));
    let hosts = from_all_hosts(for_each(&named, |host| RunningHost::ask(&ssh, host)))?;
    let has_folder = hosts.iter().filter(|it| it.facts.files.contains_key(files::REVISION));
    refuse(has_folder.map(|it| {
        format!("{} belongs to a folder already. If that is lost, run `redoubtctl rebuild`.", it.host)
    }))?;
    let groups = running::groups(ctl, &hosts)?;
    if groups.is_empty() {
        return Err("These hosts run neither a Sentinel nor a cluster as a service of systemd. For a single server, see docs/migrating.md.".into());
    }
    demand_known_commands(ctl, &groups)?;
    let mut virtual_ips = virtual_ips(args, &hosts, &groups)?;
    let mut adoption = Adoption::of(&hosts, &groups, !virtual_ips.is_empty() && !args.keep_keepalived);
    let mut folder: Option<Folder> = None;
    for group in &groups {
        let mut blueprint =
            blueprint(group, &hosts, virtual_ips.remove(&group.name), spare_memory(&hosts, &groups))?;
        blueprint.data_dir.clone_from(&args.data_dir);
        let folder = match &mut folder {
            Some(folder) => {
                blueprint.share_sentinels_of(&folder.blueprint);
                folder.add_group(&group.name, blueprint).map(|()| folder)?
            }
            None => folder.insert(Folder::new(&args.out, blueprint)),
        };
        adoption
            .write(folder, group)
            .map_err(|why| printable_error!("In the group {}: {why}", group.name))?;
        describe(ctl, &folder.blueprint, group);
    }
    let mut folder = folder.expect("there is a group");
    folder.choose(&folder.group_names()[0])?;
    adoption.write_sentinels(&mut folder, &groups);
    folder.check_groups()?;
    folder.raise_revision();
    folder.shared.insert(files::ADOPTION.into(), files::stored(&adoption.record)?);
    ctl.out.say("*** Nothing is encrypted, and the users keep their passwords and rights, since the clients stay as they are.");
    if !adoption.losses.is_empty() {
        ctl.out.say("*** This is not kept, or needs your attention:");
        adoption.losses.iter().for_each(|loss| ctl.out.say(printable(&format!("  - {loss}"))));
    }
    ctl.out.record("groups", folder.group_names());
    ctl.out.record("not_kept", &adoption.losses);
    if ctl.stops_here() {
        return Ok(());
    }
    folder.save()?;
    ctl.out.say(format_args!("[OK] The files are in {}. Keep it, and keep it secret.", args.out.display()));
    ctl.out.say(format_args!(
        "\nThis replaces the servers, one at a time:\n\n    {} --packages target/debian",
        folder.deploy_command()
    ));
    Ok(())
}

/// Refuses servers whose clients send commands that Redoubt lacks. A replica of ours could not even follow such a write.
fn demand_known_commands(ctl: &Ctl, groups: &[RunningGroup]) -> Result {
    let mut unknown = BTreeSet::new();
    for group in groups {
        for node in group.deployment.node_members() {
            let link = redoubt_admin::link::Link::open(&node.address, &group.login, None, ctl.timeout)?;
            for (name, calls) in link.info("INFO commandstats")?.calls {
                if calls > 0 && COMMANDS.find(name.as_bytes()).is_none() {
                    unknown.insert(format!("{} in {}", name.to_uppercase().replace('|', " "), group.name));
                }
            }
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    Err(printable_error!(
        "Clients have sent commands that Redoubt lacks: {}. If none does so any more, send CONFIG RESETSTAT to those nodes.",
        joined(&unknown, ", ")
    ))
}

/// The address of each group that has one: from the command line, from our own Sentinels, or from keepalived.
fn virtual_ips(
    args: &Arguments,
    hosts: &[RunningHost],
    groups: &[RunningGroup],
) -> Result<BTreeMap<String, VirtualIp>> {
    let (mut chosen, mut candidates) = (BTreeMap::new(), Vec::new());
    for RunningGroup { name, deployment, .. } in
        groups.iter().filter(|it| it.deployment.mode == Mode::Sentinel)
    {
        let master = &deployment.master_of(0).member;
        let host = hosts.iter().find(|host| host.server_of(master).is_some());
        let addresses = host.map_or(&[][..], |host| &host.facts.addresses);
        candidates.push(Candidate { name, port: master.address.port, addresses });
        match &deployment.virtual_ips[..] {
            [] => {}
            [only] => drop(chosen.insert(name.clone(), VirtualIp::parse(&only.address.host, None)?)),
            _ => {
                return Err(printable_error!(
                    "{name} has several virtual IPs, and a group has one. Take the others away first."
                ));
            }
        }
    }
    for word in &args.virtual_ips {
        let pair = word.split_once('=').filter(|(name, _)| candidates.iter().any(|it| it.name == *name));
        let names = joined(candidates.iter().map(|it| it.name), ", ");
        let (name, address) =
            pair.ok_or_else(|| printable_error!("--vip {word}: write GROUP=ADDRESS, with one of {names}."))?;
        chosen.insert(name.into(), VirtualIp::parse(address, None)?);
    }
    let texts = Vec::from_iter(hosts.iter().filter_map(|host| host.keepalived.as_deref()));
    if args.keep_keepalived {
        return Ok(chosen);
    }
    let mut all = keepalived::assign(&texts, &candidates, chosen).map_err(|why| printable(&why))?;
    for ip in all.values_mut() {
        // The hosts' interfaces may differ, and each agent finds the one in the address's network by itself.
        if hosts.iter().all(|host| host.keepalived.is_none() || host.facts.has_network_of(ip.address)) {
            ip.interface = None;
        }
    }
    Ok(all)
}

/// The limit for each node that has none: an equal part of what the others leave of the data's share, on the tightest host.
fn spare_memory(hosts: &[RunningHost], groups: &[RunningGroup]) -> u64 {
    let part_on = |host: &RunningHost| {
        let nodes = groups
            .iter()
            .flat_map(|it| &it.deployment.nodes)
            .filter(|it| host.server_of(&it.member).is_some());
        let limits = Vec::from_iter(nodes.map(|node| node.number("maxmemory")));
        let spare = (host.facts.memory_bytes / 100 * init::DATA_SHARE).saturating_sub(limits.iter().sum());
        spare.checked_div(limits.iter().filter(|limit| **limit == 0).count() as u64)
    };
    hosts.iter().filter_map(part_on).min().unwrap_or(0) >> 20 << 20
}

/// The choices of `init` that come closest to a running group.
fn blueprint(
    group: &RunningGroup,
    all: &[RunningHost],
    virtual_ip: Option<VirtualIp>,
    spare_bytes: u64,
) -> Result<Blueprint> {
    let (name, deployment) = (&group.name, &group.deployment);
    let ports = all.iter().map(|host| group.ports_on(host)).max_by_key(Vec::len).unwrap_or_default();
    let mut hosts = Vec::new();
    for host in all.iter().filter(|host| deployment.members().any(|it| host.server_of(it).is_some())) {
        let own = group.ports_on(host);
        let lacks_sentinel = deployment.mode == Mode::Sentinel && host.sentinel().is_none();
        if !ports.starts_with(&own) || lacks_sentinel {
            return Err(printable_error!(
                "{} differs from the other hosts of {name}. All need their nodes on the same ports, and under Sentinels a Sentinel. \
                 See docs/migrating.md for other layouts.",
                host.host
            ));
        }
        hosts.push(Host { nodes: (own.len() < ports.len()).then_some(own.len()), ..host.host.clone() });
    }
    hosts.sort_by_key(Host::is_witness);
    let master = deployment.master_of(0);
    // Some sites keep the data only on the replicas' disks.
    let is_cache =
        deployment.nodes.iter().all(|node| cache::is_cache(|name| node.config.as_ref()?.get(name).cloned()));
    let may_get_limit = is_cache || master.setting("maxmemory-policy") == "noeviction";
    let used = deployment.node_members().filter_map(|member| member.info.used_memory).max().unwrap_or(0);
    let sentinel = deployment.best_sentinel();
    let old_secret = all.iter().find_map(|host| host.sentinel()?.file.value("sentinel trust-secret"));
    let copies = deployment.nodes.len() / deployment.serving().count().max(1);
    Ok(Blueprint {
        hosts,
        ports,
        down_after_ms: sentinel
            .map_or(master.number("cluster-node-timeout"), |it| it.number("down-after-milliseconds")),
        http_port: None,
        maxmemory: match master.number("maxmemory") {
            // A new limit has to leave the data room to double, and must not evict keys that were safe so far.
            0 => (may_get_limit && used < spare_bytes / 2).then_some(spare_bytes),
            limit => Some(limit),
        },
        is_cache,
        zones: BTreeMap::new(),
        needs_two_zones: false,
        sites: Default::default(),
        borrows_sentinels: false,
        appendonly: !is_cache,
        appendfsync: AppendFsync::Always,
        data_dir: None,
        io_threads: None,
        tls: false,
        passwords: Some(Passwords::random()),
        sentinels: sentinel.map(|it| Sentinels {
            port: it.member.address.port,
            master_name: field(&it.master, "name").into(),
            trust_secret: Some(old_secret.unwrap_or_else(secret)),
            in_sync: !is_cache,
            down_on_refused: true,
            virtual_ip,
        }),
        cluster: sentinel.is_none().then_some(Cluster {
            in_sync: !is_cache,
            down_on_refused: true,
            one_shard: false,
            replicas: Some(copies.max(2) - 1),
        }),
    })
}

impl<'a> Adoption<'a> {
    fn of(hosts: &'a [RunningHost], groups: &[RunningGroup], stops_keepalived: bool) -> Adoption<'a> {
        let mut adoption =
            Adoption { hosts, record: Record::default(), losses: Losses::new(), known: Vec::new() };
        for host in hosts {
            let members = groups.iter().flat_map(|group| group.deployment.members());
            let used = BTreeSet::from_iter(members.filter_map(|member| Some(&host.server_of(member)?.unit)));
            for server in &host.servers {
                adoption.known.extend(files::secrets(&[(SENTINEL.into(), server.file.to_string())].into()));
                if !used.contains(&server.unit) {
                    adoption.losses.insert(format!(
                        "{} on {} is in no group, and stays as it is.",
                        server.unit, host.host
                    ));
                }
            }
            let old = adoption.record.hosts.entry(host.host.name.clone()).or_default();
            if let Some(text) = host.keepalived.as_ref().filter(|_| stops_keepalived) {
                old.stops_keepalived = true;
                keepalived::note_scripts(text, &mut adoption.losses);
            }
        }
        adoption
    }

    fn note(&mut self, host: &RunningHost, member: &Member, cluster_file: Option<String>) {
        let Some(server) = host.server_of(member) else { return };
        let old = OldServer { unit: server.unit.clone(), file: server.path.clone(), cluster_file };
        self.record.hosts.entry(host.host.name.clone()).or_default().servers.insert(member.address.port, old);
    }

    /// Writes the files of the group that the folder shows.
    fn write(&mut self, folder: &mut Folder, group: &RunningGroup) -> Result {
        let (blueprint, deployment, mut old) =
            (folder.blueprint.clone(), &group.deployment, OldLines::default());
        blueprint.check()?;
        for finding in deployment.findings().iter().filter(|it| it.name == "settings-differ") {
            self.losses.insert(format!("{} Each node keeps its value, and the master moves.", finding.text));
        }
        for host in &blueprint.hosts {
            let running =
                self.hosts.iter().find(|it| it.host.name == host.name).expect("each host was asked");
            folder.take_in(host, texts::of_host(&blueprint, host, false));
            let own = folder.hosts.get_mut(&host.name).expect("the host has just got its files");
            for node in &deployment.nodes {
                let Some(server) = running.server_of(&node.member) else { continue };
                let addresses = Vec::from_iter(
                    [host.address].into_iter().chain(blueprint.virtual_ip().map(|it| it.address)),
                );
                files::edit(own, &files::node(node.member.address.port), |file| {
                    kept::node(file, node, server, &addresses, &mut self.losses);
                    kept::users(file, &kept::users_of(&node.member, &self.known), &mut self.losses);
                    if let limit @ 1.. = node.number("maxmemory") {
                        file.put("maxmemory", &[memory_text(limit)]);
                    }
                });
                let place =
                    std::path::Path::new(node.setting("dir")).join(node.setting("cluster-config-file"));
                self.note(running, &node.member, node.id.map(|_| place.to_string_lossy().into_owned()));
                if !node.acts_as_master() {
                    let mut lines = kept::users_of(&node.member, &self.known);
                    for name in
                        ["masteruser", "masterauth"].into_iter().filter(|it| !node.setting(it).is_empty())
                    {
                        lines.put(name, &[node.setting(name)]);
                    }
                    // Members of ours keep the set that they have, also an automatic one.
                    let size = deployment.master_of(node.shard).setting("target-sync-replicas");
                    lines.put("target-sync-replicas", &[if size.is_empty() { "0" } else { size }]);
                    if deployment.node_members().any(needs_older_snapshots) {
                        lines.put("rdb-version", &["9"]);
                    }
                    old.node = lines.to_string();
                }
            }
            if let Some(sentinel) =
                deployment.sentinels.iter().find(|it| running.server_of(&it.member).is_some())
                && let Some(server) = running.sentinel()
            {
                let quorum = sentinel.number("quorum");
                files::edit(own, SENTINEL, |file| {
                    kept::master(file, &group.name, server, quorum, &mut self.losses)
                });
                let users = kept::users_of(&sentinel.member, &self.known);
                old.sentinel = format!("{users}{}", record::later_lines(SENTINEL, &server.file));
                self.note(running, &sentinel.member, None);
            }
            files::edit(own, CTL, |file| {
                file.put("user", &[ADOPTED_ADMINISTRATOR]);
                blueprint.sentinels.iter().for_each(|_| file.put("sentinel-user", &[ADOPTED_ADMINISTRATOR]));
            });
        }
        old.ctl = login_lines("", &group.login);
        if blueprint.sentinels.is_some() {
            old.ctl += &login_lines("sentinel-", &group.sentinel_login);
        }
        self.record.groups.insert(group.name.clone(), old);
        let password =
            blueprint.passwords.map(|it| it.application).ok_or_else(|| error!("It has no passwords."))?;
        folder.shared.insert(format!("{APPLICATION}/password"), password + "\n");
        folder.write_clients();
        Ok(())
    }

    /// Writes what the Sentinels have for all groups.
    fn write_sentinels(&mut self, folder: &mut Folder, groups: &[RunningGroup]) {
        for running in self.hosts {
            let mut members = groups.iter().flat_map(|group| group.deployment.sentinel_members());
            let Some((member, server)) = members.find_map(|it| Some((it, running.server_of(it)?))) else {
                continue;
            };
            let Some(own) = folder.hosts.get_mut(&running.host.name) else { continue };
            files::edit(own, SENTINEL, |file| {
                kept::sentinel(file, member, server, running.host.address);
                kept::users(file, &kept::users_of(member, &self.known), &mut self.losses);
            });
        }
    }
}

/// Whether this is Redis 6.2, which cannot load a snapshot in a node's usual format.
fn needs_older_snapshots(member: &Member) -> bool {
    !member.is_redoubt() && release(&member.info.redis_version).is_some_and(|it| it < (7, 0))
}

fn login_lines(prefix: &str, Login { user, password }: &Login) -> String {
    let mut file = Settings::parse(CTL, "");
    for (name, value) in [("user", user), ("password", password)] {
        value.iter().for_each(|value| file.put(format!("{prefix}{name}"), &[value]));
    }
    file.to_string()
}

fn describe(ctl: &Ctl, blueprint: &Blueprint, group: &RunningGroup) {
    let kind = match (blueprint.is_cache, blueprint.sentinels.is_some()) {
        (true, true) => "a cache under Sentinels",
        (true, false) => "a cluster that is a cache",
        (false, true) => "under Sentinels",
        (false, false) => "a cluster",
    };
    let (name, ports) = (&group.name, joined(&blueprint.ports, ", "));
    let address =
        joined(blueprint.virtual_ip().map(|ip| format!(", with the virtual IP {}", ip.address)), "");
    let mut text = format!(
        "The group {name} is {kind}, on port {ports} of {}{address}.",
        joined(blueprint.data_hosts(), ", ")
    );
    text += match blueprint.is_cache {
        true => {
            " It stays without an in-sync set and a disk, so a failover may lose writes, and a power cut empties it."
        }
        false => " It gets an in-sync set, and has each write on disk before the reply.",
    };
    match (group.deployment.master_of(0).number("maxmemory"), blueprint.maxmemory) {
        (0, Some(limit)) => text += &format!(" It had no `maxmemory`, and gets {}.", memory_text(limit)),
        (0, None) => text += " Its memory stays unlimited, since a limit might evict keys or refuse writes.",
        _ => {}
    }
    ctl.out.say(printable(&text));
}
