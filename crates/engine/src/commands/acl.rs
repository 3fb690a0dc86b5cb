//! ACL: users, their permissions, and the log of denials.
//!
//! A Sentinel has the same subcommands, so their handler is in [`redoubt_wire::session::acl`]. The engine has neither files
//! nor secure randomness: ACL LOAD, SAVE and GENPASS leave holes.

use redoubt_wire::resp::reply::Reply;
use redoubt_wire::session::acl::{self, Job};

use super::help::container;
use super::{Cx, Row, table};
use crate::error::{CommandError, Handled};
use crate::request::Task;

/// This file's rows of the command table: each command's spec and handler.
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

/// Handles every subcommand of ACL.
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

#[cfg(test)]
mod tests;
