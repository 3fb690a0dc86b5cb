//! `deploy --remove-group`: stops one group for good. Its data, its backups and its archive stay.
//!
//! The agents give up its address, the Sentinels forget it, and then its nodes stop, so no failover begins. The folder keeps
//! the group until the hosts are done, and a run that was interrupted is simply repeated.

use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result, error};

use super::calls::Calls;
use super::facts::Facts;
use super::plan::{AGENT_UNIT, Machine, SENTINEL_UNIT, Site};
use super::ssh::{Ssh, for_each};
use super::{Arguments, GO_ON, Run, checks, enter_as_deployed, from_all_hosts, refuse};
use crate::ctl::Ctl;
use crate::folder::files::{self, AGENT, ARCHIVE, CTL, SENTINEL};
use crate::folder::groups::drop_master;
use crate::folder::{Folder, volume};

pub fn run(ctl: &mut Ctl, ssh: &mut Ssh, folder: Folder, name: &str, args: &Arguments) -> Result {
    let site = look(ctl, ssh, folder, name).map_err(Error::before_changes)?;
    // A group that is down, or half removed, is removed all the same.
    let deployment = ctl.survey().ok();
    if deployment.is_some() {
        ctl.stay_alone("deploy")?;
    }
    let blueprint = &site.folder.blueprint;
    let own = &site.folder.hosts[&blueprint.hosts[0].name];
    let places =
        joined(blueprint.ports.iter().map(|port| volume::of_member(own, &files::node(*port))), " and ");
    let keys = deployment.as_ref().map(|now| now.serving().map(|master| master.keys()).sum::<u64>());
    let keys = keys.map_or("Its data".into(), |count| format!("Its {count} keys"));
    let fate = match blueprint.is_cache {
        true => format!("{keys} are lost, since a cache keeps none on disk."),
        false => format!("{keys} stay in {places} on the hosts, and so do its backups and its archive."),
    };
    let plan = [
        format!("Stop the group {name} for good. Its clients are refused from then on. {fate}"),
        format!(
            "Move its files in the folder to {}/, and deploy. Any other edits are deployed too.",
            files::EARLIER
        ),
    ];
    if !ctl.agree_to(&plan)? {
        return Ok(());
    }
    ctl.begin_steps();
    let machines = site.replicas_first(deployment.as_ref());
    let run = Run { ctl, site: &site, ssh };
    let released = machines.iter().try_for_each(|machine| run.release(machine));
    let stopped = released.and_then(|()| machines.iter().try_for_each(|machine| run.stop_group(machine)));
    stopped.map_err(|why| error!("{}\n{GO_ON}", ssh.hide(&why.to_string())))?;
    let mut folder = site.folder.clone();
    let paths = folder.drop_group();
    folder.raise_revision();
    folder.keep_copies(folder.changes()?.into_keys())?;
    folder.save()?;
    folder.move_away(&paths)?;
    let masters = deployment.iter().flat_map(|now| now.serving()).map(|master| &master.member);
    ctl.out.say(printable(&match joined(masters, ", ") {
        masters if masters.is_empty() || blueprint.is_cache => format!("[OK] The group {name} is removed."),
        masters => format!("[OK] The group {name} is removed. Its masters were {masters}."),
    }));
    ctl.lease = None;
    let choices = super::Choices { ..args.choices };
    super::run(
        ctl,
        &Arguments {
            folder: args.folder.clone(),
            packages: None,
            remove: Vec::new(),
            remove_group: None,
            choices,
            ssh: args.ssh.clone(),
        },
    )
}

fn look(ctl: &mut Ctl, ssh: &mut Ssh, mut folder: Folder, name: &str) -> Result<Site> {
    folder.choose(name)?;
    if !folder.groups.are_several() {
        return Err(error!(
            "{name} is the only group. To end the deployment, turn its services off on each host."
        ));
    }
    let hosts = folder.blueprint.hosts.clone();
    let ask = |host: &_| {
        Facts::of_group(ssh, &folder, host, &[]).map(|facts| Machine { host: host.clone(), facts })
    };
    let machines = from_all_hosts(for_each(&hosts, ask))?;
    refuse(machines.iter().filter_map(|machine| checks::stranger(&folder, machine)))?;
    ssh.secrets = folder.whole().values().flat_map(files::secrets).collect();
    enter_as_deployed(ctl, &folder)?;
    Ok(Site { folder, packages: None, machines, leaving: Vec::new(), adopted: Vec::new(), edits: Vec::new() })
}

impl Run<'_> {
    /// Takes the group from a host's agent and from its Sentinel.
    fn release(&self, machine: &Machine) -> Result {
        let (site, facts, lens) = (self.site, &machine.facts, self.site.folder.lens());
        let Some(sentinels) = &site.folder.blueprint.sentinels else { return Ok(()) };
        if facts.files.contains_key(AGENT) {
            self.stop_agent(machine)?;
        }
        let mut calls = Calls::default();
        if lens.other_masters.is_empty() {
            calls.add("disable", &[SENTINEL_UNIT]);
            calls.add("put_away", &[&sentinels.master_name, SENTINEL]);
            return self.perform(machine, calls);
        }
        // A reload does not end the watch, and a Sentinel that is down forgets the master at its start.
        if facts.running.contains_key(SENTINEL_UNIT) || facts.others_running.contains_key(SENTINEL_UNIT) {
            let link = self.ctl.connect_sentinel(&machine.host.at(sentinels.port).parse()?)?;
            match link.call_words(&[b"SENTINEL", b"REMOVE", sentinels.master_name.as_bytes()]) {
                Err(why) if !why.is_reply("No such master") => return Err(why),
                _ => {}
            }
        }
        if facts.whole.contains_key(SENTINEL) {
            let mut file = files::settings(&facts.whole, SENTINEL);
            drop_master(&mut file, &sentinels.master_name, None);
            calls.place(SENTINEL, &file.to_string());
            calls.add("reload_if_active", &[SENTINEL_UNIT]);
        }
        self.perform(machine, calls)
    }

    /// Stops the group's nodes and then its archiver, and puts its files where no service reads them.
    fn stop_group(&self, machine: &Machine) -> Result {
        let (site, lens) = (self.site, self.site.folder.lens());
        self.ctl.out.say(printable(&format!(">>> Stopping its nodes on {}", machine.host)));
        let mut nodes = site.units(&machine.host);
        nodes.retain(|unit| ![AGENT_UNIT, SENTINEL_UNIT].contains(&unit.name.as_str()));
        let mut calls = site.calls();
        // A host that the group has never reached may lack the packages.
        if !machine.facts.version.is_empty() {
            calls.add("disable", &Vec::from_iter(nodes.iter().map(|unit| unit.name.as_str())));
        }
        calls.add("stop_archiver", &[]);
        for name in
            nodes.iter().map(|unit| unit.file.clone()).chain([ARCHIVE, CTL].map(|it| lens.path_of(it)))
        {
            calls.add("put_away", &[site.folder.group_name(), &name]);
        }
        self.perform(machine, calls)
    }
}
