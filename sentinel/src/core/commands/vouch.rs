//! SENTINEL VOUCH: the query of the agents of virtual IPs, which `core::vouch` answers.

use redoubt_wire::resp::number::parse_integer;

use super::change::refuse;
use super::{Answer, Call};
use crate::core::Core;
use crate::core::agents::Report;

/// The maximum length of a word in a report.
const LONGEST_WORD: usize = 255;
/// The number of virtual IPs that are kept of a report.
const MOST_ADDRESSES: usize = 1024;

/// Reads the words after REPORT. Further words are left to later versions.
fn parse_report(words: &[String]) -> Option<Report> {
    let is_word = |word: &String| {
        (1..=LONGEST_WORD).contains(&word.len()) && !word.contains(|c: char| c.is_control() || c == ' ')
    };
    let [state, interface, rest @ ..] = words else { return None };
    if !words.iter().take(3).all(is_word) {
        return None;
    }
    let better_interface = rest.first().filter(|name| *name != "-").cloned();
    let addresses = rest.get(1).into_iter().flat_map(|list| list.split(',')).take(MOST_ADDRESSES);
    let addresses = addresses.map(|ip| ip.parse().ok()).collect::<Option<_>>()?;
    let lapse_ms = rest.iter().skip(2).find_map(|word| word.strip_prefix("lapse=")?.parse().ok());
    let is_routed = rest.iter().skip(2).any(|word| word == "routed");
    Some(Report {
        state: state.clone(),
        interface: interface.clone(),
        better_interface,
        addresses,
        lapse_ms,
        is_routed,
    })
}

impl Core {
    /// SENTINEL VOUCH. Replies `vouched`, the config epoch, and the milliseconds since another address of this master
    /// was vouched for; or `refused`, the config epoch, and the reason: a code, its detail, and a sentence. With
    /// RELEASE, by which the asking host says that it holds nothing any more, replies OK. So it does with REPORT
    /// (`core::agents`), where the host may list all its addresses.
    pub(super) fn vouch_command(&mut self, call: &mut Call) -> Answer {
        let [host, port] = [1, 2].map(|i| call.args[i].clone());
        let (releases, report) = match &call.args[3..] {
            [] => (false, None),
            [word] if word.eq_ignore_ascii_case("release") => (true, None),
            [word, words @ ..] if word.eq_ignore_ascii_case("report") => match parse_report(words) {
                None => {
                    return refuse(
                        call,
                        "REPORT takes a state and interfaces of at most 255 bytes each, then IP addresses",
                    );
                }
                report => (false, report),
            },
            _ => return refuse(call, "syntax error"),
        };
        let Some(m) = self.named(call) else { return Answer::Now };
        let Some(port) = parse_integer(port.as_bytes()).and_then(|port| u16::try_from(port).ok()) else {
            return refuse(call, "value is not an integer or out of range");
        };
        if let Some(report) = report {
            self.host_reported(m, &host, port, report, call.now);
            call.reply.ok();
            return Answer::Now;
        }
        if releases {
            self.released(m, &host, port, call.client);
            call.reply.ok();
            return Answer::Now;
        }
        let answer = self.vouch(m, &host, port, call.client, call.now);
        let reply = &mut call.reply;
        reply.array(3);
        reply.bulk(if answer.is_ok() { b"vouched" } else { b"refused" });
        reply.integer(self.masters[m].config_epoch as i64);
        match answer {
            Ok(since_other_ms) => reply.integer(since_other_ms as i64),
            Err(why) => reply.bulk(why.as_bytes()),
        }
        Answer::Now
    }
}
