//! `figures`: measures what the manual shows, and writes its page, its chart and the figures of the README.
//!
//! The `template` names the commands to run, and the `store` runs them and keeps their raw results. The `page` is made
//! from those alone, with the cells of `faults` and `costs`, and the `chart`.

mod chart;
mod costs;
mod faults;
mod page;
mod store;
mod template;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use futures_util::{StreamExt, stream};
use page::Page;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::view::View;
use store::Store;
use template::Step;

/// The names of the systems in the results, and in the manual. Redoubt comes first.
const SYSTEMS: [&str; 3] = ["redoubt", "redis-8.8", "valkey-9.1"];
const TITLES: [&str; 3] = ["Redoubt", "Redis 8.8", "Valkey 9.1"];
/// The part that the chart shows. Only its steps run side by side, since the others measure finer times or speed.
const SCENARIOS: &str = "scenarios";

/// The options of `figures`.
#[derive(Debug)]
pub struct Options {
    /// The repository.
    pub root: PathBuf,
    /// The folder with the programs to measure, and the lab that measures them.
    pub build: PathBuf,
    /// Cargo's folder, which has the peers and the client libraries, and gets the results.
    pub target: PathBuf,
    /// How many scenarios run at once.
    pub jobs: usize,
    /// The parts or steps to measure; all if there is none.
    pub parts: Vec<String>,
}

/// Measures what is still missing, and writes the manual once all results are there. A step that fails does not stop
/// the others.
pub async fn run(options: &Options) -> Result<()> {
    let steps = template::steps(&options.root)?;
    if let Some(unknown) = options.parts.iter().find(|name| !steps.iter().any(|step| step.is_in(name))) {
        return Err(LabError::Other(format!(
            "there is no part '{unknown}': choose from {}, or one step such as scenarios/kill",
            parts_of(steps.iter())
        )));
    }
    let (store, view) = (&Store::open(options)?, &View::new());
    let is_asked =
        |step: &Step| options.parts.is_empty() || options.parts.iter().any(|name| step.is_in(name));
    let waiting = Vec::from_iter(steps.iter().filter(|step| is_asked(step) && !store.has(step)).zip(1..));
    let (total, mut failures) = (waiting.len(), Vec::new());
    for group in waiting.chunk_by(|(one, _), (other, _)| one.is_in(SCENARIOS) && other.is_in(SCENARIOS)) {
        let runs = stream::iter(group).map(|(step, number)| async move {
            let say = |line: &str| view.say(&format!("[{number}/{total}] {}: {line}", step.name));
            say("begins");
            let outcome = store.measure(step, &say).await;
            say(if outcome.is_ok() { "is done" } else { "has failed" });
            outcome.err().map(|error| format!("{}: {error}", step.name))
        });
        failures.extend(runs.buffer_unordered(options.jobs).collect::<Vec<_>>().await.into_iter().flatten());
    }
    failures.extend(publish(&options.root, store, &steps).err().map(|error| error.to_string()));
    if failures.is_empty() { Ok(()) } else { Err(LabError::Other(failures.join("\n"))) }
}

fn publish(root: &Path, store: &Store<'_>, steps: &[Step]) -> Result<()> {
    let page = Page::load(store, steps)?;
    let (text, chart) = (page.fill(&root.join(template::PAGE))?, page.chart()?);
    let save = |folder: &Path| {
        write(&folder.join("figures.md"), &text)?;
        write(&folder.join("figures.svg"), &chart)
    };
    save(&store.folder)?;
    steps.iter().filter_map(|step| store.warning(step)).for_each(|warning| println!("{warning}"));
    let missing = parts_of(steps.iter().filter(|step| !store.has(step)));
    if !missing.is_empty() {
        let folder = store.folder.display();
        println!("The results so far are in {folder}/figures.md. The manual waits for: {missing}");
        return Ok(());
    }
    let (readme, places) = (root.join("README.md"), page.fill(&root.join(template::README))?);
    write(&readme, &template::with_marked_places(read(&readme)?, &places)?)?;
    save(&root.join("docs"))?;
    println!("Wrote docs/figures.md, docs/figures.svg and the figures of README.md.");
    Ok(())
}

fn parts_of<'a>(steps: impl Iterator<Item = &'a Step>) -> String {
    Vec::from_iter(std::collections::BTreeSet::from_iter(steps.map(Step::part))).join(", ")
}

/// A figure without decimals. One that the results lack is an error, so that none is published as 0 or NaN.
fn whole(value: Option<f64>) -> Result<String> {
    match value {
        Some(value) if value.is_finite() => Ok(crate::report::figures::number(value.round())),
        _ => Err(lacking("a figure")),
    }
}

fn lacking(what: &str) -> LabError {
    LabError::Other(format!("the results lack {what}"))
}

/// Joins cells of a row in Markdown.
fn cells(cells: impl IntoIterator<Item = Result<String>>) -> Result<String> {
    Ok(cells.into_iter().collect::<Result<Vec<_>>>()?.join(" | "))
}

fn read(file: &Path) -> Result<String> {
    std::fs::read_to_string(file).map_err(LabError::file("read", file))
}

fn write(file: &Path, text: &str) -> Result<()> {
    std::fs::write(file, text).map_err(LabError::file("write", file))
}
