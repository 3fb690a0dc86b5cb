//! SENTINEL TRUST: another Sentinel challenges us, and then proves itself. Both steps come before it logs in.

use super::change::refuse;
use super::{Answer, Call};
use crate::core::Core;
use crate::core::trust::NO_PROOF;

impl Core {
    pub(super) fn trust_command(&mut self, call: &mut Call) -> Answer {
        let args = std::mem::take(&mut call.args);
        match args.as_slice() {
            [verb, host, port, nonce] if verb.eq_ignore_ascii_case("challenge") => {
                match self.answer_challenge(call.client, [host, port, nonce].map(String::as_str)) {
                    Ok(parts) => {
                        call.reply.array(parts.len());
                        parts.iter().for_each(|part| call.reply.bulk(part.as_bytes()));
                    }
                    Err(why) => return refuse(call, why),
                }
            }
            [verb, id, signature] if verb.eq_ignore_ascii_case("proof") => {
                if !self.take_proof(call.client, id, signature, call.now) {
                    return refuse(call, "The proof does not fit this Sentinel's 'sentinel trust-secret'");
                }
                call.reply.ok();
            }
            _ => return refuse(call, "syntax error"),
        }
        Answer::Now
    }

    /// Whether the client may not act as a Sentinel because it has not proved to be one. If so, writes the error reply.
    pub(super) fn refuses_unproven(&self, call: &mut Call) -> bool {
        let refuses = !self.trusts_client(call.client);
        if refuses {
            call.reply.error(NO_PROOF);
        }
        refuses
    }
}
