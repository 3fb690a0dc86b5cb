//! `init --change`: changes the folder of a deployment: its memory, its ports for metrics, its archive, and the ways in for clients.

use std::path::Path;

use super::choices::{Entrance, PortOrNone};
use super::{archive, report};
use crate::ctl::Ctl;
use crate::folder::blueprint::VirtualIp;
use crate::folder::{self, Folder, Result, certificates, files, texts, virtual_ip};

const HTTP_PORT: u16 = 9121;

pub fn run(ctl: &Ctl, path: &Path, entrance: &Entrance, standby_ip: Option<VirtualIp>) -> Result {
    if standby_ip.is_some() && entrance.virtual_ip()?.is_none() {
        return Err("--standby-vip needs --vip too, with the address of the serving site.".into());
    }
    let mut folder = Folder::read_group(path, ctl.options.group.as_deref())?;
    if folder.groups.are_several() && ctl.options.group.is_none() {
        let all = folder.group_names().join(", ");
        return Err(format!("{} has several groups: {all}. Name one with --group.", path.display()));
    }
    folder.demand_declared()?;
    if entrance.virtual_ip()?.is_some() || entrance.drops_virtual_ip() {
        folder.demand_known_masters("--vip")?;
    }
    if !folder.blueprint.tls && !entrance.names.is_empty() {
        return Err(format!(
            "--dns-name concerns certificates, and {} has no TLS. Leave it out.",
            path.display()
        ));
    }
    if entrance.cache && !folder.blueprint.is_cache {
        return Err(format!(
            "--cache would give up the data of {}, so it is only for a new deployment: pass --mode and --out. To make this \
             one evict keys, set `maxmemory-policy allkeys-lru` in its nodes' files, and deploy.",
            path.display()
        ));
    }
    if entrance.simple_login {
        folder.allow_simple_login()?;
    }
    let (mut names, mut former) = (entrance.names.clone(), None);
    if let Some(ip) = entrance.virtual_ip()? {
        former = folder.blueprint.virtual_ip().map(|old| old.address).filter(|old| *old != ip.address);
        names.push(ip.address.to_string());
        names.extend(standby_ip.as_ref().map(|ip| ip.address.to_string()));
        folder.set_virtual_ip(ip, standby_ip, entrance.interface.is_none())?;
    }
    if entrance.memory.is_some() {
        folder.set_maxmemory(entrance.maxmemory(folder.blueprint.ports.len())?);
        report::describe_memory(ctl, &folder, &folder.blueprint.hosts);
    }
    if let Some(PortOrNone(port)) = entrance.http_port {
        if folder.blueprint.suits_haproxy() && port != folder.blueprint.http_port {
            ctl.out.say("*** An HAProxy that checks the former port will find no master after `deploy`. Change it then.");
        }
        folder.set_http_port(port)?;
    }
    if entrance.drops_virtual_ip() {
        former = folder.blueprint.virtual_ip().map(|old| old.address);
        folder.drop_virtual_ip()?;
    }
    if let Some(url) = &entrance.archive {
        archive::set(ctl, &mut folder, url)?;
    }
    if entrance.haproxy {
        prepare_for_haproxy(&mut folder)?;
    }
    let was_interrupted = folder.hosts.values().any(|own| files::revision(own) != folder.revision());
    folder.check_groups()?;
    let requests = certify(&mut folder, &names, was_interrupted)?;
    if was_interrupted || !folder.changes()?.is_empty() {
        folder.raise_revision();
    }
    report::describe_entrance(ctl, &folder);
    if let Some(address) = former {
        ctl.out.say(format_args!(
            "*** Nothing will answer at {address} after `deploy`. Move its clients and DNS names then."
        ));
        if folder.blueprint.tls {
            let verb = if matches!(folder.authority(), Ok(None)) { "request" } else { "renew" };
            ctl.out.say(format_args!(
                "After that, `redoubtctl cert {verb} --drop-name {address}` takes it out of the certificates."
            ));
        }
    }
    report::list_changes(ctl, &folder)?;
    if ctl.stops_here() {
        return Ok(());
    }
    let changes = folder.changes()?;
    // An interrupted run may have written the applications' files already.
    let concerns_applications =
        was_interrupted || changes.keys().any(|name| path.join(name).starts_with(folder.application_path()));
    folder.keep_copies(changes.into_keys())?;
    folder.save()?;
    requests.iter().for_each(|line| ctl.out.say(line));
    let then = match concerns_applications {
        true => format!(
            ", and then copy the files of {} to your applications again",
            folder.application_path().display()
        ),
        false => String::new(),
    };
    ctl.out.say(format_args!(
        "[OK] The files are in {}. Run `{}`{then}.",
        path.display(),
        folder.deploy_command()
    ));
    Ok(())
}

/// Renews the certificates if one lacks any of these names, or `anyway`. Returns what a company's authority has to do.
pub fn certify(folder: &mut Folder, names: &[String], anyway: bool) -> Result<Vec<String>> {
    let lacks = |name: &String| {
        folder
            .blueprint
            .data_hosts()
            .any(|host| !certificates::names_in(&folder.hosts[&host.name]).contains(name))
    };
    if !folder.blueprint.tls || !(anyway || names.iter().any(lacks)) {
        return Ok(Vec::new());
    }
    match folder.authority()? {
        Some(authority) => folder.renew(&authority, names, &[]).map(|()| Vec::new()),
        None => folder.request_certificates(&folder.blueprint.hosts.clone(), names, &[]),
    }
}

/// Turns on the health checks, and makes a restarted former master fail them.
pub fn prepare_for_haproxy(folder: &mut Folder) -> Result {
    let blueprint = &mut folder.blueprint;
    if blueprint.sentinels.is_none() {
        return Err(
            "--haproxy concerns Sentinels. A cluster's clients find each master themselves, so leave it out."
                .into(),
        );
    }
    let node = files::node(blueprint.ports[0]);
    let port_in = |file: &folder::settings::Settings| {
        file.value("http-port")?.parse().ok().filter(|port| *port != 0u16)
    };
    let edited = folder.hosts.values().find_map(|own| port_in(&files::settings(own, &node)));
    blueprint.http_port = edited.or(blueprint.http_port).or(Some(HTTP_PORT));
    blueprint.check()?;
    for host in &blueprint.hosts {
        let (fresh, own) =
            (texts::of_host(blueprint, host, false), folder.hosts.entry(host.name.clone()).or_default());
        let present = files::settings(own, &node);
        if present.is_on("http-tls") || !virtual_ip::listens_at(&present, "http-bind", host.address) {
            return Err(format!(
                "HAProxy asks for plain HTTP at {host}, which `http-tls` or `http-bind` in its {node} rules out. Remove that \
                 line, or adapt configs/monitoring/haproxy.cfg yourself."
            ));
        }
        for name in fresh.keys() {
            let model = files::settings(&fresh, name);
            files::edit(own, name, |file| {
                if *name == node || port_in(file).is_none() {
                    file.copy(&"http-port".into(), &model);
                }
                if !file.has("http-bind") {
                    file.copy(&"http-bind".into(), &model);
                }
            });
        }
        if !blueprint.has_set() {
            files::edit(own, &node, |file| file.put("master-rejoin-guard", &["yes"]));
        }
    }
    folder.write_clients();
    Ok(())
}
