//! `password renew`: replaces all secrets with which the members, the agents and this tool log in to each other.
//!
//! It takes the two steps of `password` for each user, with a `deploy` after each step, which is how the agents and the
//! hosts' own `redoubtctl.conf` get their passwords. A run that is repeated makes new secrets again.

use redoubt_admin::deployment::Deployment;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Error, Result, error};

use super::logins::DEFAULT_USER;
use super::password::{self, Deploy, Step, User};
use super::{Kind, config, rules};
use crate::ctl::Ctl;
use crate::folder::blueprint::secret;
use crate::folder::texts::ADOPTED_ADMINISTRATOR;
use crate::folder::{Folder, SshFlag, files};

pub fn run(ctl: &mut Ctl, ssh: &SshFlag, deploy: Deploy) -> Result {
    let read = ctl.file.as_deref().and_then(Folder::of_file);
    let mut folder = read.ok_or("This needs the folder of `init`. Pass it as --config.")??;
    let path = folder.path.clone();
    folder.demand_declared()?;
    let deployment = ctl.survey()?;
    if ctl.has_unknown_masters(&deployment) {
        return Err(error!(
            "The Sentinels watch further masters than {}, whose secrets this cannot renew. Change each password with \
             `redoubtctl password add USER`, and the Sentinels' secret with `redoubtctl config set trust-secret`.",
            printable(&deployment.name)
        ));
    }
    let mut users = internal_users(&deployment, &folder);
    // The Sentinels' own secrets are renewed with the first of their groups. Only a group with agents has `vip`.
    let first = ctl.groups.iter().find(|group| !group.is_cluster).map(|group| &group.name);
    let has_had_turn = ctl.covers_all && first != ctl.group.as_ref();
    users.retain(|user| !has_had_turn || !user.sentinels || user.name == "vip");
    let has_trust_secret = !has_had_turn
        && folder
            .hosts
            .values()
            .any(|own| files::settings(own, files::SENTINEL).has("sentinel trust-secret"));
    if users.is_empty() && has_had_turn {
        return Ok(());
    } else if users.is_empty() && !has_trust_secret {
        return Err("This deployment has no passwords. `redoubtctl cert renew` replaces certificates.".into());
    }
    let names = joined(
        users.iter().map(|user| format!("{} on the {}", user.name, Kind::of_flag(user.sentinels).name())),
        ", ",
    );
    let plan = [
        has_trust_secret.then(|| "Give the Sentinels a new `trust-secret`.".into()),
        (!users.is_empty())
            .then(|| format!("Add a new password to these users, and deploy the folder: {names}.")),
        Some(
            "Take the old secrets away, and deploy the folder. Any other edits in it are deployed too."
                .into(),
        ),
    ];
    if !ctl.agree_to(&Vec::from_iter(plan.into_iter().flatten()))? {
        return Ok(());
    }
    ctl.begin_steps();
    renew_unused(&mut folder);
    folder.save()?;
    let passwords = Vec::from_iter(users.iter().map(|_| secret()));
    let again = |why: Error| {
        why.advise("Old secrets may still work. Remove the cause, and run `redoubtctl password renew` again.")
    };
    // This comes first, since an interrupted run may have left Sentinels that do not trust each other.
    if has_trust_secret {
        config::set_to(ctl, "trust-secret", secret()).map_err(again)?;
    }
    for step in [Step::Add, Step::DropOld] {
        for (user, password) in users.iter().zip(&passwords) {
            password::take(ctl, step, user, password.clone(), false).map_err(again)?;
        }
        // The lease's connections have the old password.
        ctl.lease = None;
        deploy(ctl, path.clone(), ssh.clone()).map_err(again)?;
    }
    if let Some(name) = ctl.group_among_several() {
        ctl.out.say(printable(&format!("[OK] The internal passwords of the group {name} are new.")));
        if !ctl.covers_all || ctl.groups.last().is_some_and(|last| last.name != name) {
            return Ok(());
        }
    }
    ctl.out.say("[OK] All internal passwords are new. Whoever has had the folder also knows these secrets, which stay:");
    ctl.out.say("  - the passwords of applications: change them with `redoubtctl password add USER`");
    if folder.blueprint.tls {
        let how = match folder.authority() {
            Ok(None) => "they are valid until they expire; see \"Your own CA\" in docs/security.md",
            _ => "replace them with `redoubtctl cert renew --new-authority`",
        };
        ctl.out.say(format_args!("  - the keys of the certificates: {how}"));
    }
    if folder.hosts.values().any(|own| own.contains_key(files::ARCHIVE)) {
        ctl.out.say("  - the archive's secret, and the keys of its store");
    }
    ctl.out.say("Open connections stay until the members restart. `redoubtctl restart --help` says how to restart them.");
    Ok(())
}

/// Replaces the passwords that only the folder has. `init --change --vip` would bring those of the agents into use.
fn renew_unused(folder: &mut Folder) {
    let (has_agents, others_have) = (folder.blueprint.virtual_ip().is_some(), folder.others_have_agents());
    let Some(passwords) = &mut folder.blueprint.passwords else { return };
    if !has_agents {
        passwords.agent = secret();
    }
    if !has_agents && !others_have {
        passwords.vip = secret();
    }
}

/// The users that `init` makes for the deployment itself, as far as the members still have them.
fn internal_users(deployment: &Deployment, folder: &Folder) -> Vec<User> {
    let blueprint = &folder.blueprint;
    if blueprint.passwords.is_none() {
        return Vec::new();
    }
    let ctl = files::settings(&folder.hosts[&blueprint.hosts[0].name], files::CTL);
    let administrator = |key| match ctl.value(key) {
        Some(user) if user == ADOPTED_ADMINISTRATOR => ADOPTED_ADMINISTRATOR,
        _ => DEFAULT_USER,
    };
    let mut all = vec![(Kind::Nodes, administrator("user"))];
    match blueprint.sentinels {
        Some(_) => all.extend([
            (Kind::Nodes, "replica"),
            (Kind::Nodes, "sentinel"),
            (Kind::Sentinels, administrator("sentinel-user")),
            (Kind::Sentinels, "peer"),
        ]),
        None => all.push((Kind::Nodes, "member")),
    }
    if blueprint.virtual_ip().is_some() {
        all.extend([(Kind::Nodes, "agent"), (Kind::Sentinels, "vip")]);
    }
    all.retain(|(kind, name)| {
        kind.members(deployment).iter().any(|member| rules::of(member, name).is_some())
    });
    let user = |(kind, name): (Kind, &str)| User {
        name: name.into(),
        sentinels: kind == Kind::Sentinels,
        unsaved: false,
    };
    all.into_iter().map(user).collect()
}
