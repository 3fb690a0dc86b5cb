//! MODULE LIST, by which clients and dashboards ask what a server can do. A node loads no modules.

use redoubt_wire::resp::reply::Reply;

use super::help::{container, help};
use super::{Cx, Row, table};
use crate::error::Handled;

/// This file's rows of the command table: each command's spec and handler.
pub const ROWS: &[Row] = &[
    (&table::MODULE, container),
    (&table::MODULE_HELP, |_, args, reply| help(args, HELP, reply)),
    (&table::MODULE_LIST, list),
];

const HELP: &[&str] = &["LIST", "    List the loaded modules. This server loads none."];

/// MODULE LIST.
fn list(_cx: &mut Cx<'_>, _args: &[&[u8]], reply: &mut Reply) -> Handled {
    reply.array(0);
    Ok(())
}
