//! `simulate`: estimates the cost of the cluster bus for a given cluster size. It needs no node.

use redoubt_cluster::scale::{self, Figures};

use super::args::Simulate;
use redoubt_admin::{Admin, Result};

pub(super) fn run(admin: &Admin, args: &Simulate) -> Result {
    let out = &admin.out;
    out.say(format_args!(
        ">>> Without in-sync sets: what each node sends, and how long after a master's loss all agree (node timeout {} ms)",
        args.node_timeout_ms
    ));
    out.say("nodes  messages/s      kB/s  failed, ms  replaced, ms");
    let mut all = Vec::new();
    for &nodes in &args.nodes {
        let figures = scale::measure(nodes.into(), args.node_timeout_ms)?;
        let Figures { messages_per_s, bytes_per_s, agreed_ms, replaced_ms, .. } = figures;
        out.say(format_args!(
            "{nodes:5} {messages_per_s:11.1} {:9.1} {agreed_ms:11} {replaced_ms:13}",
            bytes_per_s / 1000.0
        ));
        all.push(figures);
    }
    out.record("figures", all);
    Ok(())
}
