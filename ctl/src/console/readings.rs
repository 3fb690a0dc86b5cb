//! The facts about a node that a survey lacks: its latency, its slow commands, and the slots that it is sending away.
//!
//! The nodes are asked one after the other, over links that stay open, so that no handshake counts as latency. The end
//! of such a link is also the first sign of a killed master.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_admin::deployment::{Member, Node};
use redoubt_admin::link::migrations::{self, Job};
use redoubt_admin::link::{Address, Link, strings, text};
use redoubt_admin::{Admin, Result};
use redoubt_engine::commands::COMMANDS;
use redoubt_wire::resp::value::Value;

use super::board::Board;

/// The most slow commands that are kept of a node.
const MOST_SLOW: usize = 10;
/// The time between two looks at whether a link has ended.
pub const GLANCE: Duration = Duration::from_millis(50);

pub struct Reading {
    /// The time from sending PING to its reply.
    pub round_trip: Duration,
    /// The latest slow commands, the newest first. `None` if the node refuses to show them.
    pub slow: Option<Vec<Slow>>,
    /// The entries of CLUSTER GETSLOTMIGRATIONS that run now, with this node as their source.
    pub exports: Vec<Job>,
}

/// An entry of the slow log, without its arguments.
pub struct Slow {
    pub time_ms: u64,
    pub duration_us: u64,
    /// The command's name from our own table. Any other name could be the secret of a `rename-command`.
    pub command: Option<&'static str>,
    /// The client's address.
    pub client: String,
}

/// Keeps the board's readings current. A node that does not answer has none.
pub fn follow(admin: &Admin, board: &Mutex<Board>) {
    let mut links = BTreeMap::<Address, Link>::new();
    loop {
        let (picture, mut earlier) = (board.lock().picture.clone(), std::mem::take(&mut links));
        for node in &picture.deployment.nodes {
            let address = &node.member.address;
            // The latest survey counts, or each node of a host that hangs would cost a timeout.
            if !board.lock().picture.deployment.member_at(address).is_some_and(Member::answers) {
                continue;
            }
            let open = || admin.connect_node(address);
            if let Ok(link) = earlier.remove(address).map_or_else(open, Ok)
                && let Ok(reading) = read(&link, node)
            {
                board.lock().readings.insert(address.clone(), reading);
                links.insert(address.clone(), link);
            }
        }
        board.lock().readings.retain(|address, _| links.contains_key(address));
        // The next round follows a survey, whose own questions would otherwise count as latency.
        let survey = board.lock().surveys;
        while board.lock().surveys == survey {
            let masters = picture.deployment.masters().map(|master| &master.member.address);
            if drop_closed(&mut links, masters) {
                board.lock().is_survey_due = true;
            }
            std::thread::sleep(GLANCE);
        }
    }
}

/// Drops the links to these members that have ended. Returns whether there were any.
fn drop_closed<'a>(links: &mut BTreeMap<Address, Link>, members: impl Iterator<Item = &'a Address>) -> bool {
    let count = links.len();
    for address in members {
        if links.get(address).is_some_and(Link::is_closed) {
            links.remove(address);
        }
    }
    links.len() < count
}

fn read(link: &Link, node: &Node) -> Result<Reading> {
    let asked_at = Instant::now();
    link.try_call("PING")?;
    let round_trip = asked_at.elapsed();
    let log = link.try_call(format!("SLOWLOG GET {MOST_SLOW}"))?;
    let slow = log.as_slice().map(|entries| entries.iter().take(MOST_SLOW).filter_map(slow).collect());
    let may_export = node.id.is_some() && node.acts_as_master();
    let exports = if may_export { migrations::running(link)? } else { Vec::new() };
    Ok(Reading { round_trip, slow, exports })
}

fn slow(entry: &Value) -> Option<Slow> {
    let [_, time_secs, duration_us, words, client, ..] = entry.as_slice()? else { return None };
    let number = |value: &Value| u64::try_from(value.as_integer()?).ok();
    let words = strings(words);
    let named = |count: usize| COMMANDS.find(&words.get(..count)?.join(&b'|'));
    Some(Slow {
        time_ms: number(time_secs)?.saturating_mul(1000),
        duration_us: number(duration_us)?,
        command: named(2).or_else(|| named(1)).map(|command| command.full_name.as_str()),
        client: text(client),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_masters_link_calls_for_one_survey() {
        let (master, limit) = (std::net::TcpListener::bind("127.0.0.1:0").unwrap(), Duration::from_secs(60));
        let address: Address = master.local_addr().unwrap().to_string().parse().unwrap();
        let mut links =
            [(address.clone(), Link::open(&address, &Default::default(), None, limit).unwrap())].into();
        let mut is_survey_due = || drop_closed(&mut links, [&address].into_iter());
        assert!(!is_survey_due());
        drop(master.accept().unwrap());
        let start = Instant::now();
        while !is_survey_due() {
            assert!(start.elapsed() < limit);
            std::thread::sleep(GLANCE);
        }
        assert!(!is_survey_due());
    }
}
