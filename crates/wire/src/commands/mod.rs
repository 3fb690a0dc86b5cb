//! Descriptions of commands: names, arities, flags, keys, documentation, and the replies of COMMAND that follow from
//! them. The program that has a command implements it.

pub mod client_help;
pub mod introspection;
pub mod keys;
pub mod spec;
pub mod table;

use crate::resp::reply::Reply;

/// Writes the reply to HELP of the command `name`: a header, `lines`, and how to get help again.
pub fn help<'a>(name: &str, lines: impl ExactSizeIterator<Item = &'a str>, reply: &mut Reply) {
    reply.array(lines.len() + 3);
    reply
        .simple(&format!("{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:", name.to_uppercase()));
    lines.for_each(|line| reply.simple(line));
    reply.simple("HELP");
    reply.simple("    Print this help.");
}

/// The error of a subcommand with arguments that it does not take; `args` is the whole call.
pub fn unknown_form(args: &[&[u8]]) -> String {
    let container = String::from_utf8_lossy(args[0]).to_uppercase();
    let sub =
        args.get(1).map_or_else(Default::default, |sub| String::from_utf8_lossy(&sub[..sub.len().min(128)]));
    format!("ERR unknown subcommand or wrong number of arguments for '{sub}'. Try {container} HELP.")
}
