//! The figures of benchmarks that measure several systems at several sizes, and their table.

use redoubt_harness::compare::System;
use redoubt_harness::statistics::median;
use serde::Serialize;

use super::table::{Table, figure};

/// One figure of one system in one round.
#[derive(Debug, Serialize)]
pub struct Sample {
    system: String,
    version: String,
    size: usize,
    round: usize,
    figure: String,
    value: f64,
}

/// The samples of one round. They are printed too, to show progress.
pub(super) fn samples(
    system: &System,
    size: usize,
    round: usize,
    figures: impl IntoIterator<Item = (&'static str, f64)>,
) -> impl Iterator<Item = Sample> {
    figures.into_iter().map(move |(figure, value)| {
        eprintln!("round {round}, {}: {value:.1} {figure}", system.name);
        let (version, figure) = (system.version.clone(), figure.into());
        Sample { system: system.name.clone(), version, size, round, figure, value }
    })
}

/// The table of medians over the rounds. `unit` is what the size counts, and `title` turns a system's name and version into a
/// heading. The first system is compared with the lowest of the others.
pub fn table(unit: &str, samples: &[Sample], title: impl Fn(&str, &str) -> String) -> Table {
    let mut systems: Vec<&Sample> = Vec::new();
    for sample in samples {
        if systems.iter().all(|known| known.system != sample.system) {
            systems.push(sample);
        }
    }
    let names = Vec::from_iter(systems.iter().map(|it| title(&it.system, &it.version)));
    let mut head = vec!["", unit];
    head.extend(names.iter().map(String::as_str).chain(["of the best other"]));
    let mut table = Table::new(&head);
    let mut rows = Vec::from_iter(
        samples.iter().filter(|sample| sample.round == 1 && sample.system == systems[0].system),
    );
    rows.sort_by_key(|row| samples.iter().position(|sample| sample.figure == row.figure));
    for row in rows {
        let alike = || samples.iter().filter(|sample| sample.figure == row.figure && sample.size == row.size);
        let of =
            |system: &&Sample| median(alike().filter(|it| it.system == system.system).map(|it| it.value));
        let medians = Vec::from_iter(systems.iter().map(of));
        let best_other = medians[1..].iter().flatten().copied().reduce(f64::min).filter(|value| *value > 0.0);
        let ratio = medians[0].zip(best_other).map(|(own, other)| own / other);
        let mut cells = vec![row.figure.clone(), row.size.to_string()];
        cells.extend(medians.iter().map(|value| figure(*value, 1)).chain([figure(ratio, 2)]));
        table.row(cells);
    }
    table
}

/// The heading of a system in a terminal.
pub fn with_version(name: &str, version: &str) -> String {
    format!("{name} {version}")
}
