//! Writes a running server's settings and users into the file that `init` would give its successor. No I/O.
//!
//! A setting is kept if it differs from Redoubt's default, unless the units or the protections of `init` decide it. All users
//! stay as they are, and the members and `redoubtctl` get users of their own.

use std::collections::BTreeSet;
use std::net::IpAddr;

use redoubt_admin::deployment::logins::takes;
use redoubt_admin::deployment::{Member, Node, field};
use redoubt_admin::terminal::joined;
use redoubt_engine::config::{self, Standing};
use redoubt_wire::acl::PasswordHash;

use super::running::Server;
use crate::folder::key::Key;
use crate::folder::settings::{Line, Settings};
use crate::folder::texts::ADOPTED_ADMINISTRATOR;
use crate::folder::{files, includes, virtual_ip};

/// The directives that a node, the units and the folder decide. A `*` stands for any end.
const DECIDED: &str = "dynamic-hz lazyfree-lazy-user-* replica-lazy-flush slave-lazy-flush \
    aclfile appenddirname appendfilename appendfsync appendonly bind bind-source-addr \
    cluster-config-file cluster-enabled cluster-node-timeout config-read-only daemonize dbfilename dir disable-thp include logfile \
    masterauth masteruser maxmemory oom-score-adj* pidfile port proc-title-template rdb-del-sync-files repl-diskless-sync-delay \
    replicaof requirepass runtime-dir save set-proc-title supervised syslog-* target-sync-replicas tls-* unixsocket* user \
    no-appendfsync-on-rewrite";
/// The options of a master that its successor's file takes over.
const OF_A_MASTER: [&str; 4] =
    ["failover-timeout", "parallel-syncs", "master-reboot-down-after-period", "rename-command"];
/// The options of a Sentinel that clients or operators would miss.
const MISSED: [&str; 4] = ["notification-script", "client-reconfig-script", "announce-ip", "announce-port"];
const ALL_RIGHTS: [&str; 4] = ["on", "~*", "&*", "+@all"];

/// The things that an adoption does not keep, each as a sentence.
pub type Losses = BTreeSet<String>;

fn is_decided(name: &str) -> bool {
    let fits = |word: &str| word.strip_suffix('*').map_or(word == name, |start| name.starts_with(start));
    DECIDED.split_whitespace().any(fits)
}

/// Takes a node's settings over. `addresses` are those at which it has to listen.
pub fn node(file: &mut Settings, node: &Node, server: &Server, addresses: &[IpAddr], losses: &mut Losses) {
    file.remove(&["protected-mode".into()]);
    file.begin_paragraph(&format!("These lines are from {}, as it ran.", server.unit));
    let mut without_effect = BTreeSet::new();
    for (name, value) in node.config.iter().flatten() {
        let row = config::row(name.as_bytes());
        let key = Key::from(row.map_or(name.as_str(), |row| row.name));
        let lines = match key.name.as_str() {
            "client-output-buffer-limit" => {
                Vec::from_iter(value.split(' ')).chunks(4).map(|class| Line::new(&key, class)).collect()
            }
            _ => vec![Line::new(&key, &[value])],
        };
        let ours = includes::node_value(&key, &Vec::from_iter(&lines));
        // Without a limit on its clients' buffers, a node is less safe than with ours.
        if is_decided(&key.name) || (key.name == "maxmemory-clients" && value == "0") {
            continue;
        }
        match row.map(|row| &row.standing) {
            Some(Standing::Live(_)) if ours.is_some() => {
                if key.name == "maxmemory-policy" || ours != includes::node_value(&key, &[]) {
                    for line in lines {
                        file.replace(&line.key.clone().unwrap_or(key.clone()), [line]);
                    }
                }
            }
            Some(Standing::Fixed { value: fixed, .. }) if fixed == value => {}
            _ if server.file.has(&key) => drop(without_effect.insert(key.name)),
            _ => {}
        }
    }
    if !without_effect.is_empty() {
        losses.insert(format!("Redoubt does without these settings: {}.", joined(without_effect, ", ")));
    }
    admit_other_hosts(file, &node.member);
    rename_commands(file, server, losses);
    if !node.setting("unixsocket").is_empty() {
        losses.insert(format!(
            "The socket {} goes away. Move its clients to TCP first.",
            node.setting("unixsocket")
        ));
    }
    listen(file, node.setting("bind"), addresses);
}

/// Takes over the settings that a Sentinel has for a master.
pub fn master(file: &mut Settings, name: &str, server: &Server, quorum: u64, losses: &mut Losses) {
    file.update(Key::sentinel("monitor", name), &quorum.to_string());
    for key in
        OF_A_MASTER.map(|option| Key::sentinel(option, name)).iter().filter(|key| server.file.has(*key))
    {
        file.copy(key, &server.file);
    }
    for (key, _) in server.file.iter() {
        if key.name.strip_prefix("sentinel ").is_some_and(|option| MISSED.contains(&option)) {
            losses.insert(format!("`{key}` is left out."));
        }
    }
}

/// Takes over the settings of a Sentinel that concern no master.
pub fn sentinel(file: &mut Settings, member: &Member, server: &Server, address: IpAddr) {
    let bind = server.file.get("bind").pop().map(|line| line.words.join(" "));
    listen(file, &bind.unwrap_or_default(), &[address]);
    file.put("protected-mode", &[server.file.value("protected-mode").unwrap_or("no".into())]);
    admit_other_hosts(file, member);
    file.copy(&"rename-command".into(), &server.file);
}

/// Redis 6.2 ignores `protected-mode` where `bind` is set. Its successor would shut out all clients without a password.
fn admit_other_hosts(file: &mut Settings, member: &Member) {
    if member.users.as_ref().is_some_and(|users| takes(field(users, "default"), "")) {
        file.put("protected-mode", &["no"]);
    }
}

fn rename_commands(file: &mut Settings, server: &Server, losses: &mut Losses) {
    file.copy(&"rename-command".into(), &server.file);
    let mut renamed = server.file.get("rename-command").into_iter().filter_map(|line| line.words.first());
    if renamed.any(|name| name.eq_ignore_ascii_case("FLUSHALL")) {
        losses.insert(format!(
            "`redoubtctl restore` needs FLUSHALL to replace all keys. For that, take its `rename-command` out of {}, and deploy.",
            files::node(server.port())
        ));
    }
}

/// Makes a member listen wherever the old server did, and at these addresses.
fn listen(file: &mut Settings, old: &str, addresses: &[IpAddr]) {
    let mut words = Vec::from_iter(old.split_whitespace().map(String::from));
    if words.is_empty() {
        words = vec!["*".into(), "-::*".into()];
    }
    // Redis binds an address that the host lacks only with a setting of the kernel.
    for word in &mut words {
        if word.parse().is_ok_and(|it: IpAddr| addresses[1..].contains(&it)) {
            word.insert(0, '-');
        }
    }
    for (at, address) in addresses.iter().enumerate() {
        file.put("bind", &words);
        if !virtual_ip::listens_at(file, "bind", *address) {
            words.push(format!("{}{address}", if at == 0 { "" } else { "-" }));
        }
    }
    file.put("bind", &words);
}

/// The lines that declare a member's users. Passwords that are `known` stay readable.
pub fn users_of(member: &Member, known: &[String]) -> Settings {
    let readable = |rule: &str| {
        let hash = rule.strip_prefix('#');
        let found = known.iter().find(|it| hash == Some(&PasswordHash::of(it.as_bytes()).to_string()));
        found.map_or(rule.to_owned(), |password| format!(">{password}"))
    };
    let mut lines = Settings::parse("", "");
    for (name, rules) in member.users.iter().flatten() {
        let rules = rules.split(' ').filter(|rule| !rule.ends_with("sanitize-payload"));
        lines.put(Key::user(name), &Vec::from_iter(rules.map(readable)));
    }
    lines
}

/// Gives a file the `old` users, and moves the administrator's password from `requirepass` to a user of its own.
pub fn users(file: &mut Settings, old: &Settings, losses: &mut Losses) {
    let password = file.value("requirepass").map(|it| format!(">{it}"));
    file.replace(&"requirepass".into(), []);
    file.begin_paragraph("The user for redoubtctl, and those of the former server.");
    let rights = ALL_RIGHTS.iter().map(|it| it.to_string());
    file.put(Key::user(ADOPTED_ADMINISTRATOR), &Vec::from_iter(rights.chain(password)));
    for (key, line) in old.iter() {
        let mut rules = line.words[1..].to_vec();
        let has = |word: &str| line.words[1..].iter().any(|rule| rule == word);
        if file.has(key) && key.subject != "application" {
            losses.insert(format!(
                "The members use the name of your {key}. It gets their rights too, and `password renew` ends its present password."
            ));
        }
        // A user of ours with the same name adds its password and its rights.
        for rule in file.get(key).pop().map(|own| own.words[1..].to_vec()).unwrap_or_default() {
            let is_added = match rule.chars().next() {
                Some('>') => !has("nopass"),
                Some('+') => key.subject != "application" && !has("+@all"),
                Some('&') => key.subject != "application" && !has("&*"),
                _ => false,
            };
            if is_added {
                rules.push(rule);
            }
        }
        file.put(key, &rules);
    }
}
