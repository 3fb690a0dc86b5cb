//! The questions that `status` adds to a survey. They touch the data or wait for hosts that are gone, so the surveys that
//! a verb repeats while it waits do without them.

use super::parallel::Jobs;
use super::probe::{Introduction, Prober};
use super::survey::is_stray;
use super::{Deployment, Mode};
use crate::link::Address;
use crate::marks::Unfinished;
use crate::{Admin, Error, Result};

/// The answers to those questions.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The restore and the move that have not ended.
    pub unfinished: Unfinished,
    /// The reason why `unfinished` is not known, if it is not.
    pub unread_marks: Option<Error>,
    /// The addresses that the operator has named for this deployment, and at which a member of another one answers.
    pub outsiders: Vec<Address>,
    /// Those addresses at which an empty cluster node answers that knows no other, as after the loss of its files.
    pub strays: Vec<Address>,
}

impl Admin {
    /// Fills in [`Deployment::inspection`].
    pub fn inspect(&self, deployment: &mut Deployment) -> Result {
        let (outsiders, strays) = self.outsiders(deployment)?;
        deployment.inspection = match self.unfinished(deployment) {
            Ok(unfinished) => Inspection { unfinished, unread_marks: None, outsiders, strays },
            // Any other error is that of a master in trouble, which has findings of its own.
            Err(why) => Inspection {
                unread_marks: Some(why).filter(Error::is_denied),
                outsiders,
                strays,
                ..Inspection::default()
            },
        };
        Ok(())
    }

    /// Hosts that were given up may return with their old files, and go on among themselves. Returns those, and the strays.
    fn outsiders(&self, deployment: &Deployment) -> Result<(Vec<Address>, Vec<Address>)> {
        let is_member = |address: &&Address| {
            deployment.members().any(|member| member.is_at(&address.host, &address.port.to_string()))
        };
        let mut jobs = Jobs::new(self.entry.silence);
        for address in self.entry.addresses.iter().filter(|address| !is_member(address)).cloned() {
            let (prober, name) = (Prober::new(self, self.entry.silence), deployment.name.clone());
            jobs.start(move || {
                let introduction = prober.introduce(&address, Some(&name)).ok()?;
                let id = match &introduction {
                    Introduction::Sentinel(_) => Some(prober.sentinel(&address, &name).id),
                    Introduction::Cluster(id, _) => (!is_stray(&introduction)).then(|| id.to_string()),
                    _ => return None,
                };
                Some((address, id))
            })?;
        }
        let is_known = |id: &str| match deployment.mode {
            Mode::Cluster => {
                deployment.nodes.iter().any(|node| node.id.is_some_and(|own| own.as_str() == id))
            }
            _ => id.is_empty() || deployment.sentinels.iter().any(|sentinel| sentinel.id == id),
        };
        let (mut outsiders, mut strays) = (Vec::new(), Vec::new());
        for (address, id) in std::iter::from_fn(|| jobs.next()).flatten() {
            match id {
                Some(id) if is_known(&id) => {}
                Some(_) => outsiders.push(address),
                None => strays.push(address),
            }
        }
        Ok((outsiders, strays))
    }
}
