//! The reply to HELP of a command with subcommands, and the row of such a command itself.

use redoubt_wire::resp::reply::Reply;

use super::Cx;
use crate::error::{CommandError, Handled, wrong_arity};

/// Writes the HELP reply of the container command that `args[0]` names.
pub fn help(args: &[&[u8]], lines: &[&str], reply: &mut Reply) -> Handled {
    redoubt_wire::commands::help(&String::from_utf8_lossy(args[0]), lines.iter().copied(), reply);
    Ok(())
}

/// The handler of a container command, which is only reached without a subcommand.
pub fn container(cx: &mut Cx<'_>, _args: &[&[u8]], _reply: &mut Reply) -> Handled {
    Err(wrong_arity(&cx.command.full_name))
}

/// The error of a subcommand with arguments that it does not take.
pub fn unknown_form(args: &[&[u8]]) -> CommandError {
    CommandError::new(redoubt_wire::commands::unknown_form(args))
}
