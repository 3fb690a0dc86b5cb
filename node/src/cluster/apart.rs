//! `start-apart` in a cluster: makes a copy of `nodes.conf` and `nodes.conf.insync` the files of another cluster.
//!
//! Slots, roles and in-sync records stay. All nodes get new ids, which the original ignores wherever it meets them, and lose
//! their addresses. They then find each other through `cluster-seeds`, as after a change of all addresses.

use redoubt_cluster::id::NodeId;
use redoubt_cluster::message::Flags;
use redoubt_cluster::nodes_conf::{NodeLine, NodesConf};
use redoubt_engine::config::Config;
use redoubt_history::Journal;
use redoubt_wire::directives::declared::home::id_apart;
use redoubt_wire::input;

use super::file::NodesFile;

/// This node's line in `nodes.conf`, if that can be read.
pub fn stored_self(config: &Config) -> Option<NodeLine> {
    let bytes = input::read(&config.dir.join(&config.cluster_config_file)).ok()?;
    NodesConf::parse(&String::from_utf8_lossy(&bytes), config.tls_cluster).ok()?.myself().cloned()
}

/// Rewrites both files. Returns whether there was an original to forget.
pub fn forget_original(config: &Config, knows_home: bool) -> Result<bool, String> {
    let file = NodesFile::open(&config.dir.join(&config.cluster_config_file))?;
    // The node's history is not open yet. A damaged file is kept, and `status` reports it.
    let history = Journal::default();
    let records = file.read_records(&history)?;
    let Some(mut conf) = file.read_nodes(config.tls_cluster, super::has_data(config), &history)? else {
        return Ok(false);
    };
    let rename = |id: NodeId| {
        NodeId::parse(id_apart(id.as_str(), &config.start_apart).as_bytes()).expect("an id keeps its form")
    };
    let has_had_name = conf.nodes.iter().any(|node| rename(node.id) == node.id);
    // The node has started apart before, and has lost the note of that with its state file.
    if has_had_name && !knows_home {
        return Ok(false);
    }
    // A start apart that was cut short has left no address.
    if has_had_name && conf.nodes.iter().any(|node| !node.ip.is_empty()) {
        return Err("This copy would get the ids of its original, which once started apart under the same name. Choose another name for 'start-apart', or with Helm another namespace. If this member has merely moved, remove 'start-apart' instead.".into());
    }
    if conf.nodes.len() > 1 && config.cluster_seeds.is_empty() {
        return Err("This copy cannot start apart, since its nodes would not find each other. Give each of them 'cluster-seeds HOST:PORT ...' with the copy's own addresses.".into());
    }
    conf.nodes.retain(|node| !node.flags.any(Flags::HANDSHAKE));
    for node in &mut conf.nodes {
        (node.id, node.master) = (rename(node.id), node.master.map(rename));
        (node.ip, node.hostname) = Default::default();
        (node.tcp_port, node.tls_port, node.bus_port) = (0, 0, 0);
        for (_, partner) in node.migrating.iter_mut().chain(&mut node.importing) {
            *partner = rename(*partner);
        }
    }
    if let Some(records) = records {
        file.write_records(&records.text_with_ids(rename))?;
    }
    file.write(&conf.to_text()).map(|()| true)
}
