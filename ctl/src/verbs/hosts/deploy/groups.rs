//! `deploy` for a folder with several groups.
//!
//! Each group is deployed as if it were alone, through its lens. All groups are checked before any changes, and the operator
//! agrees to one plan. The first group to come brings the shared files and the packages, so each group is looked at again
//! when its turn comes. A host that leaves keeps its Sentinel and its agent until all groups have left it.

use std::collections::BTreeSet;

use redoubt_admin::terminal::printable;
use redoubt_admin::{Error, Result, groups};

use super::ssh::Ssh;
use super::{Arguments, Checked, GO_ON, MATCHES, Run, enter_as_deployed};
use crate::ctl::Ctl;
use crate::folder::Folder;

pub fn run(ctl: &mut Ctl, ssh: &mut Ssh, folder: &Folder, args: &Arguments) -> Result {
    // Another verb may deploy as one of its steps, and goes on with its own group afterwards.
    let (chosen, covered_all) = (ctl.group.clone(), ctl.covers_all);
    (ctl.groups, ctl.covers_all) = (groups::around(Some(&args.folder))?, true);
    let mut names = folder.group_names();
    // The hosts get a new revision with the first group, which therefore has to be the one whose secrets have changed.
    names.sort_by_key(|name| Some(name) != chosen.as_ref());
    let outcome = deploy_all(ctl, ssh, names, args);
    ctl.covers_all = covered_all;
    if let (Some(name), Ok(())) = (chosen, &outcome) {
        enter_as_deployed(ctl, &Folder::read_group(&args.folder, Some(&name))?)?;
        (ctl.group, ctl.lease) = (Some(name), None);
    }
    outcome
}

fn deploy_all(ctl: &mut Ctl, ssh: &mut Ssh, names: Vec<String>, args: &Arguments) -> Result {
    let mut all = Vec::new();
    for name in names {
        let checked = find(ctl, ssh, &name, args).map_err(Error::before_changes)?;
        checked.rehearse(ctl, ssh).map_err(|why| of_group(&name, why))?;
        all.push((name, checked));
    }
    // A new group starts on the packages and the certificates that the others have proven.
    all.sort_by_key(|(_, checked)| checked.site.is_new());
    let lines = plan(&all, ssh);
    if lines.is_empty() {
        ctl.out.say(MATCHES);
    }
    let news = BTreeSet::from_iter(all.iter().map(|(_, checked)| checked.site.news()));
    if !lines.is_empty() && !ctl.agree_to(&lines)? || ctl.dry_run {
        news.iter().flatten().for_each(|line| ctl.out.say(printable(line)));
        ctl.out.record("plan", &lines);
        return Ok(());
    }
    for (name, checked) in &mut all {
        if !lines.is_empty() {
            *checked = find(ctl, ssh, name, args).map_err(|why| why.advise(GO_ON))?;
        }
        checked.carry_out(ctl, ssh).map_err(|why| of_group(name, why))?;
    }
    retire_hosts(ctl, ssh, &all).map_err(|why| why.advise(GO_ON))?;
    let mut errors = Vec::new();
    for (name, Checked { site, .. }) in &all {
        begin(ctl, name);
        let outcome = enter_as_deployed(ctl, &site.folder).and_then(|()| Run { ctl, site, ssh }.finish());
        ctl.out.record_group(name, &outcome);
        errors.extend(outcome.err().map(|why| of_group(name, why)));
    }
    news.iter().flatten().for_each(|line| ctl.out.say(printable(line)));
    ctl.out.record("plan", &lines);
    Error::of_parts(errors)
}

fn begin(ctl: &mut Ctl, name: &str) {
    (ctl.group, ctl.lease) = (Some(name.into()), None);
    ctl.out.say(printable(&format!(">>> The group {name}")));
}

fn find(ctl: &mut Ctl, ssh: &mut Ssh, name: &str, args: &Arguments) -> Result<Checked> {
    begin(ctl, name);
    let folder = Folder::read_group(&args.folder, Some(name))?;
    Checked::find(ctl, ssh, args, folder).map_err(|why| of_group(name, why))
}

fn of_group(name: &str, why: Error) -> Error {
    why.reword(|text| format!("In the group {}: {text}", printable(name)))
}

/// The steps of all groups. One that concerns only shared files or the packages is listed for the first group that has it.
fn plan(all: &[(String, Checked)], ssh: &Ssh) -> Vec<String> {
    let (mut lines, mut listed) = (Vec::new(), BTreeSet::new());
    for (name, checked) in all {
        let steps = checked.site.plan(checked.deployment.as_ref());
        for (at, line) in checked.lines(ssh).into_iter().enumerate() {
            let is_shared = steps.get(at).is_some_and(super::plan::Step::is_of_hosts);
            if !is_shared || listed.insert(line.clone()) {
                lines.push(format!("{name}: {line}"));
            }
        }
    }
    lines
}

/// Turns the shared services of the hosts that have left off, and moves their folders away.
fn retire_hosts(ctl: &mut Ctl, ssh: &Ssh, all: &[(String, Checked)]) -> Result {
    for (_, Checked { site, .. }) in all {
        for leaver in site.leaving.iter().filter(|it| it.is_in_reach) {
            Run { ctl, site, ssh }.act_on_units(&leaver.host, "retire")?;
        }
    }
    for (_, Checked { site, .. }) in all {
        site.leaving.iter().try_for_each(|leaver| site.folder.retire(&leaver.host))?;
    }
    Ok(())
}
