//! `rebuild`: the folder of `init` from the files on the hosts. It changes nothing there.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, error, groups, printable_error};

use super::checks::{has_link, is_ours};
use super::facts::Facts;
use super::ssh::{Ssh, for_each};
use crate::ctl::Ctl;
use crate::folder::blueprint::Host;
use crate::folder::files::{self, APPLICATION, CA_CERTIFICATE, CTL, Files, SENTINEL, TRUSTED};
use crate::folder::groups::Group;
use crate::folder::key::Key;
use crate::folder::lens::Lens;
use crate::folder::{self, Folder, SshFlag, USUAL_FOLDER, adopt};

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// All hosts of the deployment, as ssh knows them, in the order in which `init` had them
    #[arg(value_name = "HOST", required = true)]
    hosts: Vec<String>,
    /// The folder to write, which must be new or empty
    #[arg(long, value_name = "FOLDER", default_value = USUAL_FOLDER)]
    out: PathBuf,
    #[command(flatten)]
    ssh: SshFlag,
}

pub fn run(ctl: &Ctl, args: &Arguments) -> Result {
    if args.out.join(files::BLUEPRINT).exists() {
        return Err(printable_error!(
            "{} has the secrets of a deployment, and stays as it is. Pass --out with another folder.",
            args.out.display()
        ));
    }
    folder::demand_unused(&args.out)?;
    let ssh = Ssh::new(&args.ssh, ctl.timeout)?;
    let all =
        for_each(&args.hosts, |name| Facts::of(&ssh, name, &[])).into_iter().collect::<Result<Vec<_>>>()?;
    let (mut hosts, mut found) = (Vec::new(), BTreeMap::new());
    for (name, facts) in args.hosts.iter().zip(&all) {
        let address =
            files::address_in(&facts.files).filter(|_| facts.files.keys().any(|it| it.ends_with(CTL)));
        let address = address
            .ok_or_else(|| error!("{} has no files of `redoubtctl init`. Leave it out.", printable(name)))?;
        super::refuse(facts.links.iter().map(|link| format!("{name} {}", has_link(link))))?;
        hosts.push(Host::new(name, address));
        // `make install` leaves examples, also of members that this host does not have.
        let mut own = facts.files.clone();
        own.retain(|name, _| {
            let unit = files::unit_of(name);
            let is_used = facts.enabled.contains(&unit) || facts.running.contains_key(&unit);
            !files::is_server(name) || is_used || facts.settings(name).has("bind-source-addr")
        });
        found.insert(name.clone(), own);
    }
    let mut groups = Vec::new();
    for (name, lens) in lenses_of(&found) {
        let views = views_of(&found, &lens);
        let hosts = Vec::from_iter(hosts.iter().filter(|host| views.contains_key(&host.name)).cloned());
        let blueprint = adopt::blueprint_of_all(hosts, &views)?;
        blueprint.check_names()?;
        groups.push(Group { name, is_first: lens.folder.is_none(), blueprint });
    }
    let mut folder = Folder::of_groups(&args.out, groups);
    for name in folder.group_names() {
        folder.choose(&name)?;
        let views = views_of(&found, &folder.lens());
        let mut named = args.hosts.iter().filter_map(|name| Some((name, views.get(name)?.clone())));
        let mut model = folder.clone();
        model.hosts = named.next().map(|(name, own)| (name.clone(), own)).into_iter().collect();
        if let Some((name, _)) =
            named.find(|(_, files)| !is_ours(&model, &Facts { files: files.clone(), ..Facts::default() }))
        {
            return Err(printable_error!("{name} and {} belong to different deployments.", args.hosts[0]));
        }
        folder.hosts.clear();
        folder.adopt(&views)?;
    }
    if let Some(trusted) = all[0].files.get(TRUSTED) {
        folder.shared.extend(
            [CA_CERTIFICATE.into(), format!("{APPLICATION}/{CA_CERTIFICATE}")]
                .map(|name| (name, trusted.clone())),
        );
    }
    let lacks_password = folder.blueprint.passwords.is_some()
        && !folder.shared.contains_key(&format!("{APPLICATION}/password"));
    ctl.out.record("folder", args.out.to_string_lossy());
    if ctl.stops_here() {
        return Ok(());
    }
    folder.save()?;
    // Classic files have changed on their way into the folder.
    if found.values().all(files::are_declared) {
        for name in folder.group_names() {
            let mut seen = folder.clone();
            seen.choose(&name)?;
            seen.hosts = views_of(&found, &seen.lens());
            seen.begin_record()?;
        }
    }
    ctl.out.say(format_args!("[OK] The files are in {}. Keep it, and keep it secret.", args.out.display()));
    if folder.blueprint.tls && folder.authority().is_err() {
        ctl.out.say("*** No host has the authority's key. Before you add a host, copy ca.key from an older copy of the folder, or run `redoubtctl cert renew --new-authority` and `deploy`.");
    }
    if lacks_password {
        ctl.out.say(
            "*** The hosts have only a hash of the application's password, so the files for applications lack the true one. \
             `redoubtctl password add application` with the present password puts it there.",
        );
    }
    Ok(())
}

/// The name and the lens of each group that has a `redoubtctl.conf` on some host, the first group before the others.
fn lenses_of(found: &BTreeMap<String, Files>) -> Vec<(String, Lens)> {
    let mut all = BTreeMap::new();
    for own in found.values() {
        for path in own.keys() {
            let folder = groups::owner_of(Path::new(path)).filter(|_| path.ends_with(CTL)).map(String::from);
            if folder.is_none() && path != CTL {
                continue;
            }
            let ctl = files::settings(own, path);
            let (master, mut ports) = (ctl.value("master-name"), files::ports_listed(&ctl));
            if let Some(master) = &master {
                let sentinel = files::settings(own, SENTINEL);
                let monitor = sentinel.get(Key::sentinel("monitor", master)).pop();
                ports = Vec::from_iter(monitor.and_then(|line| line.words.iter().nth_back(1)?.parse().ok()));
            }
            all.insert(folder, (master, ports));
        }
    }
    let lens_of = |(folder, (master, _)): (&Option<String>, &(Option<String>, Vec<u16>))| {
        let others = || all.iter().filter(|(other, _)| *other != folder).map(|(_, other)| other.clone());
        let name = folder.clone().or(master.clone()).unwrap_or(groups::FIRST_CLUSTER.into());
        let (other_ports, other_masters) =
            (others().flat_map(|it| it.1).collect(), others().filter_map(|it| it.0).collect());
        (name, Lens { folder: folder.clone(), master: master.clone(), other_ports, other_masters })
    };
    all.iter().map(lens_of).collect()
}

/// The files of the hosts that have a member of the group, as it sees them.
fn views_of(found: &BTreeMap<String, Files>, lens: &Lens) -> BTreeMap<String, Files> {
    let views = found.iter().map(|(host, own)| (host.clone(), lens.view(own)));
    views.filter(|(_, view)| view.contains_key(CTL)).collect()
}
