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
use crate::init::files::{self, AGENT, APPLICATION, CTL, SENTINEL};
use crate::init::folder::Folder;
use crate::init::lines::{self, line};

/// The rules that `requirepass` alone gives the default user, besides its password.
const ALL_RIGHTS: [&str; 4] = ["on", "~*", "&*", "+@all"];

/// Whether some member only reads its files.
pub(super) fn is_needed(deployment: &Deployment) -> bool {
    deployment.members().any(|member| !member.info.get("config_reloads").is_empty())
}

/// Applies `edit` to the folder of this deployment, and says what the hosts' files still need.
pub(super) fn keep(ctl: &Ctl, deployment: &Deployment, edit: impl FnOnce(&mut Folder) -> Result) -> Result {
    if !is_needed(deployment) {
        return Ok(());
    }
    let failed =
        |why: &dyn std::fmt::Display| error!("The members have the change, and the folder lacks it. {why}");
    let folder = ctl.folder().map(|path| Folder::read(&path)).transpose().map_err(|why| failed(&why))?;
    let is_ours = |folder: &Folder| {
        let blueprint = &folder.blueprint;
        blueprint.hosts.iter().any(|host| deployment.named(&host.at(blueprint.ports[0])).is_ok())
    };
    let Some(mut folder) = folder.filter(is_ours) else {
        ctl.out.say(
            "*** The members keep this change, but their files lack it. If `init` has written them, run this command again \
             with --config FOLDER/HOST/redoubtctl.conf, and then `redoubtctl deploy`.",
        );
        return Ok(());
    };
    edit(&mut folder).and_then(|()| Ok(folder.save()?)).map_err(|why| failed(&why))?;
    ctl.out.say(format_args!(
        "The folder has the change too. `{}` brings it into the hosts' files.",
        folder.deploy_command()
    ));
    Ok(())
}

fn texts(folder: &mut Folder, is_meant: impl Fn(&str) -> bool) -> impl Iterator<Item = &mut String> {
    folder.hosts.values_mut().flatten().filter(move |(name, _)| is_meant(name)).map(|(_, text)| text)
}

fn of_kind(folder: &mut Folder, kind: Kind) -> impl Iterator<Item = &mut String> {
    texts(folder, move |name| files::is_server(name) && (name == SENTINEL) == (kind == Kind::Sentinels))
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
    let names_file = |line: &str| {
        !line.starts_with('#')
            && ["pass-file ", "masterauth-file ", "password-file"].iter().any(|it| line.contains(it))
    };
    let is_concerned = |line: &str| new.is_some() || lines::key_of(line) == Some(format!("user {name}"));
    if texts(folder, |_| true).any(|text| text.lines().any(|line| names_file(line) && is_concerned(line))) {
        return Err(
            "Its files take passwords from other files. Make the change there yourself, and deploy.".into()
        );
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
pub(super) fn logins(folder: &mut Folder, master: &str, on: Kind, user: &str, password: &str) {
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
    for text in texts(folder, |name| files::is_server(name) || name == CTL || name == AGENT) {
        for (user_key, key) in &keys {
            let named = lines::value(text, user_key).filter(|name| !name.is_empty());
            let [old] = lines::get(text, key)[..] else { continue };
            if named.as_deref().unwrap_or(DEFAULT_USER) == user {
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
    let Some(all) = &mut folder.blueprint.passwords else { return };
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
        _ => return,
    };
    *stored = password.into();
    folder.write_clients();
}
