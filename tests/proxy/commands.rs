//! The proxy's lists of commands, against the flags that a node reports.

use redoubt_harness::server::ServerSpec;
use redoubt_proxy::{Effect, effect_of};
use redoubt_wire::resp::value::Value;

use crate::line::{Line, text};
use crate::site::{ours, scratch};

#[tokio::test]
async fn only_reads_are_repeated_and_only_what_has_a_note_is_resumed() {
    let scratch = scratch();
    let node = ServerSpec::with_file("node", &ours().node, &[]).start(&scratch).await.unwrap();
    let mut line = Line::open(node.addr()).await;
    line.send("COMMAND").await;
    let (Value::Array(mut commands), mut wrong) = (line.try_read().await.unwrap(), Vec::new()) else {
        panic!()
    };
    assert!(commands.len() > 200);
    while let Some(command) = commands.pop() {
        let [name, _, flags, .., subcommands] = command.as_slice().unwrap() else { panic!("{command:?}") };
        if let Some(subcommands @ [_, ..]) = subcommands.as_slice() {
            commands.extend_from_slice(subcommands);
            continue;
        }
        let (name, flags) = (text(name), text(flags));
        if name.ends_with("|help") {
            continue;
        }
        let is_script = ["eval", "evalsha", "fcall", "publish", "spublish"].contains(&&*name);
        let has_note = (flags.contains("write") || is_script) && !["migrate", "pfdebug"].contains(&&*name);
        let is_right = match effect_of(&Vec::from_iter(name.split('|').map(str::as_bytes))) {
            Effect::None => !has_note,
            Effect::Write => has_note,
            Effect::Foreign => !has_note && !flags.contains("readonly"),
        };
        if !is_right {
            wrong.push(format!("{name} {flags}"));
        }
    }
    assert_eq!(wrong, [""; 0]);
}
