//! The keys by which a restore or a move says that a deployment's data are not complete yet.
//!
//! They lie among the data, so they outlast the verb, failovers and restarts exactly as far as its other writes do.

use std::time::Duration;

use redoubt_wire::resp::value::Value;
use redoubt_wire::slots::key_slot;

use crate::deployment::{Deployment, Node};
use crate::link::{Link, text};
use crate::{Admin, Result};

/// A string with the path of the source, from just before a restore deletes keys until its last check.
pub const RESTORE: &str = "redoubtctl-restore:source";
/// The hash in which a move keeps its record. The field `source` begins with the name of its source.
pub const MOVE: &str = "redoubtctl-move:about";
/// The warning for a source that holds [`MOVE`].
pub const HAS_DEFERRED_TIMES: &str = "These data were saved while a move into them was under way. They may lack keys, and no \
                                      key expires until `redoubtctl move FROM TO --abandon` has given it its true time.";
/// The warning for a source that holds [`RESTORE`].
pub const HAS_PART_OF_A_RESTORE: &str =
    "These data were saved while a restore was unfinished, and may lack keys.";
/// The longest wait for a mark. A master that holds replies back has findings of its own.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The work on a deployment's data that has begun and not ended.
#[derive(Clone, Debug, Default)]
pub struct Unfinished {
    /// The folder or file that is being restored.
    pub restore_from: Option<String>,
    /// The deployment or file from which keys are being moved here.
    pub move_from: Option<String>,
}

impl Deployment {
    /// The master that owns a key's slot.
    pub fn owner_of(&self, key: &str) -> Option<&Node> {
        self.masters().find(|master| self.shards[master.shard].slots.contains(key_slot(key.as_bytes())))
    }
}

impl Admin {
    /// Reads the marks. A mark whose master serves no client now counts as absent.
    ///
    /// # Errors
    /// A master that serves does not show its mark.
    pub fn unfinished(&self, deployment: &Deployment) -> Result<Unfinished> {
        let serves = |master: &&Node| {
            let is_waiting = matches!(master.member.info.get("insync_state"), "waiting" | "stalled");
            let is_up = master.cluster.as_ref().is_none_or(|view| view.is_up);
            master.acts_as_master() && is_up && !is_waiting && master.member.info.get("loading") != "1"
        };
        let ask = |key: &str, line: String| -> Result<Option<String>> {
            let Some(master) = deployment.owner_of(key).filter(serves) else { return Ok(None) };
            let (address, timeout) = (&master.member.address, self.timeout.min(TIMEOUT));
            let reply =
                Link::open_if_allowed(address, &[&self.login], self.tls.as_ref(), timeout)?.call(line)?;
            Ok((reply != Value::Null).then(|| text(&reply)))
        };
        Ok(Unfinished {
            restore_from: ask(RESTORE, format!("GET {RESTORE}"))?,
            move_from: ask(MOVE, format!("HGET {MOVE} source"))?.map(|names| first_name(&names).to_owned()),
        })
    }

    /// Fails if a backup would pass off the data of an unfinished restore as whole. Warns of a move, which may last for
    /// days beside data that need their backups.
    pub fn demand_finished(&self, deployment: &Deployment) -> Result {
        let warn =
            |text: String| self.out.say(format_args!("[WARNING] {}", crate::terminal::printable(&text)));
        match self.unfinished(deployment) {
            Ok(Unfinished { restore_from: Some(source), .. }) => {
                return Err(crate::error!(
                    "The restore of {} has not ended, so the backup would lack keys. Wait for it, or run it again. To keep \
                     the data as they are, run `DEL {RESTORE}`.",
                    crate::terminal::printable(&source)
                ));
            }
            Ok(Unfinished { move_from: Some(source), .. }) => warn(format!(
                "A move from {source} is under way. The backup may lack keys, and after its restore no key expires until \
                 `redoubtctl move FROM TO --abandon` has run."
            )),
            Ok(_) => {}
            Err(why) => warn(format!("Whether a restore or a move is unfinished was not checked. {why}")),
        }
        Ok(())
    }
}

/// The name by which a move's source was given, of all that its record has.
pub fn first_name(names: &str) -> &str {
    if names.starts_with('/') { names } else { names.split(' ').next().unwrap_or_default() }
}
