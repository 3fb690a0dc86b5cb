//! Writes what `config`, `user` and `password` have changed on the members into the folder of `init`.
//!
//! These verbs know the folder if their `redoubtctl.conf` lies in it. Otherwise they say what is left to do.

use redoubt_admin::deployment::Deployment;
use redoubt_admin::link::users;
use redoubt_admin::terminal::joined;
use redoubt_admin::{Result, error};
use redoubt_wire::quoting::quote;
use serde_json::json;

use super::change::Reached;
use super::logins::DEFAULT_USER;
use super::{Kind, rules};
use crate::ctl::Ctl;
use crate::folder::Folder;
use crate::folder::files::{self, APPLICATION, SENTINEL};
use crate::folder::lines::{self, line};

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
    let folder = ctl
        .file
        .as_deref()
        .and_then(Folder::around)
        .map(|path| Folder::read(&path))
        .transpose()
        .map_err(|why| failed(&why))?;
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

fn texts(folder: &mut Folder, is_meant: impl Fn(&str) -> bool) -> impl Iterator<Item = &mut String> {
    folder.hosts.values_mut().flatten().filter(move |(name, _)| is_meant(name)).map(|(_, text)| text)
}

fn of_kind(folder: &mut Folder, kind: Kind) -> impl Iterator<Item = &mut String> {
    texts(folder, move |name| is_of(name, kind))
}

fn is_of(name: &str, kind: Kind) -> bool {
    files::is_server(name) && (name == SENTINEL) == (kind == Kind::Sentinels)
}

/// Fails if `names_one` holds for the name and the text of some file.
fn demand_no_password_file(folder: &Folder, names_one: impl Fn(&str, &str) -> bool) -> Result {
    match folder.hosts.values().flatten().find(|(name, text)| names_one(name, text)) {
        Some((name, _)) => Err(error!(
            "{name} takes this user's password from another file. Make the change in all files yourself, and deploy."
        )),
        None => Ok(()),
    }
}

/// Declares a setting. `key` is the start of its line.
pub(super) fn directive(folder: &mut Folder, kind: Kind, key: &str, value: &str) {
    let is_timeout = key == "cluster-node-timeout" || key.starts_with("sentinel down-after-milliseconds ");
    if let Some(ms) = value.parse().ok().filter(|_| is_timeout) {
        // The applications' timeouts follow from this one.
        folder.blueprint.down_after_ms = ms;
        folder.write_clients();
    }
    let words = Vec::from_iter(value.split_whitespace());
    for text in of_kind(folder, kind) {
        if let Some(master) = key.strip_prefix("sentinel quorum ") {
            lines::update_last(text, &format!("sentinel monitor {master}"), value);
        } else if key == "client-output-buffer-limit" {
            for class in words.chunks(4).map(|class| format!("{key} {}", class.join(" "))) {
                lines::set(text, &lines::key_of(&class).unwrap_or_default(), &[class]);
            }
        } else if key.starts_with("sentinel vip ") || key.starts_with("sentinel ") && value.is_empty() {
            lines::set(text, key, &Vec::from_iter(words.iter().map(|word| line(key, word))));
        } else {
            lines::set(text, key, &[line(key, value)]);
        }
    }
}

/// Declares a user as the member `model` has it now. Passwords that the folder knows, and the `new` one, stay readable.
pub(super) fn user(folder: &mut Folder, model: &Reached<'_>, name: &str, new: Option<&str>) -> Result {
    demand_no_password_file(folder, |file, text| {
        is_of(file, model.kind)
            && (lines::get(text, &format!("user {name}")).concat().contains("password-file=")
                || name == DEFAULT_USER && lines::value(text, "requirepass-file").is_some())
    })?;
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
    let new = rules.map(|rules| {
        format!("{} {}", line("user", name), joined(rules.iter().map(|it| quote(it.as_bytes())), " "))
    });
    for text in of_kind(folder, model.kind) {
        if lines::value(text, "aclfile").is_some_and(|file| !file.is_empty()) {
            return Err("Write the user into the file that `aclfile` names.".into());
        }
        lines::set(text, &format!("user {name}"), new.as_slice());
        if let Some(password) = &requirepass {
            lines::set(text, "requirepass", &[line("requirepass", password)]);
        }
    }
    Ok(())
}

/// Moves all logins as `user` on this kind of member to a password.
pub(super) fn logins(folder: &mut Folder, master: &str, on: Kind, user: &str, password: &str) -> Result {
    let (auth_user, auth_pass) =
        (format!("sentinel auth-user {master}"), format!("sentinel auth-pass {master}"));
    let keys = match on {
        Kind::Nodes => vec![
            ("masteruser", "masterauth"),
            (&*auth_user, &*auth_pass),
            ("user", "password"),
            ("user:", "password:"),
        ],
        Kind::Sentinels => vec![
            ("sentinel sentinel-user", "sentinel sentinel-pass"),
            ("sentinel-user", "sentinel-password"),
            ("sentinel-user:", "sentinel-password:"),
        ],
    };
    let is_user = |text: &str, key: &str| {
        lines::value(text, key).filter(|name| !name.is_empty()).as_deref().unwrap_or(DEFAULT_USER) == user
    };
    demand_no_password_file(folder, |_, text| {
        let from_files = text.lines().filter_map(lines::key_of).filter(|key| key.contains("-file"));
        let from_files = Vec::from_iter(from_files.map(|key| key.replacen("-file", "", 1)));
        keys.iter().any(|(user_key, key)| from_files.iter().any(|it| it == key) && is_user(text, user_key))
    })?;
    for text in texts(folder, files::has_settings) {
        for (user_key, key) in &keys {
            let [old] = lines::get(text, key)[..] else { continue };
            if is_user(text, user_key) {
                let indent = &old[..old.len() - old.trim_start().len()];
                let new = if key.ends_with(':') {
                    format!("{indent}{key} {}", json!(password))
                } else {
                    line(key, password)
                };
                lines::set(text, key, &[new]);
            }
        }
    }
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
        of_kind(&mut folder, Kind::Nodes)
            .for_each(|text| lines::set(text, "masterauth", &["masterauth-file x"]));
        logins(&mut folder, "mymaster", Kind::Nodes, "application", "new").unwrap();
        let why = apply(&mut folder, |it| logins(it, "mymaster", Kind::Nodes, "replica", "new")).unwrap_err();
        assert_eq!(Folder::read(scratch.path()).unwrap().revision().len(), 2);
        assert!(why.to_string().starts_with("node-6379.conf takes"));
    }
}
