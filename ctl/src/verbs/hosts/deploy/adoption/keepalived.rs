//! Finds out which of keepalived's addresses belongs to which group. No I/O.
//!
//! An instance of VRRP belongs to the one group whose name or port it mentions, itself or in the scripts that it tracks.
//! Failing that, it belongs to the one group whose master has the address now, provided that it mentions Redis at all.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::kept::Losses;
use crate::folder::Result;
use crate::folder::blueprint::VirtualIp;

/// The words for what keepalived takes away when it stops, and no agent brings back.
const FURTHER_WORK: [&str; 7] = [
    "virtual_server",
    "virtual_routes",
    "virtual_rules",
    "static_ipaddress",
    "static_routes",
    "static_rules",
    "use_vmac",
];
/// An instance without one of these words may serve another program, and be on a master's host by chance.
const SERVERS: [&str; 3] = ["redis", "valkey", "redoubt"];

/// A group under Sentinels.
pub struct Candidate<'a> {
    pub name: &'a str,
    pub port: u16,
    /// The addresses that its master's host has now.
    pub addresses: &'a [IpAddr],
}

/// A block at the top of the file, such as `vrrp_instance NAME { … }`.
struct Block {
    kind: String,
    name: String,
    words: Vec<String>,
    addresses: Vec<VirtualIp>,
}

/// The address of each group that has one in these files. `chosen` has those that the operator has named.
pub fn assign(
    texts: &[&str],
    groups: &[Candidate<'_>],
    mut chosen: BTreeMap<String, VirtualIp>,
) -> Result<BTreeMap<String, VirtualIp>> {
    let fix = "Pass --vip GROUP=ADDRESS for it, or --keep-keepalived to leave all addresses with keepalived.";
    for blocks in texts.iter().map(|text| blocks(text)) {
        if let Some(word) = all_words(&blocks).find(|word| FURTHER_WORK.contains(word)) {
            return Err(format!(
                "keepalived has `{word}`, which no agent takes over. Pass --keep-keepalived."
            ));
        }
        for instance in blocks.iter().filter(|block| block.kind == "vrrp_instance") {
            let tracked =
                blocks.iter().filter(|it| it.kind == "vrrp_script" && instance.words.contains(&it.name));
            let words = tracked.chain([instance]).flat_map(|block| block.words.iter().chain([&block.name]));
            let parts = Vec::from_iter(
                words.flat_map(|word| word.split(|it: char| !it.is_ascii_alphanumeric()).chain([&**word])),
            );
            let is_named = |group: &&Candidate<'_>| {
                parts
                    .iter()
                    .any(|part| part.eq_ignore_ascii_case(group.name) || *part == group.port.to_string())
            };
            for ip in &instance.addresses {
                if chosen.values().any(|it| it.address == ip.address) {
                    continue;
                }
                let mut fitting = Vec::from_iter(groups.iter().filter(is_named));
                let is_server = |part: &&str| SERVERS.iter().any(|it| part.to_lowercase().contains(it));
                if fitting.is_empty() && parts.iter().any(is_server) {
                    fitting.extend(groups);
                }
                // An address that is not with a group's master follows something else.
                fitting.retain(|group| group.addresses.contains(&ip.address));
                match fitting[..] {
                    [group] if !chosen.contains_key(group.name) => {
                        drop(chosen.insert(group.name.into(), ip.clone()))
                    }
                    _ => {
                        return Err(format!(
                            "keepalived has the address {}, and no one group fits it. {fix}",
                            ip.address
                        ));
                    }
                }
            }
        }
    }
    Ok(chosen)
}

/// Notes the scripts that keepalived calls at a change of its state.
pub fn note_scripts(text: &str, losses: &mut Losses) {
    for word in all_words(&blocks(text)).filter(|word| *word == "notify" || word.starts_with("notify_")) {
        let last_run = match word {
            "notify" | "notify_stop" => {
                " It runs once more when keepalived stops, so it must not touch a server then."
            }
            _ => "",
        };
        losses.insert(format!("keepalived's `{word}` has no successor.{last_run}"));
    }
}

fn all_words(blocks: &[Block]) -> impl Iterator<Item = &str> {
    blocks.iter().flat_map(|block| block.words.iter().chain([&block.kind])).map(String::as_str)
}

fn blocks(text: &str) -> Vec<Block> {
    let (mut all, mut path) = (Vec::<Block>::new(), Vec::<String>::new());
    let (mut before, mut interface) = (Vec::<String>::new(), None);
    for line in text.lines() {
        let line = line.split(['#', '!']).next().unwrap_or_default().replace('{', " { ").replace('}', " } ");
        let words = Vec::from_iter(line.split_whitespace());
        for (at, &word) in words.iter().enumerate() {
            match (word, all.last_mut().filter(|_| !path.is_empty())) {
                ("{", None) => {
                    // The head of a block is its kind, and mostly a name.
                    let is_kind = |it: &String| it.starts_with("vrrp_") || FURTHER_WORK.contains(&&**it);
                    let start = before.iter().rposition(is_kind);
                    let mut head = before.drain(..).skip(start.unwrap_or(0));
                    let (kind, name) = (head.next().unwrap_or_default(), head.next().unwrap_or_default());
                    all.push(Block { kind, name, words: Vec::new(), addresses: Vec::new() });
                    (path, interface) = (vec![String::new()], None);
                }
                ("{", Some(block)) => path.push(block.words.last().cloned().unwrap_or_default()),
                ("}", _) => drop(path.pop()),
                (_, None) => before.push(word.into()),
                (_, Some(block)) => {
                    if block.words.last().is_some_and(|last| last == "interface") && path.len() == 1 {
                        interface = Some(word.to_owned());
                    }
                    let is_first = at == 0 || words[at - 1] == "{";
                    if is_first && path.last().is_some_and(|it| it.starts_with("virtual_ipaddress")) {
                        let device = words[at..]
                            .windows(2)
                            .find(|pair| pair[0] == "dev")
                            .map(|pair| pair[1].to_owned());
                        block.addresses.extend(VirtualIp::parse(word, device.or(interface.clone())));
                    }
                    block.words.push(word.into());
                }
            }
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "! Ours.\r\nglobal_defs { router_id a }\r\n\
        vrrp_script one\n{\n script \"/bin/is-master -p 6380\" # not 6379\n}\n\
        vrrp_instance VI_1 {\n interface eth0\n track_script { one }\n virtual_ipaddress {\n  10.0.0.101/24\n }\n}\n\
        vrrp_instance VI_Redis { virtual_ipaddress { 10.0.0.100 dev eth1 } }\n";

    fn assigned(text: &str, held: [&str; 2]) -> Result<String> {
        let held = held.map(|list| Vec::from_iter(list.split_whitespace().map(|it| it.parse().unwrap())));
        let groups = [("queues", 6379, &held[0]), ("cache", 6380, &held[1])]
            .map(|(name, port, addresses)| Candidate { name, port, addresses });
        let all = assign(&[text, text], &groups, BTreeMap::new())?;
        Ok(all.iter().map(|(name, ip)| format!("{name} {} {:?};", ip.address, ip.interface)).collect())
    }

    #[test]
    fn an_address_goes_to_the_group_that_its_script_names_or_whose_master_alone_has_it() {
        let all = assigned(FILE, ["10.0.0.100 10.0.0.101", "10.0.0.101"]).unwrap();
        assert_eq!(all, r#"cache 10.0.0.101 Some("eth0");queues 10.0.0.100 Some("eth1");"#);
    }

    #[test]
    fn keepalived_stays_if_it_does_anything_else() {
        let both = "10.0.0.100 10.0.0.101";
        assert!(assigned(FILE, [both, both]).unwrap_err().contains("10.0.0.100"));
        assert!(assigned(FILE, [both, ""]).unwrap_err().contains("10.0.0.101"));
        for (text, cause) in [
            (format!("{FILE}virtual_server 10.0.0.9 80 {{ }}"), "virtual_server"),
            (format!("include more\nstatic_ipaddress {{ 10.0.0.9 }}\n{FILE}"), "static_ipaddress"),
            (
                FILE.replace(" interface eth0", " virtual_routes { 10.1.0.0/16 via 10.0.0.9 }"),
                "virtual_routes",
            ),
            (FILE.replace("VI_Redis", "web"), "10.0.0.100"),
        ] {
            assert!(assigned(&text, ["10.0.0.100", "10.0.0.101"]).unwrap_err().contains(cause), "{text}");
        }
    }

    #[test]
    fn a_script_that_runs_when_keepalived_stops_is_named() {
        let mut losses = Losses::new();
        note_scripts(
            &format!("# notify_master /a\nglobal_defs {{ notification_email {{ a }} }}\n{FILE}"),
            &mut losses,
        );
        assert!(losses.is_empty());
        note_scripts(&FILE.replace(" interface eth0", " notify_stop /b"), &mut losses);
        assert!(losses.first().unwrap().contains("`notify_stop` has no successor. It runs once more"));
    }
}
