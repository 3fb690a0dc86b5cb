//! The users of a node that joins a deployment. It gets the members' users before it can become a master, since
//! applications would be locked out otherwise.

use std::collections::BTreeSet;

use redoubt_admin::deployment::findings::settings::comparable_rules;
use redoubt_admin::deployment::{Member, field};
use redoubt_admin::link::{Link, users};
use redoubt_admin::terminal::{joined, printable};
use redoubt_admin::{Result, error};

use super::change::save_users_file;
use super::rules;
use crate::ctl::Ctl;

/// The users of `master`, with their rules, that the node at `link` lacks or has with other rights.
///
/// # Errors
/// The node has a user that the master lacks, or that has other passwords there: a revoked password would open the
/// node's copy of the data.
pub fn lacking<'a>(link: &Link, master: &'a Member) -> Result<Vec<(&'a str, &'a str)>> {
    fn ways_in(rules: &str) -> BTreeSet<&str> {
        rules.split(' ').filter(|word| word.starts_with('#') || matches!(*word, "on" | "nopass")).collect()
    }
    let (Some(wanted), Some(own)) = (&master.users, users(&link.try_call("ACL LIST")?)) else {
        return Ok(Vec::new());
    };
    let stale = own.iter().filter(|(name, rules)| ways_in(rules) != ways_in(field(wanted, name)));
    let stale = joined(stale.map(|(name, _)| name), ", ");
    if !stale.is_empty() {
        return Err(error!(
            "These users of node {} have other passwords on {master}, or are off or missing on one of the two: {}. Make the \
             node's `user` lines agree with the master's ACL LIST, and restart it. The folder of `init` needs the new passwords too.",
            link.address,
            printable(&stale)
        ));
    }
    let differing =
        wanted.iter().filter(|(name, rules)| comparable_rules(rules) != comparable_rules(field(&own, name)));
    Ok(differing.map(|(name, rules)| (name.as_str(), rules.as_str())).collect())
}

/// Gives the node at `link` the users of `master`, and has it write them to its file.
pub fn copy_users(ctl: &Ctl, link: &Link, master: &Member) -> Result {
    let lacking = lacking(link, master)?;
    for (name, rules) in &lacking {
        let rules = rules::anew(rules)?;
        let words = ["ACL", "SETUSER", name].into_iter().chain(rules.iter().map(String::as_str));
        link.call_words(&words.map(str::as_bytes).collect::<Vec<_>>())?;
    }
    if !lacking.is_empty()
        && !save_users_file(link)?
        && let Err(error) = link.call("CONFIG REWRITE")
    {
        ctl.out.say(format_args!("*** The copied users are not in the node's file. {}", printable(&error)));
    }
    Ok(())
}
