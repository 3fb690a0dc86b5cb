//! The fix of a finding: a sentence for people, and the acts that it names as values that a program can carry out.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::deployment::{Deployment, Member};
use crate::link::Address;
use crate::terminal::{joined, shell_word};

/// A fix gives the command that starts members for at most this many hosts.
const MOST_STARTS: usize = 3;

/// What to do about a finding.
#[derive(Clone, Debug, Serialize)]
pub struct Fix {
    /// The fix in words.
    #[serde(rename = "fix")]
    text: String,
    /// The acts that the words name. Each is an alternative to those before it, for when they cannot be done. There are
    /// none if the fix needs a person's search or choice.
    pub acts: Vec<Act>,
    /// The commands of those acts, as they stand between backticks in the words.
    #[serde(skip)]
    pub commands: Vec<String>,
}

/// The words by which the operator has chosen a deployment. A pasted command would reach the default one without them.
#[derive(Clone, Debug, Default)]
pub struct Aim {
    /// The ADDRESS, unless the file or the environment names it.
    pub address: Option<String>,
    /// The options, with their values.
    pub options: Vec<String>,
}

impl Aim {
    /// Adds these words to a command line, if it is one of `redoubtctl` that works on one deployment.
    fn complete(&self, line: &str) -> String {
        let at = match line.split(' ').collect::<Vec<_>>()[..] {
            ["redoubtctl", "cluster", ..] => None,
            ["redoubtctl", verb, ..] if !["init", "move", "deploy", "cert"].contains(&verb) => {
                self.address.as_ref().map(|address| format!("--at={address}"))
            }
            _ => return line.into(),
        };
        at.iter().chain(&self.options).fold(line.into(), |line, word| format!("{line} {}", shell_word(word)))
    }
}

/// One thing that an operator can do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase", tag = "act")]
pub enum Act {
    /// Wait: the finding passes by itself.
    Wait,
    /// Start the processes of members that are down.
    Start {
        /// The members' addresses.
        members: Vec<String>,
    },
    /// Free or repair the disk of a host.
    Repair {
        /// The host's address.
        host: String,
    },
    /// Let members that run reach each other again.
    Connect {
        /// The members' addresses.
        members: Vec<String>,
    },
    /// Stop the services of a host that was given up, and move their files away.
    Retire {
        /// The host's address.
        host: String,
    },
    /// Set up a further host with `redoubtctl init --join`, and run the commands that this prints.
    Provide,
    /// Start the agents of the virtual IP, or reload them, with this list in their files.
    Agents {
        /// The addresses of all Sentinels.
        sentinels: Vec<String>,
    },
    /// Give a host a working interface in the network of the virtual IP.
    Plug {
        /// The host's address.
        host: String,
    },
    /// Run a program on a host, as root.
    Execute {
        /// The host's address.
        host: String,
        /// The program and its arguments.
        words: Vec<String>,
    },
    /// Move a file out of a node's folder.
    Archive {
        /// The node's host.
        host: String,
        /// The file's path there.
        file: String,
    },
    /// Write each member's present values into its own configuration file, and reload it.
    Declare {
        /// The members' addresses.
        members: Vec<String>,
        /// The starts of the lines, such as `maxmemory` or `user reader`.
        settings: Vec<String>,
    },
    /// Run `redoubtctl`.
    Run {
        /// The arguments, without an ADDRESS if the verb can take that from the file or the environment.
        words: Vec<String>,
    },
    /// Send a command to a member.
    Send {
        /// The member's address.
        to: String,
        /// The command and its arguments.
        words: Vec<String>,
    },
}

impl Fix {
    pub(super) fn new(text: impl Into<String>, acts: impl IntoIterator<Item = Act>) -> Fix {
        let acts = Vec::from_iter(acts);
        Fix { text: text.into(), commands: acts.iter().filter_map(Act::command).collect(), acts }
    }

    /// Makes the commands in the words reach the deployment that the operator has chosen.
    pub fn aim(&mut self, aim: &Aim) {
        self.text = joined(self.text.split('`').map(|part| aim.complete(part)), "`");
        self.commands.iter_mut().for_each(|command| *command = aim.complete(command));
    }

    /// Adds the commands to a fix whose first sentence asks to start members. Otherwise the only command to copy would be
    /// the one that gives them up.
    pub(super) fn spell_out_start(&mut self, deployment: &Deployment) {
        let Some(Act::Start { members }) = self.acts.first() else { return };
        let mut units = BTreeMap::<String, Vec<String>>::new();
        for address in members.iter().filter_map(|member| member.parse::<Address>().ok()) {
            let is_sentinel = deployment.sentinel_members().any(|member| member.address == address);
            let unit = if is_sentinel {
                "redoubt-sentinel".into()
            } else {
                format!("redoubt-node@{}", address.port)
            };
            units.entry(address.host).or_default().push(unit);
        }
        if units.is_empty() || !deployment.members().any(Member::is_redoubt) {
            return;
        }
        let more = if units.len() > MOST_STARTS { ", and so on" } else { "" };
        let start = |(host, units)| Act::Execute {
            host,
            words: [vec!["systemctl".into(), "start".into()], units].concat(),
        };
        let starts = Vec::from_iter(units.into_iter().take(MOST_STARTS).map(start));
        let end = self.text.find(". ").map_or(self.text.len(), |dot| dot + 1);
        self.text.insert_str(end, &format!(" Under systemd, run {}{more}.", joined(&starts, ", ")));
        self.commands.splice(..0, starts.iter().filter_map(Act::command));
    }

    pub(super) fn wait(text: &str) -> Fix {
        Fix::new(text, [Act::Wait])
    }

    /// A fix of one act, which stands between `before` and `after` in the sentence.
    pub(super) fn of(before: &str, act: Act, after: &str) -> Fix {
        Fix::new(format!("{before} {act}{after}"), [act])
    }

    /// Adding a host. One whose nodes run without a role, as after the loss of their files, is taken before a new one.
    pub(super) fn add_host(deployment: &Deployment, after: &str) -> Fix {
        match deployment.unused_host() {
            Some(host) => Fix::of(
                &format!("A node on {host} is empty and has no role. Run"),
                Act::run(["add", host]),
                after,
            ),
            None => Fix::of(
                "Set up another host with",
                Act::Provide,
                &format!(", and `redoubtctl add` it{after}"),
            ),
        }
    }

    /// Starting the members that are down, or else `recover`.
    pub(super) fn start_or_recover(deployment: &Deployment) -> Fix {
        if let Some((master, replica)) = deployment.hidden_master() {
            return Fix::wait(&format!(
                "Give nothing up while {master} runs. If this lasts, repair the network of this host, or run this on {}.",
                replica.host
            ));
        }
        let recover = Act::run(["recover"]);
        let mut text = format!("Start the members that are down. If they are gone for good, run {recover}.");
        if deployment.serving_site().is_named() {
            text += " If the serving site is lost, that lets the standby take over (docs/standby.md).";
        }
        Fix::new(text, [Act::start(deployment.down()), recover])
    }
}

impl Act {
    /// The line to type, if the act is one.
    fn command(&self) -> Option<String> {
        let line = |words: &[String]| joined(words.iter().map(|word| shell_word(word)), " ");
        match self {
            Act::Run { words } => Some(format!("redoubtctl {}", line(words))),
            Act::Execute { words, .. } => Some(format!("sudo {}", line(words))),
            Act::Send { words, .. } => Some(line(words)),
            _ => None,
        }
    }

    pub(super) fn start<'a>(members: impl IntoIterator<Item = &'a Member>) -> Act {
        Act::Start { members: members.into_iter().map(Member::to_string).collect() }
    }

    pub(super) fn connect<'a>(members: impl IntoIterator<Item = &'a Member>) -> Act {
        Act::Connect { members: members.into_iter().map(Member::to_string).collect() }
    }

    pub(super) fn repair(member: &Member) -> Act {
        Act::Repair { host: member.host.clone() }
    }

    pub(super) fn run<'a>(words: impl IntoIterator<Item = &'a str>) -> Act {
        Act::Run { words: words.into_iter().map(String::from).collect() }
    }

    /// A command that is written as a line.
    pub(super) fn send(to: &Member, line: &str) -> Act {
        Act::Send { to: to.to_string(), words: line.split(' ').map(String::from).collect() }
    }
}

impl<T: Into<String>> From<T> for Fix {
    fn from(text: T) -> Fix {
        Fix::new(text, [])
    }
}

impl fmt::Display for Fix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The act as the object of "run".
impl fmt::Display for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let command = self.command().unwrap_or_default();
        match self {
            Act::Wait => f.write_str("nothing"),
            Act::Start { members } | Act::Connect { members } | Act::Agents { sentinels: members } => {
                f.write_str(&members.join(", "))
            }
            Act::Repair { host } | Act::Retire { host } | Act::Plug { host } => f.write_str(host),
            Act::Provide => f.write_str("`redoubtctl init --join`"),
            Act::Archive { host, file } => write!(f, "{file} on {host}"),
            Act::Declare { settings, .. } => f.write_str(&settings.join(", ")),
            Act::Run { .. } => write!(f, "`{command}`"),
            Act::Send { to, .. } | Act::Execute { host: to, .. } => write!(f, "`{command}` on {to}"),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_members_text_stays_one_word_in_a_shell() {
        let act = super::Act::run(["config", "set", "save", "3600 1", "", "it's;$x"]);
        assert_eq!(act.to_string(), r"`redoubtctl config set save '3600 1' '' 'it'\''s;$x'`");
    }
}
