//! ACL: users, what they may do, and what they were denied.
//!
//! A Sentinel has the same subcommands, so their handler is in [`redoubt_wire::session::acl`]. The engine has neither files
//! nor secure randomness: ACL LOAD, SAVE and GENPASS leave holes.

use std::path::Path;
use std::sync::Arc;

use redoubt_wire::acl::{Change, Denied, Log, User, Users};
use redoubt_wire::resp::reply::Reply;
use redoubt_wire::session::acl::{self, AclHost, Job};

use super::help::container;
use super::spec::CommandSpec;
use super::{COMMANDS, Cx, Row, table};
use crate::error::{CommandError, Handled};
use crate::request::Task;

/// The rows of this family.
pub const ROWS: &[Row] = &[
    (&table::ACL, container),
    (&table::ACL_CAT, run),
    (&table::ACL_DELUSER, run),
    (&table::ACL_DRYRUN, run),
    (&table::ACL_GENPASS, run),
    (&table::ACL_GETUSER, run),
    (&table::ACL_HELP, run),
    (&table::ACL_LIST, run),
    (&table::ACL_LOAD, run),
    (&table::ACL_LOG, run),
    (&table::ACL_SAVE, run),
    (&table::ACL_SETUSER, run),
    (&table::ACL_USERS, run),
    (&table::ACL_WHOAMI, run),
];

/// Every subcommand of ACL.
fn run(cx: &mut Cx<'_>, args: &[&[u8]], reply: &mut Reply) -> Handled {
    let spec = cx.command.spec;
    match acl::run(cx, spec, args, reply).map_err(CommandError::new)? {
        Some(Job::Genpass { digits }) => cx.pend(Task::Genpass { digits }, reply),
        Some(Job::Load(file)) => cx.pend(Task::AclLoad { file }, reply),
        Some(Job::Save(file)) => cx.pend(Task::AclSave { file }, reply),
        None => {}
    }
    Ok(())
}

impl AclHost for Cx<'_> {
    fn caller_user(&self) -> &User {
        self.session.user()
    }

    fn users_mut(&mut self) -> &mut Users {
        &mut self.engine.acl.users
    }

    fn user_changed(&mut self, change: &Change) {
        self.engine.user_changed(Some(self.session), change);
    }

    fn users_deleted(&mut self, users: &[Arc<User>]) {
        self.engine
            .close_clients_of(self.session, |user| users.iter().any(|gone| gone.name() == user.name()));
    }

    fn log(&mut self) -> &mut Log {
        &mut self.engine.acl.log
    }

    fn unix_ms(&self) -> i64 {
        self.now_ms()
    }

    fn file(&self) -> Option<&Path> {
        self.engine.config.aclfile.as_deref()
    }

    fn resolve(&self, call: &[&[u8]]) -> Option<&'static CommandSpec> {
        COMMANDS.resolve(call).ok().map(|command| command.spec)
    }

    fn check(user: &User, spec: &CommandSpec, call: &[&[u8]]) -> Result<(), Denied> {
        COMMANDS.find(spec.full_name().as_bytes()).ok_or(Denied::Command)?.check(user, call)
    }
}

#[cfg(test)]
mod tests;
