//! ACL: its subcommands. The rules and the longer replies are in [`crate::acl`].
//!
//! GENPASS, LOAD and SAVE need randomness or a file, so [`run`] checks their arguments and hands a [`Job`] back to the program.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Host;
use crate::acl::{Change, DEFAULT_USER, Denied, Log, User, Users, answers};
use crate::commands::spec::CommandSpec;
use crate::commands::{help, unknown_form};
use crate::resp::reply::Reply;

/// The parts of a node or Sentinel that the ACL command needs.
pub trait AclHost: Host {
    /// The user that the caller is logged in as.
    fn caller_user(&self) -> &User;

    /// All users, mutably. A call of [`AclHost::user_changed`] or [`AclHost::users_deleted`] follows each change.
    fn users_mut(&mut self) -> &mut Users;

    /// Gives a user's new rules to its clients, and closes those that are subscribed to a channel that is now denied.
    fn user_changed(&mut self, change: &Change);

    /// Closes the clients of these users. The caller still gets its reply.
    fn users_deleted(&mut self, users: &[Arc<User>]);

    /// The log of denials.
    fn log(&mut self) -> &mut Log;

    /// The present Unix time in ms.
    fn unix_ms(&self) -> i64;

    /// The file that `aclfile` names.
    fn file(&self) -> Option<&Path>;

    /// The command or subcommand that a client would run with these arguments, after `rename-command`.
    fn resolve(&self, call: &[&[u8]]) -> Option<&'static CommandSpec>;

    /// Checks a call of `spec` with a valid arity against the rules of `user`. Only a node's commands have keys.
    ///
    /// # Errors
    /// The part of the call that the rules deny.
    fn check(user: &User, spec: &CommandSpec, call: &[&[u8]]) -> Result<(), Denied>;
}

/// A subcommand that the program finishes and answers itself.
#[derive(Debug, PartialEq, Eq)]
pub enum Job {
    /// ACL GENPASS: generate a password.
    Genpass {
        /// The length of the password in hexadecimal digits.
        digits: usize,
    },
    /// ACL LOAD: load the users from the given file.
    Load(PathBuf),
    /// ACL SAVE: save the users to the given file.
    Save(PathBuf),
}

/// Runs the subcommand `spec` of ACL. It writes the reply, unless it returns a job.
///
/// # Errors
/// The text of the error reply.
pub fn run(
    host: &mut impl AclHost,
    spec: &CommandSpec,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Result<Option<Job>, String> {
    let optional = args.get(2).copied();
    match (spec.name, &args[2..]) {
        ("help", _) => help(&String::from_utf8_lossy(args[0]), answers::HELP.iter().copied(), reply),
        ("whoami", _) => reply.bulk(host.caller_user().name()),
        ("users", _) => answers::names(host.users(), reply),
        ("list", _) => answers::list(host.users(), reply),
        ("getuser", [name]) => answers::user(host.users().get(name).map(|user| &**user), reply),
        ("cat", [] | [_]) => answers::categories(host.users().catalog(), optional, reply)?,
        ("log", [] | [_]) => {
            let now_ms = host.unix_ms();
            answers::log(host.log(), optional, now_ms, reply)?;
        }
        ("dryrun", [user, call @ ..]) => dry_run(host, user, call, reply)?,
        ("setuser", [name, rules @ ..]) => {
            let change = host.users_mut().set(name, rules).map_err(|text| format!("ERR {text}"))?;
            host.user_changed(&change);
            reply.ok();
        }
        ("deluser", names) if names.contains(&DEFAULT_USER) => return Err(answers::DEFAULT_STAYS.into()),
        ("deluser", names) => {
            let deleted: Vec<_> = names.iter().filter_map(|name| host.users_mut().delete(name)).collect();
            if !deleted.is_empty() {
                host.users_deleted(&deleted);
            }
            reply.integer(deleted.len() as i64);
        }
        ("genpass", [] | [_]) => {
            return Ok(Some(Job::Genpass { digits: answers::password_digits(optional)? }));
        }
        ("load", _) => return Ok(Some(Job::Load(host.file().ok_or(answers::NO_FILE)?.into()))),
        ("save", _) => return Ok(Some(Job::Save(host.file().ok_or(answers::NO_FILE)?.into()))),
        _ => return Err(unknown_form(args)),
    }
    Ok(None)
}

/// ACL DRYRUN username command [arg …].
fn dry_run<H: AclHost>(host: &H, name: &[u8], call: &[&[u8]], reply: &mut Reply) -> Result<(), String> {
    let shown = String::from_utf8_lossy;
    let user = host.users().get(name).ok_or_else(|| format!("ERR User '{}' not found", shown(name)))?;
    let spec = host.resolve(call).ok_or_else(|| format!("ERR Command '{}' not found", shown(call[0])))?;
    let full_name = spec.full_name();
    if !spec.accepts(call.len()) {
        return Err(format!("ERR wrong number of arguments for '{full_name}' command"));
    }
    match H::check(user, spec, call) {
        Ok(()) => reply.ok(),
        Err(denied) => reply.bulk(denied.full_text(user, &full_name, call).as_bytes()),
    }
    Ok(())
}
