//! `kubernetes zone`: gives a pod's node the zone of its machine, before the node starts.
//!
//! A pod cannot read its machine's labels as fields of its own, so this asks the API server.

use redoubt_admin::{Result, error};

use super::Log;
use super::api::Api;
use super::layout::Release;

/// The file that the node includes.
const FILE: &str = "/run/redoubt/zone.conf";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    release: Release,
    /// The name of this pod's machine
    #[arg(long)]
    machine: String,
    /// The label of machines that names their zone
    #[arg(long)]
    label: String,
}

pub fn run(Arguments { release, machine, label }: &Arguments) -> Result {
    let object = Api::of_this_pod(release)?.machine(machine)?;
    let zone = object["metadata"]["labels"][label].as_str().filter(|zone| !zone.is_empty());
    Log::default().say(match zone {
        Some(zone) => format!("Machine {machine} is in zone {zone}."),
        None => format!(
            "Machine {machine} has no label {label}, so it counts as a zone of its own. Label it, and delete this pod."
        ),
    });
    // Kubernetes allows neither spaces nor quotes in these names.
    let line = format!("availability-zone {}\n", zone.unwrap_or(machine));
    std::fs::write(FILE, line).map_err(|why| error!("Cannot write {FILE}: {why}"))
}
