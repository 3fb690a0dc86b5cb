//! `init --add-to`: a further group on the hosts of a folder. And the part of `--join` that gives new hosts the other groups.

use std::collections::BTreeMap;
use std::path::Path;

use super::{Arguments, archive, change, report};
use crate::ctl::Ctl;
use crate::folder::blueprint::{Blueprint, Host, Mode, VirtualIp};
use crate::folder::files::{self, APPLICATION, CA_CERTIFICATE};
use crate::folder::{Folder, Result, texts};

/// The distance between the first ports for HTTP of two groups is a multiple of this, which leaves each room to grow.
const HTTP_PORTS_APART: u16 = 10;

pub fn add(ctl: &Ctl, path: &Path, args: &Arguments, standby_ip: Option<VirtualIp>) -> Result {
    let name =
        ctl.options.group.as_deref().ok_or("--add-to needs the new group's name. Pass it with --group.")?;
    let entrance = &args.entrance;
    if entrance.memory.is_none() && !args.choices.no_maxmemory {
        return Err(
            "The groups share the hosts' memory. Pass this one's share of each host with --memory.".into()
        );
    }
    let mut folder = Folder::read(path)?;
    folder.demand_declared()?;
    folder.demand_known_masters("--add-to")?;
    let of_all_groups = [CA_CERTIFICATE, "application.crt", "application.key"]
        .map(|name| Some((format!("{APPLICATION}/{name}"), folder.of_applications(name)?)));
    let blueprint = blueprint_beside(&folder, name, args, standby_ip)?;
    folder.add_group(name, blueprint.clone())?;
    folder.blueprint = Blueprint { borrows_sentinels: folder.blueprint.borrows_sentinels, ..blueprint };
    folder.blueprint.check_sites()?;
    folder.blueprint.check()?;
    folder.check_groups()?;
    let hosts = folder.blueprint.hosts.clone();
    for host in &hosts {
        folder.take_in(host, texts::of_host(&folder.blueprint, host, false));
    }
    folder.log_in_as_the_others();
    folder.shared.extend(of_all_groups.into_iter().flatten());
    if let Some(passwords) = &folder.blueprint.passwords {
        folder.shared.insert(format!("{APPLICATION}/password"), format!("{}\n", passwords.application));
    }
    if entrance.simple_login {
        folder.allow_simple_login()?;
    }
    if let Some(url) = &entrance.archive {
        archive::set(ctl, &mut folder, url)?;
    }
    if entrance.haproxy {
        change::prepare_for_haproxy(&mut folder)?;
    }
    folder.check_groups()?;
    folder.write_clients();
    let addresses = hosts.iter().filter_map(|host| folder.blueprint.virtual_ip_at(host));
    let names = Vec::from_iter(addresses.map(|ip| ip.address.to_string()).chain(entrance.names.clone()));
    let requests = change::certify(&mut folder, &names, false)?;
    folder.raise_revision();
    report::describe(ctl, &folder, &hosts);
    report::list_changes(ctl, &folder)?;
    if ctl.stops_here() {
        return Ok(());
    }
    folder.keep_copies(folder.changes()?.into_keys())?;
    folder.save()?;
    requests.iter().for_each(|line| ctl.out.say(line));
    ctl.out.say(format_args!("What its applications need is in {}.", folder.application_path().display()));
    ctl.out.say(format_args!("[OK] The folder has the group {name}. Run `{}`.", folder.deploy_command()));
    Ok(())
}

/// The blueprint of a group with the operator's choices, and with what the hosts have already.
fn blueprint_beside(
    folder: &Folder,
    name: &str,
    args: &Arguments,
    standby_ip: Option<VirtualIp>,
) -> Result<Blueprint> {
    let (base, choices) = (&folder.blueprint, &args.choices);
    if base.sentinels.is_some() && choices.sentinel_port.is_some() {
        return Err(
            "The groups share their Sentinels, which have a port already. Leave --sentinel-port out.".into(),
        );
    }
    if !base.tls && !args.entrance.names.is_empty() {
        return Err("--dns-name concerns certificates, and these hosts have no TLS. Leave it out.".into());
    }
    let mut hosts = base.hosts.clone();
    hosts.retain(|host| !host.is_witness() || choices.mode != Some(Mode::Cluster));
    hosts.iter_mut().for_each(|host| host.nodes = host.nodes.filter(|count| *count == 0));
    let mut zones = base.zones.clone();
    zones.retain(|name, _| hosts.iter().any(|host| host.name == *name));
    let mut blueprint =
        choices.blueprint(hosts, zones, base.sites.serving, &args.entrance, folder.next_port())?;
    if base.has_sites() && !blueprint.has_set() {
        return Err(
            "A site stands by, which needs an in-sync set in each group. Leave --cache and --no-in-sync out."
                .into(),
        );
    }
    standby_ip.map_or(Ok(()), |ip| blueprint.set_standby_ip(ip))?;
    blueprint.tls = base.tls;
    blueprint.passwords = blueprint.passwords.filter(|_| base.passwords.is_some());
    blueprint.data_dir = blueprint.data_dir.or(base.data_dir.clone());
    blueprint.sentinels.iter_mut().for_each(|sentinels| sentinels.master_name = name.into());
    blueprint.share_sentinels_of(base);
    if let (None, Some(first)) =
        (args.entrance.http_port, folder.groups.iter().filter_map(|it| it.blueprint.http_port).min())
    {
        let last = folder.groups.iter().flat_map(|it| it.blueprint.all_http_ports()).max().unwrap_or(first);
        blueprint.http_port = first.checked_add((last - first + 3).next_multiple_of(HTTP_PORTS_APART));
    }
    Ok(blueprint)
}

/// Gives the `new` hosts the files of the group that the folder shows. They have the shared ones already.
pub fn join(folder: &mut Folder, new: &[Host], zones: &BTreeMap<String, String>, args: &Arguments) -> Result {
    let is_cluster = folder.blueprint.sentinels.is_none();
    let new = Vec::from_iter(new.iter().filter(|host| !is_cluster || !host.is_witness()).cloned());
    let mut gone = args.replaces.clone();
    gone.retain(|name| folder.blueprint.hosts.iter().any(|host| host.is_called(name)));
    args.serving_site.map_or(Ok(()), |serving| folder.begin_serving_site(serving))?;
    folder.blueprint = folder.blueprint.clone().with_hosts(&new, &gone)?;
    folder.blueprint.zones.extend(zones.clone());
    folder.blueprint.check_sites()?;
    folder.blueprint.check()?;
    for host in &new {
        let mut own = texts::of_host(&folder.blueprint, host, true);
        folder.pass_settings_on(host, &mut own);
        own.retain(|name, _| !name.starts_with("tls/") && name != files::REVISION);
        folder.take_in(host, own);
    }
    folder.list_members(&new, false)
}
