//! Makes the source's nodes refuse writes at the end of a move, and takes that back if the move does not end.
//!
//! The former settings go into the move's record before any node is changed. So the next run can take the change back
//! after a kill. A node of Redoubt writes the change into its file, since a restart must not lift the refusal. Redis and
//! Valkey are not asked to: they would put the passwords of their command line there, and repeat the users of included files,
//! after which they do not start.

use redoubt_admin::Result;
use redoubt_admin::deployment::side::Side;
use redoubt_admin::deployment::{field, marks};
use redoubt_admin::link::{Address, Link, fields, is_error};

use super::Move;
use super::about::{About, Watched};
use super::layout::Shard;
use super::writer::Writer;

const REPLICAS: &str = "min-replicas-to-write";
const LAG: &str = "min-replicas-max-lag";
/// With this as `min-replicas-to-write` every write is refused. It also replaces a `min-replicas-max-lag` of 0, which would
/// turn that rule off.
const UNREACHABLE: u64 = marks::FENCE;
/// The start of a field of the record. The node's address follows, and the value is its two former settings.
const FIELD_PREFIX: &str = "refusing ";

/// The settings that a node had before the cut-over.
#[derive(Clone)]
pub struct Former {
    address: Address,
    replicas: u64,
    lag: u64,
    /// The reason why the node has not written the refusal into its file.
    unsaved: Option<String>,
}

impl Former {
    /// The node's present settings. Fails if it does not show them.
    fn read(link: &Link) -> Result<Former> {
        let settings = fields(&link.call("CONFIG GET min-replicas-*")?);
        let number = |name| field(&settings, name).parse::<u64>().map_err(|error| error.to_string());
        Ok(Former {
            address: link.address.clone(),
            replicas: number(REPLICAS)?,
            lag: number(LAG)?,
            unsaved: None,
        })
    }

    fn recorded(about: &About) -> impl Iterator<Item = Former> {
        about.fields().iter().filter_map(|(name, value)| {
            let (address, (replicas, lag)) = (name.strip_prefix(FIELD_PREFIX)?, value.split_once(' ')?);
            let (replicas, lag) = (replicas.parse().ok()?, lag.parse().ok()?);
            Some(Former { address: address.parse().ok()?, replicas, lag, unsaved: None })
        })
    }

    /// The directive with which the node takes writes again.
    pub fn directive(&self) -> String {
        format!("{REPLICAS} {}", if self.replicas == UNREACHABLE { 0 } else { self.replicas })
    }

    pub fn warn(&self, job: &Move<'_>) {
        job.say(format_args!(
            "[WARNING] Node {} may still refuse writes. To end that, send it `CONFIG SET {}`, and put that into its file.",
            self.address,
            self.directive()
        ));
    }

    /// Says so if a restart of the node would end its refusal.
    pub fn warn_of_restart(&self, job: &Move<'_>) {
        if let Some(why) = &self.unsaved {
            job.say(format_args!(
                "[WARNING] The refusal cannot outlast a restart of {}, whose writes would then reach nobody. Stop that \
                 node for good, or start it with `{REPLICAS} {UNREACHABLE}`. {why}",
                self.address
            ));
        }
    }

    pub fn is_saved(&self) -> bool {
        self.unsaved.is_none()
    }

    fn refuse(&mut self, link: &Link) -> Result {
        if self.lag == 0 {
            set(link, LAG, UNREACHABLE)?;
        }
        set(link, REPLICAS, UNREACHABLE)?;
        self.unsaved = match is_redoubt(link)? {
            true => link.call("CONFIG REWRITE").err().map(|why| why.to_string()),
            false => Some(
                "Its file is left as it is, since CONFIG REWRITE can break the file of such a server.".into(),
            ),
        };
        Ok(())
    }

    /// Puts back the settings that still have the cut-over's value. The connection is new, since the cut-over may have
    /// failed because the old one broke.
    fn put_back(&self, from: &Side) -> Result {
        let link = from.connect(&self.address)?;
        let present = Former::read(&link)?;
        let settings = [(REPLICAS, present.replicas, self.replicas), (LAG, present.lag, self.lag)];
        let mut changed =
            settings.into_iter().filter(|(_, now, before)| *now == UNREACHABLE && now != before);
        changed.try_for_each(|(name, _, before)| set(&link, name, before))?;
        if !is_redoubt(&link)? {
            return Ok(());
        }
        // A node without a file, or a user without this right, has not saved the refusal either.
        let reply = link.try_call("CONFIG REWRITE")?;
        let has_saved_nothing =
            ["without a config file", "NOPERM", "unknown"].iter().any(|it| is_error(&reply, it));
        if self.is_saved() && !has_saved_nothing {
            link.accept(reply)?;
        }
        Ok(())
    }
}

/// Whether a cut-over has left this node refusing writes, as far as it shows its settings.
pub fn is_refusing(link: &Link) -> bool {
    Former::read(link).is_ok_and(|present| present.replicas == UNREACHABLE)
}

fn is_redoubt(link: &Link) -> Result<bool> {
    Ok(!link.info("INFO server")?.redoubt_version.is_empty())
}

fn set(link: &Link, name: &str, value: u64) -> Result {
    link.call(format!("CONFIG SET {name} {value}")).map(drop)
}

/// Whether the source goes on serving keys that stay behind, so that it cannot refuse writes. Those of --except are given
/// up, unless the operator says otherwise.
pub fn stays_writable<'a>(job: &Move<'_>, source: impl IntoIterator<Item = &'a Shard>) -> Result<bool> {
    let filter = &job.scope.filter;
    if job.args.keep_source_writable || !filter.patterns.is_empty() {
        return Ok(true);
    }
    for shard in source {
        if shard.link.info("INFO keyspace")?.databases.keys().any(|db| !filter.takes_database(*db)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes the nodes refuse writes, and returns whether all do. Each node that may do so is added to `changed`.
pub fn refuse_writes(writer: &mut Writer<'_>, nodes: &[Link], changed: &mut Vec<Former>) -> Result<bool> {
    let present = nodes.iter().map(Former::read).collect::<Result<Vec<_>>>();
    let Some(mut all) = present.ok().filter(|all| !all.is_empty()) else { return Ok(false) };
    let watched = Watched::read_own(writer)?;
    // A node that an earlier cut-over has left refusing no longer shows its own settings.
    for former in Former::recorded(&watched.about) {
        let left = all.iter_mut().filter(|it| it.address == former.address && it.replicas == UNREACHABLE);
        left.for_each(|it| *it = former.clone());
    }
    let entry =
        |it: &Former| (format!("{FIELD_PREFIX}{}", it.address), format!("{} {}", it.replicas, it.lag));
    watched.set(&writer.target, &all.iter().map(entry).collect())?;
    for (link, mut former) in nodes.iter().zip(all) {
        let refuses = former.refuse(link).is_ok();
        changed.push(former);
        if !refuses {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Lets these nodes take writes again, and names each for which that fails.
pub fn take_back(job: &Move<'_>, from: &Side, changed: &[Former]) {
    changed.iter().filter(|former| former.put_back(from).is_err()).for_each(|former| former.warn(job));
}

/// The step of the plan for a move whose cut-over was interrupted.
pub fn step(about: &About) -> Option<String> {
    let step = "Let the source take writes again, if an interrupted cut-over has left it refusing them.";
    Former::recorded(about).next().map(|_| step.into())
}

/// Lets the nodes that the record names take writes again. The source's login goes only to its own members.
pub fn take_back_recorded(job: &Move<'_>, from: Option<&Side>, about: &About) {
    let recorded: Vec<Former> = Former::recorded(about).collect();
    let source = from.filter(|_| !recorded.is_empty()).and_then(|side| Some((side, side.survey().ok()?)));
    for former in recorded {
        let is_put_back = source.as_ref().is_some_and(|(side, deployment)| {
            let mut members = deployment.nodes.iter().map(|node| &node.member);
            members.any(|it| it.address == former.address && it.answers()) && former.put_back(side).is_ok()
        });
        if !is_put_back {
            former.warn(job);
        }
    }
}
