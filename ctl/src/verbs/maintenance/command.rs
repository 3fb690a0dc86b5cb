//! The operator's command that restarts one member.
//!
//! It is split into words before a member's values are put in, and no shell runs it. Yet ssh hands its words to a shell,
//! and the values come from the members. So a value may hold only characters that mean nothing to one.

use std::io::IsTerminal;
use std::process::{Command, Stdio};

use redoubt_admin::deployment::Member;
use redoubt_admin::terminal::printable;
use redoubt_admin::{Result, error, printable_error};

use crate::ctl::Ctl;

const PLACEHOLDERS: [&str; 4] = ["{host}", "{port}", "{kind}", "{unit}"];

/// The words of `--command`, with their placeholders.
#[derive(Clone, Debug)]
pub struct Template(Vec<String>);

impl Template {
    pub fn parse(line: &str) -> Result<Template> {
        let words =
            redoubt_wire::quoting::split(line.as_bytes()).map_err(|_| "its quotes are not balanced")?;
        let words: Vec<String> =
            words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
        let in_braces = words
            .iter()
            .flat_map(|word| word.split('{').skip(1))
            .filter_map(|rest| Some(rest.split_once('}')?.0));
        let mut names =
            in_braces.filter(|name| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_lowercase()));
        match names.find(|name| !PLACEHOLDERS.contains(&format!("{{{name}}}").as_str())) {
            Some(name) => Err(error!("{{{name}}} is none of {}", PLACEHOLDERS.join(", "))),
            None if words.is_empty() => Err("it is empty".into()),
            None => Ok(Template(words)),
        }
    }

    /// The program and the arguments that restart this member.
    pub fn words_for(&self, member: &Member) -> Result<Vec<String>> {
        let port = member.address.port.to_string();
        let (kind, unit) = if !member.is_sentinel() {
            // The shipped unit `redoubt-node@NAME` reads `node-NAME.conf`.
            let file = std::path::Path::new(&member.info.config_file).file_stem();
            let name = file.and_then(|stem| stem.to_str()?.strip_prefix("node-"));
            ("node", format!("redoubt-node@{}", name.unwrap_or(&port)))
        } else {
            ("sentinel", "redoubt-sentinel".into())
        };
        let mut words = self.0.clone();
        for (placeholder, value) in
            PLACEHOLDERS.into_iter().zip([member.address.host.as_str(), &port, kind, &unit])
        {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:@".contains(&byte);
            for word in words.iter_mut().filter(|word| word.contains(placeholder)) {
                if value.starts_with('-') || !value.bytes().all(is_plain) {
                    return Err(printable_error!(
                        "{placeholder} would be {value:?} for {member}, which is not safe in a command. Leave it out."
                    ));
                }
                *word = word.replace(placeholder, value);
            }
        }
        Ok(words)
    }
}

/// A command as a line for people.
pub fn shown(words: &[String]) -> String {
    let quoted = |word: &String| {
        if word.is_empty() || word.contains(' ') { format!("{word:?}") } else { word.clone() }
    };
    printable(&words.iter().map(quoted).collect::<Vec<_>>().join(" "))
}

/// Runs a command to its end, for ten timeouts at most. Its output goes to standard error, which `--json` leaves free.
pub fn run(ctl: &Ctl, words: &[String]) -> Result {
    let line = shown(words);
    // A terminal is passed on for passwords. Other input may be the rest of a script, which ssh would swallow.
    let input = if std::io::stdin().is_terminal() { Stdio::inherit() } else { Stdio::null() };
    let lease = ctl.lease.as_ref().map(|lease| (redoubt_admin::deployment::lease::VARIABLE, &lease.name));
    let started =
        Command::new(&words[0]).args(&words[1..]).envs(lease).stdin(input).stdout(std::io::stderr()).spawn();
    let mut child = started.map_err(|error| format!("Cannot run `{line}`: {error}."))?;
    let start = std::time::Instant::now();
    let ended = ctl.wait(|| {
        match child.try_wait().map_err(|error| format!("Cannot wait for `{line}`: {error}."))? {
            None => {
                Ok(Some(format!("`{line}` had not ended after {:.1?}, and was killed.", start.elapsed())))
            }
            Some(status) if status.success() => Ok(None),
            Some(status) => Err(error!("`{line}` failed ({status}).")),
        }
    });
    // Killing fails only if the command has ended, and the wait then returns at once.
    drop((child.kill(), child.wait()));
    ended
}

#[cfg(test)]
mod tests {
    use redoubt_admin::link::Address;
    use redoubt_admin::link::info::Info;

    use super::*;

    fn words(line: &str, host: &str, info: &str) -> Result<Vec<String>> {
        let address = Address { host: host.into(), port: 7000 };
        Template::parse(line)?.words_for(&Member::new(address, Info::parse(info)))
    }

    #[test]
    fn a_unit_is_named_after_its_file_or_else_its_port() {
        for (info, unit) in [
            ("config_file:/etc/redoubt/node-shop.conf", "node redoubt-node@shop"),
            ("config_file:/etc/redis.conf", "node redoubt-node@7000"),
            ("sentinel_masters:1", "sentinel redoubt-sentinel"),
        ] {
            assert_eq!(
                words("ssh {host}:{port} '{kind} {unit}' {}", "::1", info).unwrap(),
                ["ssh", "::1:7000", unit, "{}"]
            );
        }
    }

    #[test]
    fn a_members_text_reaches_no_shell_and_is_no_option() {
        assert!(words("ssh {host}", "-V", "").is_err());
        assert!(words("ssh {host}", "a b", "").is_err());
        assert!(words("ssh a {unit}", "a", "config_file:/node-$x;y.conf").is_err());
        assert!(words("ssh {host}", "a", "config_file:/node-$x;y.conf").is_ok());
    }

    #[test]
    fn a_mistyped_command_is_refused() {
        for line in ["", "ssh {hots}", "ssh '{host}"] {
            assert!(Template::parse(line).is_err(), "{line}");
        }
    }
}
