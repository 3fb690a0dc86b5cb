//! `config`, `user` and `password`: directives and users, which no member passes on to another.
//!
//! Each verb changes the running members and then has them write their files (`change.rs`). Before that it checks that
//! the members can still log in to each other afterwards (`logins.rs`).

mod change;
pub mod config;
pub mod dangers;
mod declare;
mod logins;
pub mod newcomer;
pub mod password;
mod renew;
mod rules;
pub mod user;

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::Path;

use redoubt_admin::access::{LONGEST_SECRET_BYTES, password_in};
use redoubt_admin::deployment::{Deployment, Member, by_value};
use redoubt_admin::terminal::joined;
use redoubt_admin::{Error, Result, error};
use serde_json::json;

use crate::ctl::Ctl;
use crate::table::{narrow_table, table};

/// The two kinds of member. Each has its own directives and users.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Nodes,
    Sentinels,
}

impl Kind {
    const BOTH: [Kind; 2] = [Kind::Nodes, Kind::Sentinels];

    fn of_flag(sentinels: bool) -> Kind {
        if sentinels { Kind::Sentinels } else { Kind::Nodes }
    }

    fn members(self, deployment: &Deployment) -> Vec<&Member> {
        match self {
            Kind::Nodes => deployment.node_members().collect(),
            Kind::Sentinels => deployment.sentinel_members().collect(),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Kind::Nodes => "nodes",
            Kind::Sentinels => "Sentinels",
        }
    }
}

/// A directive or a user, with the members of one kind that have each of its values.
struct Row<'a> {
    kind: Kind,
    name: String,
    values: BTreeMap<String, Vec<&'a Member>>,
}

impl<'a> Row<'a> {
    fn new(kind: Kind, name: &str, found: impl IntoIterator<Item = (&'a Member, String)>) -> Row<'a> {
        Row { kind, name: name.into(), values: by_value(found) }
    }

    fn differs(&self) -> bool {
        self.values.len() > 1
    }
}

/// Prints rows as a table, and records them under `field`.
fn show(ctl: &Ctl, deployment: &Deployment, field: &str, headings: [&str; 2], rows: &[Row<'_>]) {
    let (mut lines, mut objects) = (Vec::new(), Vec::new());
    for Row { kind, name, values } in rows {
        for (value, members) in values {
            let is_all = members.len() == kind.members(deployment).len();
            let place = if is_all { format!("all {}", kind.name()) } else { joined(members, " ") };
            lines.push(vec![
                name.clone(),
                if value.is_empty() { "\"\"".into() } else { value.clone() },
                place,
            ]);
            let members: Vec<String> = members.iter().map(ToString::to_string).collect();
            objects.push(
                json!({"name": name, "value": value, "on": kind.name().to_lowercase(), "members": members}),
            );
        }
    }
    if !lines.is_empty() && !ctl.out.is_json() {
        // A directive's value stays on its line, for scripts. A user's rules are a long list of words.
        let table = if field == "users" { narrow_table } else { table };
        ctl.out.say(table(&[headings[0], headings[1], "ON"], lines));
    }
    ctl.out.record(field, objects);
}

/// Names the members that `is_known` leaves out. Returns their number.
fn name_unknown(ctl: &Ctl, deployment: &Deployment, is_known: impl Fn(&Member) -> bool) -> usize {
    let unknown: Vec<&Member> = deployment.members().filter(|member| !is_known(member)).collect();
    for member in &unknown {
        ctl.out.warn(format!(
            "{member} is left out. {}",
            why_absent(member).as_deref().unwrap_or("It refuses to tell.")
        ));
    }
    ctl.out.record("left_out", unknown.iter().map(ToString::to_string).collect::<Vec<_>>());
    unknown.len()
}

/// The end of a `diff`, which says yes only if it has compared all members.
fn verdict(ctl: &Ctl, what: &str, differences: usize, left_out: usize) -> Result {
    match (differences, left_out) {
        (0, 0) => {
            ctl.out.say(format_args!("[OK] All members have the same {what}."));
            Ok(())
        }
        (0, _) => Err(Error::no(format_args!("The other members have the same {what}."))),
        _ => Err(Error::no(format_args!("The members differ in {differences} of their {what}."))),
    }
}

fn why_absent(member: &Member) -> Option<String> {
    member.absence.as_ref().map(|absence| absence.why().to_string())
}

/// Reads a secret from a file, or else from standard input. At a terminal it is typed twice, unseen.
fn read_secret(ctl: &Ctl, file: Option<&Path>, what: &str) -> Result<String> {
    let ask = || ctl.out.login(None, None, true).map(|login| login.password.unwrap_or_default());
    let secret = match file {
        Some(file) => password_in(file)?,
        None if std::io::stdin().is_terminal() => {
            ctl.out.say(format_args!(">>> Type {what}, twice."));
            let first = ask()?;
            if first != ask()? {
                return Err("The two are not the same.".into());
            }
            first
        }
        None => ask()?,
    };
    match secret.is_empty()
        || secret.contains(['\r', '\n', '\0'])
        || secret.len() as u64 > LONGEST_SECRET_BYTES
    {
        true => Err(error!("Give {what} as one line of text, of at most {LONGEST_SECRET_BYTES} bytes.")),
        false => Ok(secret),
    }
}
