//! `init`: the files of each host of a new deployment or of one more host, or a new way in for clients. It contacts nobody.
//!
//! The command line becomes a [`Blueprint`], from which `texts` derives every host's files. The blueprint stays in the
//! folder, so that `--join` can give a later host the same settings and secrets.

mod archive;
mod change;
mod choices;
mod groups;
mod report;
#[cfg(test)]
pub mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::PathBuf;

use redoubt_admin::deployment::Site;

use self::choices::{Choices, Entrance};
pub use self::choices::{DATA_SHARE, data_dir};
use crate::ctl::Ctl;
use crate::folder::blueprint::{self, Host, VirtualIp};
use crate::folder::sites::site;
use crate::folder::{self, Folder, Result, certificates, files, new_authority, texts};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// The address at which clients and the other hosts reach each host, or a name that leads to it. Write
    /// HOST=ZONE to name the rack, room or site with which the host may fail
    #[arg(value_name = "HOST", required_unless_present_any = ["witnesses", "change", "add_to"])]
    hosts: Vec<String>,
    /// A small host that runs only a Sentinel, so that two hosts with data are enough. It may have a zone too
    #[arg(long = "witness", value_name = "HOST")]
    witnesses: Vec<String>,
    /// Write the files of further hosts for the deployment that was made in this folder
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["Choices", "Entrance"])]
    join: Option<PathBuf>,
    /// With --join: a host that is gone or shall go, which the next `deploy` removes
    #[arg(long, value_name = "HOST", requires = "join", conflicts_with = "Choices")]
    replaces: Vec<String>,
    /// Change the deployment that was made in this folder, with --memory, --http-port, --archive or the options under "How clients connect"
    #[arg(long, value_name = "FOLDER", requires = "Entrance", conflicts_with_all = ["Choices", "join", "replaces", "hosts", "witnesses"])]
    change: Option<PathBuf>,
    /// Add the group that --group names to this folder, with its own --mode and --memory
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["join", "change", "replaces", "hosts", "witnesses", "out", "serving_site"])]
    #[arg(conflicts_with_all = ["master_name", "authority", "no_tls", "no_passwords", "no_strict_trust"])]
    add_to: Option<PathBuf>,
    /// The site that serves. The hosts of the other site stand by. Write each host as HOST=SITE, or as HOST=SITE/ZONE.
    /// With --join, this names the site of the present hosts
    #[arg(long, value_name = "SITE", value_parser = site, conflicts_with_all = ["change", "no_in_sync", "cache"])]
    serving_site: Option<Site>,
    /// The virtual IP of the site that stands by, if the other has one
    #[arg(long, value_name = "ADDRESS/PREFIX")]
    standby_vip: Option<String>,
    #[command(flatten)]
    choices: Choices,
    #[command(flatten)]
    entrance: Entrance,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    if args.entrance.haproxy && args.entrance.http_port.is_some_and(|port| port.0.is_none()) {
        return Err(
            "--haproxy needs the health checks that --http-port none turns off. Leave one out.".into()
        );
    }
    let standby_ip = args.standby_vip.as_deref().map(|text| VirtualIp::parse(text, None)).transpose()?;
    let mut changed = [&args.change, &args.join, &args.add_to].into_iter().flatten();
    if let Some(path) = changed.find(|path| path.join(files::ADOPTION).exists()) {
        return Err(format!("The old servers of {} still run. Deploy it first.", path.display()));
    }
    if let Some(path) = &args.change {
        return change::run(ctl, path, &args.entrance, standby_ip);
    }
    if let Some(path) = &args.add_to {
        return groups::add(ctl, path, args, standby_ip);
    } else if ctl.options.group.is_some() {
        return Err("--group goes with --add-to or --change. Hosts belong to all groups, and --master-name names the first.".into());
    }
    let mut zones = BTreeMap::new();
    let mut hosts = args.hosts.iter().map(|word| place(word, &mut zones)).collect::<Result<Vec<Host>>>()?;
    for word in &args.witnesses {
        let witness = place(word, &mut zones)?;
        // A witness may stand among the other hosts too.
        hosts.retain(|host| *host != witness);
        hosts.push(Host { nodes: Some(0), ..witness });
    }
    let is_new = args.join.is_none();
    let out = args.join.as_ref().unwrap_or(&args.choices.out);
    let mut folder = match is_new {
        true => {
            let serving = args.serving_site.unwrap_or_default();
            Folder::new(
                out,
                args.choices.blueprint(
                    hosts.clone(),
                    zones.clone(),
                    serving,
                    &args.entrance,
                    choices::NODE_PORT,
                )?,
            )
        }
        false => Folder::read(out)?,
    };
    let mut gone = Vec::from_iter(folder.blueprint.hosts.iter().map(|host| host.address));
    if is_new {
        hosts.clone_from(&folder.blueprint.hosts);
    } else {
        folder.demand_known_masters("--join")?;
        args.serving_site.map_or(Ok(()), |serving| folder.begin_serving_site(serving))?;
        folder.blueprint = folder.blueprint.with_hosts(&hosts, &args.replaces)?;
        folder.blueprint.zones.extend(zones.clone());
    }
    standby_ip.map_or(Ok(()), |ip| folder.blueprint.set_standby_ip(ip))?;
    let blueprint = folder.blueprint.clone();
    gone.retain(|address| blueprint.hosts.iter().all(|host| host.address != *address));
    let is_nowhere = |host: &&Host| blueprint.has_sites() && blueprint.zone_of(host).is_none();
    if let Some(host) = hosts.iter().find(is_nowhere) {
        return Err(format!("One site serves, and {host} has none. Write {}=SITE.", host.name));
    }
    blueprint.check_sites()?;
    blueprint.check()?;
    let lacks_zone = |host: &&Host| !host.is_witness() && blueprint.zone_of(host).is_none();
    if let (Some(host), true) = (hosts.iter().find(lacks_zone), blueprint.needs_two_zones) {
        return Err(format!(
            "The nodes have `min-sync-zones 2`, so {host} would take no writes without a zone. Write {}=ZONE.",
            host.name
        ));
    }
    let authority = if !blueprint.tls || args.choices.authority.is_some() {
        None
    } else if is_new {
        Some(new_authority()?)
    } else {
        folder.authority()?
    };
    if is_new {
        folder::demand_unused(out)?;
        if let Some(authority) = &authority {
            folder.shared.extend(certificates::of_authority(&blueprint, authority)?);
        }
        if let Some(passwords) = &blueprint.passwords {
            folder
                .shared
                .insert(format!("{}/password", files::APPLICATION), format!("{}\n", passwords.application));
        }
    }
    let mut added = Vec::new();
    for host in &hosts {
        folder::demand_unused(&out.join(&host.name))?;
        let mut own = texts::of_host(&blueprint, host, !is_new);
        if let Some(authority) = &authority {
            own.extend(folder.issue(host, authority, &args.entrance.names, &[])?);
        }
        folder.pass_settings_on(host, &mut own);
        added.push((host.name.clone(), own));
    }
    folder.hosts.extend(added);
    folder.follow_zones();
    if let Some(file) = &args.choices.authority {
        folder.trust(file)?;
    }
    let mut requests = Vec::new();
    if blueprint.tls && authority.is_none() {
        requests = folder.request_certificates(&hosts, &args.entrance.names, &[])?;
    }
    if args.entrance.simple_login {
        folder.allow_simple_login()?;
    }
    if let Some(url) = &args.entrance.archive {
        archive::set(ctl, &mut folder, url)?;
    }
    if args.entrance.haproxy {
        change::prepare_for_haproxy(&mut folder)?;
    }
    if is_new {
        folder.raise_revision();
    }
    folder.list_members(if is_new { &[] } else { &hosts }, false)?;
    folder.for_other_groups(|other| groups::join(other, &hosts, &zones, args))?;
    report::describe(ctl, &folder, &hosts);
    report::list_changes(ctl, &folder)?;
    if ctl.stops_here() {
        return Ok(());
    }
    folder.save()?;
    if is_new {
        folder.begin_record()?;
    }
    let shown = out.display();
    ctl.out.say(format_args!(
        "[OK] The files are in {shown}. Keep it, and keep it secret: later hosts are made from it."
    ));
    let mut application = folder.application_path().display().to_string();
    if folder.groups.are_several() {
        application += ", and those of the other groups,";
    }
    ctl.out.say(match is_new {
        true => format!("What applications need is in {application}, with a file for each common library."),
        false => format!("Copy the files of {application} to your applications again: they list the hosts."),
    });
    requests.iter().for_each(|line| ctl.out.say(line));
    ctl.out.say(format_args!(
        "\nThis sets the hosts up over ssh:\n\n    {} --packages target/debian",
        folder.deploy_command()
    ));
    if folder.lens().is_clear() {
        report::print_commands(ctl, &folder, &hosts, &gone, is_new);
    }
    Ok(())
}

/// Reads `HOST` or `HOST=ZONE`, and adds the zone to `zones`.
fn place(word: &str, zones: &mut BTreeMap<String, String>) -> Result<Host> {
    let Some((name, zone)) = word.split_once('=') else { return resolve(word) };
    if !zone.splitn(2, '/').all(blueprint::is_plain_name) {
        return Err(format!(
            "{word:?}: a zone takes letters and digits, and after the first of them also . - _ and one slash"
        ));
    }
    let host = resolve(name)?;
    match zones.insert(host.name.clone(), zone.into()) {
        Some(other) if other != zone => Err(format!("{host} is in the zones {other} and {zone}. Name one.")),
        _ => Ok(host),
    }
}

/// Looks a name up once. The files hold addresses only, so that no failover depends on a name server.
pub fn resolve(name: &str) -> Result<Host> {
    if let Ok(address) = name.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Ok(Host::new(address.to_string(), address.to_canonical()));
    }
    if !blueprint::is_plain_name(name) || name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return Err(format!(
            "{name:?} is neither an address nor a host's name. Ports go behind --port, and a zone behind an =."
        ));
    }
    let found =
        (name, 0).to_socket_addrs().map_err(|error| format!("{name}: {error}. Name it by its address."))?;
    let address = found.map(|socket| socket.ip()).min_by_key(IpAddr::is_ipv6);
    Ok(Host::new(name, address.ok_or_else(|| format!("{name} has no address."))?))
}
