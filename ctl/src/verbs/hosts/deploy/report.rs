//! `report`: one file for a colleague or a bug report, without secrets, keys or values.
//!
//! A setting is shown only if it is known to be no secret, as in a plan of `deploy`. From all other text, the secrets in the
//! hosts' files are taken out. A node's log can quote data, in ways that no filter can know, so it is left out by default.
//! So is the output of the operator's `route-command`, which can show a token in any encoding.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use redoubt_admin::deployment::Deployment;
use redoubt_admin::options::Target;
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Result, error};

use super::changes;
use super::facts::Facts;
use super::ssh::{Ssh, for_each};
use crate::ctl::Ctl;
use crate::folder::files::{self, ARCHIVE, Files};
use crate::folder::{Folder, SshFlag, includes};
use crate::table::size;
use crate::verbs::monitoring::{history, status};

/// In a file that the operator has added, a word of this length may be a token.
const SHORTEST_TOKEN: usize = 16;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    pub target: Target,
    /// The file to write, which must be new [default: redoubt-report-TIME.txt]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Add the nodes' own logs. Scripts and failed commands can put keys and values there. Also adds the output of `route-command`
    #[arg(long)]
    node_logs: bool,
    #[command(flatten)]
    ssh: SshFlag,
}

pub fn run(ctl: &Ctl, groups: &[Ctl], args: &Arguments) -> Result {
    let (mut ssh, now) = (Ssh::new(&args.ssh, ctl.timeout)?, jiff::ZonedDateTime::now());
    let path = args
        .out
        .clone()
        .unwrap_or_else(|| now.strftime("redoubt-report-%Y%m%d-%H%M%S.txt").to_string().into());
    let folder = groups[0].file.as_deref().and_then(Folder::of_file).and_then(|read| read.ok());
    ctl.out.say(">>> Asking the members");
    let mut text =
        format!("Report of redoubtctl {}, {}\n", redoubt_wire::build::version(), now.strftime("%F %T %z"));
    let mut all_hosts = Vec::new();
    for group in groups {
        let deployment = group.inspected();
        let title =
            |what: &str| group.group.iter().fold(what.to_owned(), |what, name| format!("{what} of {name}"));
        match &deployment {
            Ok(it) => {
                text += &section(&title("Status"), &status::as_text(group, it, &group.findings(it), true));
                let history = history::gather(group, it, &mut Default::default());
                text += &section(&title("History"), &history.as_text());
            }
            Err(why) => text += &section(&title("Status"), &why.to_string()),
        }
        all_hosts.extend(hosts(group, folder.as_ref(), deployment.as_ref().ok()));
    }
    let mut known = BTreeSet::new();
    let hosts = Vec::from_iter(all_hosts.into_iter().filter(|host| known.insert(host.clone())));
    ctl.out.say(printable(&format!(">>> Asking {} over ssh", hosts.join(", "))));
    let answers = for_each(&hosts, |host| {
        let facts = Facts::of(&ssh, host, &[])?;
        let journals = ssh.run(host, &["journals", if args.node_logs { "yes" } else { "no" }], &[]);
        let journals = journals.unwrap_or_else(|why| why.to_string());
        let has_command =
            [facts.text(files::AGENT), &journals].iter().any(|text| text.contains("route-command"));
        Result::Ok((
            facts,
            if has_command && !args.node_logs { without_commands_output(&journals) } else { journals },
        ))
    });
    for (host, answer) in hosts.iter().zip(&answers) {
        match answer {
            Ok((facts, journals)) => {
                text += &section(&format!("Host {host}"), &describe(facts));
                text += &section(&format!("Journals of {host}"), journals);
            }
            Err(why) => {
                ctl.out.warn(format!("The report lacks the settings and journals of {host}. {why}"));
                text += &section(&format!("Host {host}"), &why.to_string());
            }
        }
    }
    let on_hosts = answers.iter().flatten().map(|(facts, _)| &facts.files);
    let in_folder = folder.map(|it| it.whole()).unwrap_or_default();
    ssh.secrets = on_hosts.chain(in_folder.values()).flat_map(secrets).collect();
    // One secret may be a part of another.
    ssh.secrets.sort_by(|one, other| other.len().cmp(&one.len()).then(one.cmp(other)));
    ssh.secrets.dedup();
    let text = joined(ssh.hide(&text).lines().map(printable), "\n") + "\n";
    ctl.out.record("file", path.to_string_lossy());
    if ctl.stops_here() {
        return Ok(());
    }
    let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|why| error!("Cannot write {}: {why}. Name another file with --out.", path.display()))?;
    let data = if args.node_logs { ", and the nodes' logs may quote data" } else { "" };
    ctl.out.say(format_args!(
        "[OK] The report is in {}. It names hosts, addresses and users{data}.",
        path.display()
    ));
    Ok(())
}

/// Keeps only systemd's and the agent's own lines of the agent's journal. The agent's begin with `PID:ROLE DAY`.
fn without_commands_output(journals: &str) -> String {
    let is_known = |line: &str| {
        let Some((source, message)) = line.split_once("]: ") else { return false };
        let Some((name, pid)) = source.rsplit_once('[') else { return false };
        name.ends_with(" systemd") || message.starts_with(&format!("{pid}:"))
    };
    let mut is_agents = false;
    let kept = journals.lines().filter(|line| match line.strip_prefix("--- ") {
        Some(unit) => {
            is_agents = unit.contains("vip-agent");
            true
        }
        None => !is_agents || is_known(line),
    });
    joined(kept, "\n")
}

fn section(title: &str, text: &str) -> String {
    format!("\n===== {title} =====\n\n{}\n", text.trim_end())
}

/// The hosts as ssh knows them. A report is needed most when no member answers.
fn hosts(ctl: &Ctl, folder: Option<&Folder>, deployment: Option<&Deployment>) -> Vec<String> {
    let addresses = match deployment {
        Some(it) => {
            BTreeSet::from_iter(it.members().filter(|it| it.address.port != 0).map(|member| &member.host))
        }
        None => (**ctl).entry.addresses.iter().map(|address| &address.host).collect(),
    };
    let known = || folder.into_iter().flat_map(|it| &it.blueprint.hosts);
    let name = |address: &String| {
        known().find(|host| host.is_called(address)).map_or(address, |host| &host.name).clone()
    };
    addresses.into_iter().map(name).collect()
}

fn describe(facts: &Facts) -> String {
    let systemd = facts.systemd.map_or("unknown".into(), |version| version.to_string());
    let mut lines = vec![
        format!(
            "Redoubt {}, Linux {}, systemd {systemd}, {} of memory",
            facts.version,
            facts.kernel,
            size(facts.memory_bytes)
        ),
        format!("Running: {}", joined(facts.running.keys(), ", ")),
    ];
    let included = includes::read_by_members(&facts.files);
    for name in
        facts.files.keys().filter(|name| files::has_settings(name) || included.contains(name.as_str()))
    {
        lines.push(format!("\n{name}:"));
        lines.extend(changes::listed(name, &facts.files).iter().map(|line| format!("    {line}")));
    }
    lines.join("\n")
}

/// All text in a host's files that may be a secret.
fn secrets(own: &Files) -> Vec<String> {
    let mut all = [files::secrets(own), files::stray_words(own)].concat();
    for (key, line) in files::settings_of(own, |name| name.ends_with(ARCHIVE)).iter().flat_map(|it| it.iter())
    {
        if key.name.contains("key") || key.name.contains("token") {
            all.extend(line.words.clone());
        }
    }
    let command = files::settings(own, files::AGENT);
    let arguments = command.get("route-command").into_iter().flat_map(|line| &line.words);
    all.extend(arguments.filter(|word| word.len() >= SHORTEST_TOKEN && !word.starts_with('/')).cloned());
    let included = includes::read_by_members(own);
    let is_unknown = |name: &str| {
        !files::has_settings(name)
            && !included.contains(name)
            && ![ARCHIVE, files::CTL].iter().any(|it| name.ends_with(it))
    };
    for (_, text) in own.iter().filter(|(name, _)| is_unknown(name) && !name.ends_with(".crt")) {
        let words = text.split(|it: char| it.is_whitespace() || "'\"=".contains(it));
        all.extend(words.filter(|word| word.len() >= SHORTEST_TOKEN).map(String::from));
        // The first line of a password's file is the password.
        all.extend(text.lines().next().map(|line| line.trim().into()));
    }
    all.retain(|secret| !secret.is_empty());
    all
}

#[cfg(test)]
mod tests {
    use super::super::tests::site;
    use super::*;

    #[test]
    fn what_the_route_command_prints_is_left_out() {
        let journals = "--- redoubt-vip-agent.service
12:00 systemd[1]: Started
12:01 redoubt-vip-hook[70]: 70:V 02 Jan 2027 12:01:00.000 * held
12:02 redoubt-vip-hook[70]: + curl -u user:planted
12:03 redoubt-vip-hook[71]: > Authorization: Basic planted
    planted
--- redoubt-archive.service
12:04 redoubtctl[9]: uploaded";
        let wanted = joined(journals.lines().filter(|line| !line.contains("planted")), "\n");
        assert_eq!(without_commands_output(journals), wanted);
    }

    #[test]
    fn each_kind_of_secret_is_left_out_of_the_settings_and_is_known_in_other_text() {
        let mut facts = site("sentinel --vip 10.0.0.100").machines.remove(0).facts;
        for (name, text) in [
            ("node-6379.conf", "tls-key-file-pass planted-1\nplanted-2\ninclude /etc/redoubt/more\n"),
            ("more", "user app on >planted-3 ~planted:*\nrename-command CONFIG planted\n"),
            (ARCHIVE, "secret planted-4\naccess-key-id planted-5\nsecret-access-key planted-6\n"),
            ("password", "planted-7\n"),
            ("vip-route.sh", "set -e\nTOKEN=planted-8-0123456789 move\n"),
            (files::AGENT, "route-command: [/bin/move, planted, planted-9-0123456789]\n"),
        ] {
            *facts.files.entry(name.into()).or_default() += text;
        }
        let (text, known) = (describe(&facts), secrets(&facts.files));
        assert!(text.contains("maxmemory 614mb") && text.contains("user app (not shown)"), "{text}");
        assert!(!text.contains("planted") && known.iter().all(|secret| !text.contains(secret)), "{text}");
        assert!(
            (1..=9).all(|number| known.iter().any(|it| it.starts_with(&format!("planted-{number}")))),
            "{known:?}"
        );
    }
}
