//! Writes what `config`, `user` and `password` have changed on the members into the folder of `init`.
//!
//! These verbs know the folder if their `redoubtctl.conf` lies in it. Otherwise they say what is left to do.

use redoubt_admin::deployment::Deployment;
use redoubt_admin::link::users;
use redoubt_admin::{Result, error};

use super::change::Reached;
use super::logins::{DEFAULT_USER, or_default};
use super::{Kind, rules};
use crate::ctl::Ctl;
use crate::folder::Folder;
use crate::folder::files::{self, APPLICATION, SENTINEL};
use crate::folder::key::Key;
use crate::folder::settings::{Line, Settings};

/// The rules that `requirepass` alone gives the default user, besides its password.
const ALL_RIGHTS: [&str; 4] = ["on", "~*", "&*", "+@all"];

/// Whether some member only reads its files.
pub(super) fn is_needed(deployment: &Deployment) -> bool {
    deployment.members().any(|member| member.info.config_reloads.is_some())
}

/// Applies `edit` to the folder of this deployment, and says what the hosts' files still need.
pub(super) fn keep(ctl: &Ctl, deployment: &Deployment, edit: impl FnOnce(&mut Folder) -> Result) -> Result {
    if !is_needed(deployment) {
        return Ok(());
    }
    let failed =
        |why: &dyn std::fmt::Display| error!("The members have the change, and the folder lacks it. {why}");
    let path = ctl.file.as_deref().and_then(Folder::around);
    let folder = path.map(|path| Folder::read(&path)).transpose().map_err(|why| failed(&why))?;
    let is_ours = |folder: &Folder| {
        let blueprint = &folder.blueprint;
        blueprint.hosts.iter().any(|host| deployment.named(&host.at(blueprint.ports[0])).is_ok())
    };
    let Some(mut folder) = folder.filter(is_ours) else {
        ctl.out.say(
            "*** The members keep this change, but their files lack it. If `init` has written them, run this command again \
             with its folder as --config, and then `redoubtctl deploy`.",
        );
        return Ok(());
    };
    apply(&mut folder, edit).map_err(|why| failed(&why))?;
    ctl.out.say(format_args!(
        "The folder has the change too. `{}` brings it into the hosts' files.",
        folder.deploy_command()
    ));
    Ok(())
}

/// An edit that fails is left to the operator. Earlier copies of the folder are outdated all the same.
fn apply(folder: &mut Folder, edit: impl FnOnce(&mut Folder) -> Result) -> Result {
    let edited = edit(folder);
    if edited.is_err() {
        *folder = Folder::read(&folder.path)?;
        folder.raise_revision();
    }
    folder.save()?;
    edited
}

/// Changes the files of all hosts whose names are meant.
fn edit_all(folder: &mut Folder, is_meant: impl Fn(&str) -> bool, change: impl Fn(&mut Settings)) {
    for own in folder.hosts.values_mut() {
        for name in Vec::from_iter(own.keys().filter(|name| is_meant(name)).cloned()) {
            files::edit(own, &name, &change);
        }
    }
}

fn is_of(name: &str, kind: Kind) -> bool {
    files::is_server(name) && (name == SENTINEL) == (kind == Kind::Sentinels)
}

/// The name of the first file of any host for which `holds` is true.
fn find_file(folder: &Folder, holds: impl Fn(&str, &Settings) -> bool) -> Option<&String> {
    let mut all = folder.hosts.values().flatten();
    all.find(|(name, text)| holds(name, &Settings::parse(name, text))).map(|(name, _)| name)
}

fn demand_no_password_file(folder: &Folder, names_one: impl Fn(&str, &Settings) -> bool) -> Result {
    let Some(name) = find_file(folder, names_one) else { return Ok(()) };
    Err(error!(
        "{name} takes this user's password from another file. Make the change in all files yourself, and deploy."
    ))
}

/// Declares a setting.
pub(super) fn directive(folder: &mut Folder, kind: Kind, key: &Key, value: &str) {
    let is_timeout = ["cluster-node-timeout", "sentinel down-after-milliseconds"].contains(&&*key.name);
    if is_timeout && let Ok(ms) = value.parse() {
        // The applications' timeouts follow from this one.
        folder.blueprint.down_after_ms = ms;
        folder.write_clients();
    }
    let words = Vec::from_iter(value.split_whitespace());
    let change = |file: &mut Settings| match key.name.as_str() {
        "sentinel quorum" => file.update(Key::sentinel("monitor", &key.subject), value),
        "sentinel vip" => file.replace(key, words.iter().map(|word| Line::new(key, &[word]))),
        "client-output-buffer-limit" => words.chunks(4).for_each(|class| file.put(key, class)),
        name if name.starts_with("sentinel ") && value.is_empty() => file.replace(key, []),
        _ => file.put(key, &[value]),
    };
    edit_all(folder, |name| is_of(name, kind), change);
}

/// Declares a user as the member `model` has it now. Passwords that the folder knows, and the `new` one, stay readable.
pub(super) fn user(folder: &mut Folder, model: &Reached<'_>, name: &str, new: Option<&str>) -> Result {
    let (key, is_meant) = (Key::user(name), |file: &str| is_of(file, model.kind));
    demand_no_password_file(folder, |path, file| {
        let mut rules = file.get(&key).into_iter().flat_map(|line| &line.words);
        let is_required = name == DEFAULT_USER && file.has("requirepass-file");
        is_meant(path) && (is_required || rules.any(|rule| rule.contains("password-file=")))
    })?;
    let has_acl_file = |file: &Settings| file.value("aclfile").is_some_and(|path| !path.is_empty());
    if find_file(folder, |path, file| is_meant(path) && has_acl_file(file)).is_some() {
        return Err("Write the user into the file that `aclfile` names.".into());
    }
    folder.raise_revision();
    let all = users(&model.link.call("ACL LIST")?).unwrap_or_default();
    let known = Vec::from_iter(folder.hosts.values().flat_map(files::secrets).chain(new.map(String::from)));
    let readable = |rule: &str| match known.iter().find(|it| rule.strip_prefix('#') == Some(&rules::hash(it)))
    {
        Some(password) => format!(">{password}"),
        None => rule.to_owned(),
    };
    let mut rules = all.get(name).map(|rules| Vec::from_iter(rules.split(' ').map(readable)));
    let mut requirepass = None;
    if let Some(words) = rules.as_ref().filter(|_| name == DEFAULT_USER) {
        let (passwords, rights): (Vec<_>, Vec<_>) =
            words.iter().filter(|it| *it != "sanitize-payload").partition(|it| it.starts_with(['>', '#']));
        if let [only] = passwords[..] {
            requirepass = only.strip_prefix('>').map(String::from);
        }
        if requirepass.is_some() && rights == ALL_RIGHTS {
            rules = None;
        }
    }
    edit_all(folder, is_meant, |file| {
        file.replace(&key, rules.as_ref().map(|rules| Line::new(&key, rules)));
        if let Some(password) = &requirepass {
            file.put("requirepass", &[password]);
        }
    });
    Ok(())
}

/// Moves all logins as `user` on this kind of member to a password.
pub(super) fn logins(folder: &mut Folder, master: &str, on: Kind, user: &str, password: &str) -> Result {
    let pair = |user: &str, password: &str| (Key::from(user), Key::from(password));
    let keys = match on {
        Kind::Nodes => vec![
            pair("masteruser", "masterauth"),
            (Key::sentinel("auth-user", master), Key::sentinel("auth-pass", master)),
            pair("user", "password"),
        ],
        Kind::Sentinels => vec![
            pair("sentinel sentinel-user", "sentinel sentinel-pass"),
            pair("sentinel-user", "sentinel-password"),
        ],
    };
    let is_user = |file: &Settings, key: &Key| or_default(&file.value(key).unwrap_or_default()) == user;
    demand_no_password_file(folder, |_, file| {
        keys.iter().any(|(user_key, key)| file.has(key.in_file()) && is_user(file, user_key))
    })?;
    edit_all(folder, files::has_settings, |file| {
        for (user_key, key) in &keys {
            if file.get(key).len() == 1 && is_user(file, user_key) {
                file.update(key, password);
            }
        }
    });
    let Some(all) = &mut folder.blueprint.passwords else { return Ok(()) };
    let stored = match (on, user) {
        (Kind::Nodes, DEFAULT_USER) => &mut all.nodes,
        (Kind::Nodes, "application") => {
            folder.shared.insert(format!("{APPLICATION}/password"), format!("{password}\n"));
            &mut all.application
        }
        (Kind::Nodes, "replica" | "member") => &mut all.replica,
        (Kind::Nodes, "sentinel") => &mut all.sentinel,
        (Kind::Nodes, "agent") => &mut all.agent,
        (Kind::Sentinels, DEFAULT_USER) => &mut all.sentinels,
        (Kind::Sentinels, "peer") => &mut all.peer,
        (Kind::Sentinels, "vip") => &mut all.vip,
        _ => return Ok(()),
    };
    *stored = password.into();
    folder.write_clients();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_file_concerns_only_its_own_user() {
        let scratch = tempfile::tempdir().unwrap();
        crate::verbs::hosts::init::tests::init(
            scratch.path(),
            "--mode sentinel --out @ 10.0.0.1 10.0.0.2 10.0.0.3",
        )
        .unwrap();
        let mut folder = Folder::read(scratch.path()).unwrap();
        let to_file =
            |file: &mut Settings| file.replace(&"masterauth".into(), [Line::new("masterauth-file", &["x"])]);
        edit_all(&mut folder, |name| is_of(name, Kind::Nodes), to_file);
        logins(&mut folder, "mymaster", Kind::Nodes, "application", "new").unwrap();
        let why = apply(&mut folder, |it| logins(it, "mymaster", Kind::Nodes, "replica", "new")).unwrap_err();
        assert_eq!(Folder::read(scratch.path()).unwrap().revision().len(), 2);
        assert!(why.to_string().starts_with("node-6379.conf takes"));
    }
}
