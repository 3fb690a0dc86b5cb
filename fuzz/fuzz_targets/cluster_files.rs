//! `nodes.conf` and `nodes.conf.insync` are read or refused, and what a node writes of the first can be read again.

#![no_main]

use libfuzzer_sys::fuzz_target;
use redoubt_cluster::insync::Records;
use redoubt_cluster::nodes_conf::NodesConf;

fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let _ = Records::parse(&text);
    for tls in [false, true] {
        if let Ok(read) = NodesConf::parse(&text, tls) {
            NodesConf::parse(&read.to_text(), tls).unwrap();
        }
    }
});
