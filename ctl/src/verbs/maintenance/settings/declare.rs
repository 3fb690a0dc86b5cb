//! Writes what `config`, `user` and `password` have changed on the members into the folder of `init`.
//!
//! These verbs know the folder if their `redoubtctl.conf` lies in it. Otherwise they say what is left to do, or refuse
//! if a password or a right is at stake: a member that loses its state has only what its files declare.

use redoubt_admin::deployment::Deployment;
use redoubt_admin::link::users;
use redoubt_admin::{Error, Result, error, printable_error};

use super::change::Reached;
use super::logins::{DEFAULT_USER, or_default};
use super::{Kind, rules};
use crate::ctl::Ctl;
use crate::folder::files::{self, APPLICATION, SENTINEL};
use crate::folder::key::{Key, is_secret};
use crate::folder::seen::Seen;
use crate::folder::settings::{Line, Settings};
use crate::folder::texts::ADOPTED_ADMINISTRATOR;
use crate::folder::{Folder, includes};

/// The rules that `requirepass` alone gives the default user, besides its password.
const ALL_RIGHTS: [&str; 4] = ["on", "~*", "&*", "+@all"];

/// Whether some member only reads its files.
pub(super) fn is_needed(deployment: &Deployment) -> bool {
    deployment.members().any(|member| member.info.config_reloads.is_some())
}

/// The folder of this deployment, if the verb's `redoubtctl.conf` lies in it.
fn folder_of(ctl: &Ctl, deployment: &Deployment) -> Result<Option<Folder>> {
    let Some(folder) = ctl.file.as_deref().and_then(Folder::of_file).transpose()? else { return Ok(None) };
    let blueprint = &folder.blueprint;
    let is_ours = blueprint.hosts.iter().any(|host| deployment.named(&host.at(blueprint.ports[0])).is_ok());
    Ok(is_ours.then_some(folder))
}

/// Fails if members only read their files, and the verb knows no folder through which those get the change.
pub(super) fn demand_folder(ctl: &Ctl, deployment: &Deployment) -> Result {
    if !is_needed(deployment) || folder_of(ctl, deployment).map_err(Error::before_changes)?.is_some() {
        return Ok(());
    }
    let why = error!(
        "The members only read their files, so one that loses its disk would take the old passwords and rights again. \
         Run this with the folder of `init` as --config. If you keep the files in another way, change them there, or pass \
         --unsaved and change them afterwards."
    );
    Err(why.before_changes())
}

/// Fails, before any member changes, if the folder cannot be read or written, or does not pass `check`.
pub(super) fn prepare(ctl: &Ctl, deployment: &Deployment, check: impl FnOnce(&Folder) -> Result) -> Result {
    if !is_needed(deployment) {
        return Ok(());
    }
    let Some(folder) = folder_of(ctl, deployment).map_err(Error::before_changes)? else { return Ok(()) };
    demand_writable(&folder).and_then(|()| check(&folder)).map_err(Error::before_changes)
}

fn demand_writable(folder: &Folder) -> Result {
    Seen::read(&folder.record_path())?;
    let names = folder.hosts.keys().map(String::as_str).chain([""]);
    let paths = names.map(|name| folder.path.join(name)).chain([folder.application_path()]);
    for path in paths.filter(|path| path.exists()) {
        tempfile::tempfile_in(&path).map_err(|why| {
            error!("Cannot write into {}: {why}. The folder has to get the change too.", path.display())
        })?;
    }
    Ok(())
}

/// Applies `edit` to the folder of this deployment, and says what the hosts' files still need.
pub(super) fn keep(ctl: &Ctl, deployment: &Deployment, edit: impl FnOnce(&mut Folder) -> Result) -> Result {
    if !is_needed(deployment) {
        return Ok(());
    }
    let failed =
        |why: &dyn std::fmt::Display| error!("The members have the change, and the folder lacks it. {why}");
    let Some(mut folder) = folder_of(ctl, deployment).map_err(|why| failed(&why))? else {
        ctl.out.say(
            "*** The members keep this change, but their files lack it. If `init` has written them, run this command again \
             with its folder as --config, and then `redoubtctl deploy`.",
        );
        return Ok(());
    };
    apply(&mut folder, edit).map_err(|why| failed(&why))?;
    if !ctl.is_step {
        ctl.out.say(format_args!(
            "The folder has the change too. Run `{}` now: a member that loses its disk goes by the hosts' files.",
            folder.deploy_command()
        ));
    }
    Ok(())
}

/// An edit that fails is left to the operator. Earlier copies of the folder are outdated all the same.
fn apply(folder: &mut Folder, edit: impl FnOnce(&mut Folder) -> Result) -> Result {
    let edited = edit(folder);
    if edited.is_err() {
        *folder = Folder::read_group(&folder.path, Some(folder.group_name()))?;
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

/// The name of the first file of any host for which `holds` is true. It gets the file's own settings, and all that it reads.
fn find_file(folder: &Folder, holds: impl Fn(&str, &Settings, &Settings) -> bool) -> Option<&String> {
    folder.hosts.values().find_map(|own| {
        let mut names = own.keys().filter(|name| files::has_settings(name));
        names.find(|name| holds(name, &files::settings(own, name), &includes::settings(own, name)))
    })
}

fn refuse_if_elsewhere(name: Option<&String>, what: &str) -> Result {
    let Some(name) = name else { return Ok(()) };
    Err(printable_error!(
        "{name} takes {what} from another file, which this command does not write. Make the change in the folder \
         yourself, and deploy it (docs/configuration.md#passwords-from-files)."
    ))
}

/// Fails if [`directive`] would leave a second source of the value.
pub(super) fn check_directive(folder: &Folder, kind: Kind, key: &Key) -> Result {
    let found = find_file(folder, |name, own, all| {
        // A new line goes to the end, and a changed one stays where an included file may override it.
        let is_overridden = own.has(key) && own.get(key).last() != all.get(key).last();
        is_of(name, kind) && (is_overridden || (is_secret(&key.name) && all.has(key.in_file())))
    });
    refuse_if_elsewhere(found, &format!("`{}`", key.name))
}

/// Fails if [`user`] could not declare this user, who `stays` or is deleted.
pub(super) fn check_user(folder: &Folder, kind: Kind, user: &str, stays: bool) -> Result {
    let key = Key::user(user);
    let found = find_file(folder, |name, own, all| {
        let has_acl_file = all.value("aclfile").is_some_and(|path| !path.is_empty());
        is_of(name, kind) && (has_acl_file || own.get(&key) != all.get(&key))
    });
    refuse_if_elsewhere(found, "this user")?;
    let found = find_file(folder, |name, own, all| {
        let mut rules = all.get(&key).into_iter().flat_map(|line| &line.words);
        let has_rule = stays && rules.any(|rule| rule.contains("password-file="));
        is_of(name, kind)
            && (has_rule || (user == DEFAULT_USER && is_elsewhere(&"requirepass".into(), own, all)))
    });
    refuse_if_elsewhere(found, "this user's password")
}

/// Fails if [`logins`] could not move some login as this user.
pub(super) fn check_logins(folder: &Folder, master: &str, on: Kind, user: &str) -> Result {
    let keys = keys_of_logins(master, on);
    // An agent's file has a login for each master, and nothing tells which line belongs to which.
    let is_among_several = |file: &Settings, (user_key, key): &(Key, Key)| {
        let users = file.get(user_key);
        file.get(key).len() > 1 && users.iter().any(|line| line.words.last().is_some_and(|name| name == user))
    };
    let is_ambiguous = |name: &str, own: &Settings, _: &Settings| {
        name == files::AGENT && keys.iter().any(|login| is_among_several(own, login))
    };
    if find_file(folder, is_ambiguous).is_some() {
        return Err(error!(
            "{} logs in as {user} for one of several masters, and this cannot tell which password to change. Add the new \
             password to the user's line in the nodes' files, write it into the agents' files, and deploy. Then take the old one out.",
            files::AGENT
        ));
    }
    let found = find_file(folder, |_, own, all| {
        keys.iter().any(|(user_key, key)| is_elsewhere(key, own, all) && names(all, user_key, user))
    });
    refuse_if_elsewhere(found, "this user's password")
}

fn is_elsewhere(password: &Key, own: &Settings, all: &Settings) -> bool {
    all.has(password.in_file()) || own.get(password) != all.get(password)
}

fn names(file: &Settings, key: &Key, user: &str) -> bool {
    or_default(&file.value(key).unwrap_or_default()) == user
}

/// The hashes of the passwords that a user has on the nodes of the other groups. Their clients send those to the Sentinels too.
pub(super) fn hashes_of_others(ctl: &Ctl, deployment: &Deployment, user: &str) -> Result<Vec<String>> {
    let Some(folder) = folder_of(ctl, deployment)? else { return Ok(Vec::new()) };
    let mut all = Vec::new();
    for node in folder.nodes_of_others() {
        let password =
            node.value("requirepass").filter(|_| user == DEFAULT_USER && !node.has(Key::user(user)));
        all.extend(password.map(|it| rules::hash(&it)));
        for rule in node.get(Key::user(user)).into_iter().flat_map(|line| &line.words) {
            all.extend(rule.strip_prefix('#').map(String::from).or(rule.strip_prefix('>').map(rules::hash)));
        }
    }
    Ok(all)
}

/// Declares a setting.
pub(super) fn directive(folder: &mut Folder, kind: Kind, key: &Key, value: &str) {
    let is_timeout = ["cluster-node-timeout", "sentinel down-after-milliseconds"].contains(&&*key.name);
    if is_timeout && let Ok(ms) = value.parse() {
        // The applications' timeouts follow from this one.
        folder.blueprint.down_after_ms = ms;
        folder.write_clients();
    }
    if key.name == "sentinel trust-secret"
        && let Some(sentinels) = &mut folder.blueprint.sentinels
    {
        sentinels.trust_secret = (!value.is_empty()).then(|| value.into());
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
    folder.raise_revision();
    let all = users(&model.link.call("ACL LIST")?).unwrap_or_default();
    let known = Vec::from_iter(folder.whole().values().flat_map(files::secrets).chain(new.map(String::from)));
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

/// The keys of the user and the password of each login on this kind of member.
fn keys_of_logins(master: &str, on: Kind) -> Vec<(Key, Key)> {
    let pair = |user: &str, password: &str| (Key::from(user), Key::from(password));
    match on {
        Kind::Nodes => vec![
            pair("masteruser", "masterauth"),
            (Key::sentinel("auth-user", master), Key::sentinel("auth-pass", master)),
            pair("user", "password"),
        ],
        Kind::Sentinels => vec![
            pair("sentinel sentinel-user", "sentinel sentinel-pass"),
            pair("sentinel-user", "sentinel-password"),
        ],
    }
}

/// Moves all logins as `user` on this kind of member to a password.
pub(super) fn logins(folder: &mut Folder, master: &str, on: Kind, user: &str, password: &str) {
    let keys = keys_of_logins(master, on);
    let change = |file: &mut Settings| {
        for (user_key, key) in &keys {
            if file.get(key).len() == 1 && names(file, user_key, user) {
                file.update(key, password);
            }
        }
    };
    edit_all(folder, files::has_settings, change);
    if on == Kind::Sentinels {
        folder.edit_logins_of_others(change);
    }
    let Some(all) = &mut folder.blueprint.passwords else { return };
    let stored = match (on, user) {
        (Kind::Nodes, DEFAULT_USER | ADOPTED_ADMINISTRATOR) => &mut all.nodes,
        (Kind::Nodes, "application") => {
            folder.shared.insert(format!("{APPLICATION}/password"), format!("{password}\n"));
            &mut all.application
        }
        (Kind::Nodes, "replica" | "member") => &mut all.replica,
        (Kind::Nodes, "sentinel") => &mut all.sentinel,
        (Kind::Nodes, "agent") => &mut all.agent,
        (Kind::Sentinels, DEFAULT_USER | ADOPTED_ADMINISTRATOR) => &mut all.sentinels,
        (Kind::Sentinels, "peer") => &mut all.peer,
        (Kind::Sentinels, "vip") => &mut all.vip,
        _ => return,
    };
    *stored = password.into();
    folder.write_clients();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_with_two_masters_keeps_its_password() {
        let scratch = tempfile::tempdir().unwrap();
        let line = "--mode sentinel --vip 10.0.0.100/24 --out @ 10.0.0.1 10.0.0.2 10.0.0.3";
        crate::verbs::hosts::init::tests::init(scratch.path(), line).unwrap();
        let mut folder = Folder::read(scratch.path()).unwrap();
        check_logins(&folder, "mymaster", Kind::Nodes, "agent").unwrap();
        let file = folder.hosts.get_mut("10.0.0.2").unwrap().get_mut(files::AGENT).unwrap();
        *file += &file.split_once("masters:\n").unwrap().1.replace("mymaster", "sessions");
        let why = check_logins(&folder, "mymaster", Kind::Nodes, "agent").unwrap_err();
        assert!(why.to_string().contains("one of several masters"), "{why}");
        check_logins(&folder, "mymaster", Kind::Nodes, "application").unwrap();
        check_logins(&folder, "mymaster", Kind::Sentinels, "vip").unwrap();
    }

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
        check_logins(&folder, "mymaster", Kind::Nodes, "application").unwrap();
        let why = check_logins(&folder, "mymaster", Kind::Nodes, "replica").unwrap_err();
        assert!(check_directive(&folder, Kind::Nodes, &"masterauth".into()).is_err());

        let own = folder.hosts.get_mut("10.0.0.2").unwrap();
        own.insert("more".into(), "user included on\nmaxmemory 1gb\nhz 20\n".into());
        *own.get_mut("node-6379.conf").unwrap() +=
            "include /etc/redoubt/more\nuser filed on password-file=x\n";
        for (user, stays, passes) in [
            ("application", true, true),
            ("included", false, false),
            ("filed", true, false),
            ("filed", false, true),
        ] {
            assert_eq!(check_user(&folder, Kind::Nodes, user, stays).is_ok(), passes, "{user}");
            check_user(&folder, Kind::Sentinels, user, stays).unwrap();
        }
        let passes = |name: &str| check_directive(&folder, Kind::Nodes, &name.into()).is_ok();
        assert!(passes("hz") && !passes("maxmemory"));

        apply(&mut folder, |_| Err("A member has gone.".into())).unwrap_err();
        assert_eq!(Folder::read(scratch.path()).unwrap().revision().len(), 2);
        assert!(why.to_string().starts_with("node-6379.conf takes"));
    }
}
