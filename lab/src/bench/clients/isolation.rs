//! Runs a plan in a child of the lab that has namespaces of its own. The two talk through the files of the child's folder.

use std::path::Path;
use std::time::Duration;

use redoubt_harness::compare::round::Order;
use redoubt_harness::compare::runner;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::json::{read_json, write_json};
use redoubt_harness::process::describe;
use redoubt_harness::wait;
use serde::Serialize;
use serde::de::DeserializeOwned;

const PLAN_FILE: &str = "plan.json";
const OUTCOMES_FILE: &str = "outcomes.json";
const LOG_FILE: &str = "lab.log";
const FAILURE: &str = "redoubt-lab: ";

/// Starts the hidden subcommand `verb`, passes its notes on, and returns what its [`serve`] has found.
pub async fn run<T: DeserializeOwned>(
    verb: &str,
    plan: &impl Serialize,
    order: &Order,
    folder: &Path,
    limit: Duration,
) -> Result<T> {
    write_json(&folder.join(PLAN_FILE), &(plan, order))?;
    let lab = std::env::current_exe().map_err(LabError::io("cannot find the lab's own executable"))?;
    let (log, mut shown) = (folder.join(LOG_FILE), 0);
    let mut round = runner::prepare(&[order])?.spawn(&lab, &[verb.into()], None, folder, &log)?;
    let (status, error) = wait::calmly_until("a round ends", limit, async || {
        let (status, said) = (round.exit_status()?, std::fs::read_to_string(&log).unwrap_or_default());
        let (notes, error) = said.split_once(FAILURE).unwrap_or((&said, ""));
        if let Some(new) = notes.get(shown..notes.rfind('\n').map_or(0, |at| at + 1)) {
            eprint!("{new}");
            shown += new.len();
        }
        Ok::<_, LabError>((
            status.ok_or_else(|| LabError::Other("it still runs".into()))?,
            error.trim().to_owned(),
        ))
    })
    .await?;
    if !status.success() {
        return Err(LabError::Other(format!("a round ended with {}: {error}", describe(status))));
    }
    read_json(&folder.join(OUTCOMES_FILE))
}

/// Carries out the plan whose folder is the working directory.
pub async fn serve<P: DeserializeOwned, T: Serialize>(
    carry_out: impl AsyncFnOnce(P, &Order, &Path) -> Result<T>,
) -> Result<()> {
    let folder = std::env::current_dir().map_err(LabError::io("cannot find the round's folder"))?;
    let (plan, order): (P, Order) = read_json(&folder.join(PLAN_FILE))?;
    write_json(&folder.join(OUTCOMES_FILE), &carry_out(plan, &order, &folder).await?)
}
