//! SENTINEL INSYNC: operators inspect a master's in-sync set, and Sentinels agree on it.

use redoubt_wire::resp::reply::Reply;

use super::change::refuse;
use super::show::Fields;
use super::{Answer, Call};
use crate::core::Core;
use crate::core::insync::Report;

impl Core {
    pub(super) fn insync(&mut self, call: &mut Call) -> Answer {
        let Some(m) = self.named(call) else { return Answer::Now };
        if call.args.len() > 1 && self.refuses_unproven(call) {
            return Answer::Now;
        }
        let grants = match &call.args[1..] {
            [] => {
                Fields(self.set_fields(m, call.now)).write(&mut call.reply);
                return Answer::Now;
            }
            [verb, epoch] if verb.eq_ignore_ascii_case("stranded") => {
                let master = &self.masters[m];
                call.reply.integer(
                    (epoch.parse() == Ok(master.config_epoch) && master.stranding.is_found()).into(),
                );
                return Answer::Now;
            }
            [verb, report] => {
                Report::parse(report).and_then(|report| self.requested(m, verb, report, call.now))
            }
            _ => None,
        };
        let Some(grants) = grants else { return refuse(call, "syntax error") };
        let report = self.report(m).to_string();
        let write = |reply: &mut Reply, grants: bool| {
            reply.array(2);
            reply.integer(grants.into());
            reply.bulk(report.as_bytes());
        };
        write(&mut call.reply, grants);
        if !grants {
            return Answer::Now;
        }
        let mut unsaved = Reply::new(call.reply.protocol);
        write(&mut unsaved, false);
        Answer::Vote(self.masters[m].vote_seq, unsaved.buf)
    }
}
