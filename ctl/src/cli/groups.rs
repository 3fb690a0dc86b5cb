//! Runs a verb about hosts for each of their groups, one after the other.

use redoubt_admin::groups::Group;
use redoubt_admin::options::Target;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Kind, Result};

use crate::ctl::Ctl;

/// The way to go on when a verb has failed for one group.
#[derive(Clone, Copy, PartialEq)]
pub enum OnFailure {
    GoOn,
    Stop,
}

/// Runs `verb` for the chosen group, or else for all. With a `host`, those are left out that have no member there.
pub fn each(
    ctl: &mut Ctl,
    target: &Target,
    host: Option<&str>,
    on_failure: OnFailure,
    mut verb: impl FnMut(&mut Ctl) -> Result,
) -> Result {
    // An address belongs to one group, whose name `Ctl::at` asks for.
    if !ctl.lacks_group() || target.address()?.is_some() {
        return verb(ctl);
    }
    ctl.covers_all = true;
    let (groups, mut errors) = (concerned(ctl, host), Vec::new());
    for (at, group) in groups.iter().enumerate() {
        ctl.choose(group);
        ctl.out.say(printable(&format!(">>> The group {}", group.name)));
        let outcome = verb(ctl);
        ctl.out.record_group(&group.name, &outcome);
        let Err(why) = outcome else { continue };
        let stops = on_failure == OnFailure::Stop || *why.kind() == Kind::Refused;
        let why = why.reword(|text| format!("In the group {}: {text}", printable(&group.name)));
        if stops && at + 1 < groups.len() {
            let rest = joined(groups[at + 1..].iter().map(|group| &group.name), ", ");
            errors.push(why.advise(printable(&format!("The command has not come to {rest}."))));
            break;
        }
        errors.push(why);
    }
    Error::of_parts(errors)
}

/// A run for the chosen group, or else one for each, for a verb that shows them together.
pub fn side_by_side(ctl: &Ctl, target: &Target) -> Result<Vec<Ctl>> {
    if ctl.lacks_group() && target.address()?.is_none() {
        return ctl.groups.iter().map(|group| ctl.beside(group)).collect();
    }
    let mut only = ctl.twin();
    only.at(target)?;
    Ok(vec![only])
}

/// The groups that have a member at `host`, or cannot say. If none has, the word may be a zone, so all are asked.
fn concerned(ctl: &Ctl, host: Option<&str>) -> Vec<Group> {
    let Some(host) = host else { return ctl.groups.clone() };
    let (mut groups, mut is_member) = (Vec::new(), false);
    for group in &ctl.groups {
        match ctl.beside(group).and_then(|other| other.survey()) {
            Ok(deployment) if deployment.named(host).is_err() => continue,
            surveyed => is_member |= surveyed.is_ok(),
        }
        groups.push(group.clone());
    }
    if is_member { groups } else { ctl.groups.clone() }
}
