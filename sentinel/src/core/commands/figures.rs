//! The state machine's figures that `http-port` shows besides INFO. They are those of the commands in `show.rs`.

use crate::core::Core;
use crate::core::agents::{Host, HostFigures};
use crate::core::model::Target;
use crate::core::timers::Ms;

/// The figures of one master.
#[derive(Debug)]
pub struct MasterFigures {
    /// The fields of SENTINEL MASTER.
    pub fields: Vec<(&'static str, String)>,
    /// The reply to SENTINEL CKQUORUM.
    pub quorum: Result<String, String>,
    /// The replicas that are not down.
    pub replicas_up: usize,
    /// The Sentinels that are not down, this one included.
    pub sentinels_up: usize,
    /// The hosts whose agents have reported.
    pub hosts: Vec<HostFigures>,
}

impl Core {
    /// The figures of each master.
    pub fn figures(&self, now: Ms) -> Vec<MasterFigures> {
        let figures = self.masters.iter().enumerate().map(|(m, master)| MasterFigures {
            fields: self.fields(m, &Target::Master, now).0,
            hosts: master.hosts.iter().map(Host::figures).collect(),
            quorum: self.check_quorum(m, now),
            replicas_up: master.replicas.values().filter(|replica| !replica.me.s_down()).count(),
            sentinels_up: 1 + master.peers.values().filter(|peer| !peer.me.s_down()).count(),
        });
        figures.collect()
    }

    /// Checks that this Sentinel can take part in a failover.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn check_ready(&self) -> Result<(), &'static str> {
        if self.fails_to_save() {
            Err("This Sentinel cannot save its state, so it can neither vote nor lead: see its log.")
        } else if self.tilt.active() {
            Err("This Sentinel is in TILT mode, since it was stalled or its clock has jumped.")
        } else if (0..self.masters.len()).any(|m| self.only_guesses_master(m)) {
            Err("This Sentinel does not know the master of its listed nodes yet: see its log.")
        } else {
            Ok(())
        }
    }
}
