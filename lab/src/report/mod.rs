//! The report of a comparison: a page, a JSON file, a summary for the terminal, and tables in Markdown.
//!
//! `metrics` lists what is reported. `figures` computes and rounds every number once, into the struct that `report.json`
//! holds, and `verdict` puts it into a sentence, from the `weighing` of the modes.
//! The other files only show that struct, so no two forms can disagree.

pub(crate) mod figures;
pub(crate) mod metrics;
mod page;
mod percentiles;
mod scale;
mod text;
mod timeline;
mod verdict;
mod weighing;

use std::fs;
use std::path::{Path, PathBuf};

use figures::Report;
use redoubt_harness::compare::results::Comparison;
use redoubt_harness::error::{LabError, Result};
use redoubt_harness::json::write_json;
pub use text::workload;

const RESULTS: &str = "results.json";

/// Writes the reports of a run into its folder, and returns the summary for the terminal. With several scenarios, each has
/// a subfolder of its name.
pub fn write(comparisons: &[Comparison], folder: &Path) -> Result<String> {
    let place = |one: &Comparison| {
        if comparisons.len() == 1 { folder.into() } else { folder.join(&one.scenario.name) }
    };
    write_at(comparisons, &Vec::from_iter(comparisons.iter().map(place)), folder)
}

/// As [`write()`], from the `results.json` in a folder or in each of its subfolders.
pub fn write_again(folder: &Path) -> Result<String> {
    let entries = fs::read_dir(folder).map_err(LabError::file("read", folder))?;
    let mut places = Vec::from_iter(entries.flatten().map(|entry| entry.path()).chain([folder.into()]));
    places.retain(|place| place.join(RESULTS).is_file());
    places.sort();
    if places.is_empty() {
        return Err(LabError::Other(format!(
            "there is no {RESULTS} in {} or its subfolders: name the folder of a run of `compare`",
            folder.display()
        )));
    }
    let read = |place: &PathBuf| {
        let file = place.join(RESULTS);
        serde_json::from_slice(&fs::read(&file).map_err(LabError::file("read", &file))?).map_err(|error| {
            LabError::Other(format!("{} is not as `compare` wrote it: {error}", file.display()))
        })
    };
    write_at(&places.iter().map(read).collect::<Result<Vec<_>>>()?, &places, folder)
}

fn write_at(comparisons: &[Comparison], places: &[PathBuf], folder: &Path) -> Result<String> {
    let save = |file: PathBuf, text: String| {
        fs::write(&file, text).map_err(LabError::file("write", &file)).map(|()| file)
    };
    let reports = Vec::from_iter(comparisons.iter().map(Report::of));
    let mut summaries = Vec::new();
    for (report, place) in reports.iter().zip(places) {
        write_json(&place.join("report.json"), report)?;
        let page = save(place.join("report.html"), page::render(report))?;
        summaries.push(format!("{}\nReport: {}\n", text::summary(report), page.display()));
    }
    let tables = save(folder.join("comparison.md"), text::markdown(&reports))?;
    if reports.len() > 1 {
        summaries.push(format!("All scenarios side by side: {}\n", tables.display()));
    }
    Ok(summaries.join("\n"))
}
