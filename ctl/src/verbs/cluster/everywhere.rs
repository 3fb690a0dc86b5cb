//! `call` and `set-timeout`: the same command on every node. A failure on one node does not stop the command on the
//! others.

use std::os::unix::ffi::OsStrExt;

use redoubt_wire::resp::value::Value;
use serde_json::json;

use super::args::{Call, SetTimeout};
use super::survey::Survey;
use redoubt_admin::link::text;
use redoubt_admin::terminal::joined;
use redoubt_admin::{Admin, Result, error};

const MIN_NODE_TIMEOUT_MS: u64 = 100;

/// Runs the command on every node. An error reply is not a failure: a command with a key gets MOVED from most nodes.
pub(super) fn call(admin: &Admin, args: &Call) -> Result {
    let survey = Survey::take(admin, &args.entry)?;
    let is_meant = |is_master: bool| if is_master { !args.only_replicas } else { !args.only_masters };
    admin
        .out
        .say(format_args!(">>> Calling {}", joined(args.command.iter().map(|word| word.display()), " ")));
    if admin.stops_here() {
        return Ok(());
    }
    let command: Vec<&[u8]> = args.command.iter().map(|word| word.as_bytes()).collect();
    let mut missed = survey.absent.iter().filter(|node| is_meant(node.is_master)).count();
    let mut replies = serde_json::Map::new();
    for node in survey.nodes.iter().filter(|node| is_meant(node.is_master())) {
        match node.link.try_words(&command) {
            Ok(reply) => {
                admin.out.say(format_args!("{node}: {}", text(&reply)));
                replies.insert(node.to_string(), to_json(&reply));
            }
            Err(error) => {
                admin.out.say(format_args!("{node}: Failed! {error}"));
                missed += 1;
            }
        }
    }
    admin.out.record("replies", replies);
    if missed == 0 { Ok(()) } else { Err(error!("{missed} node(s) gave no reply.")) }
}

pub(super) fn set_timeout(admin: &Admin, args: &SetTimeout) -> Result {
    if args.milliseconds < MIN_NODE_TIMEOUT_MS {
        return Err(error!(
            "Setting a node timeout of less than {MIN_NODE_TIMEOUT_MS} milliseconds is a bad idea."
        ));
    }
    let survey = Survey::take(admin, &args.entry)?;
    admin.out.say(">>> Reconfiguring node timeout in every cluster node...");
    if admin.stops_here() {
        return Ok(());
    }
    let mut changed = Vec::new();
    for node in &survey.nodes {
        let set = node.link.call(format!("CONFIG SET cluster-node-timeout {}", args.milliseconds));
        let keep = |_| {
            node.link.call("CONFIG REWRITE").map_err(|error| error!("it holds until a restart only. {error}"))
        };
        match set.and_then(keep) {
            Ok(_) => {
                admin.out.say(format_args!("*** New timeout set for {node}"));
                changed.push(node.to_string());
            }
            Err(error) => admin.out.say(format_args!("ERR setting node-timeout for {node}: {error}")),
        }
    }
    let failed = survey.nodes.len() + survey.absent.len() - changed.len();
    admin.out.say(format_args!(">>> New node timeout set. {} OK, {failed} ERR.", changed.len()));
    admin.out.record("changed", changed);
    if failed == 0 {
        Ok(())
    } else {
        Err(error!("{failed} node(s) do not have the new timeout in their file."))
    }
}

fn to_json(reply: &Value) -> serde_json::Value {
    match reply {
        Value::Null | Value::NullArray => json!(null),
        Value::Integer(number) => json!(number),
        Value::Array(items) => items.iter().map(to_json).collect(),
        Value::Error(_) => json!({"error": text(reply)}),
        _ => json!(text(reply)),
    }
}
