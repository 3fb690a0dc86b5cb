//! The templates in `docs/figures`, which are also the plan of what to measure.
//!
//! A place is a list of words in double braces. `{{run PART/STEP COMMAND}}` shows a command of the lab, and makes it a
//! step. A command with `FOLDER/*.yaml` is a step for each of these files, whose name replaces the `*` in both.

use std::ops::Range;
use std::path::Path;

use redoubt_harness::error::{LabError, Result};

use super::read;

pub const PAGE: &str = "docs/figures/figures.md.in";
pub const README: &str = "docs/figures/README.md.in";
/// The README's figures stand between `<!-- NAME -->` and `<!-- /NAME -->`.
const MARKS: [&str; 2] = ["loss", "figures"];

/// One command of the lab.
pub struct Step {
    pub name: String,
    pub words: Vec<String>,
    /// The command, and the text of its scenario. A result counts only while they stay the same.
    pub recipe: String,
}

impl Step {
    fn new(root: &Path, name: &str, command: &[&str], stem: &str) -> Result<Step> {
        let words = Vec::from_iter(command.iter().map(|word| word.replace('*', stem)));
        let mut recipe = words.join(" ") + "\n";
        for file in words.iter().filter(|word| word.ends_with(".yaml")) {
            recipe += &read(&root.join(file))?;
        }
        Ok(Step { name: name.replace('*', stem), words, recipe })
    }

    pub fn part(&self) -> &str {
        self.name.split('/').next().unwrap_or_default()
    }

    /// Whether this is the name of the step or of its part.
    pub fn is_in(&self, name: &str) -> bool {
        name == self.name || name == self.part()
    }

    pub fn is_comparison(&self) -> bool {
        self.words.first().is_some_and(|verb| verb == "compare")
    }
}

/// The steps, in the order of the page.
pub fn steps(root: &Path) -> Result<Vec<Step>> {
    if !root.join(PAGE).is_file() {
        return Err(LabError::Other(format!(
            "there is no {PAGE}: run this in the root of Redoubt's sources"
        )));
    }
    let mut steps = Vec::new();
    fill(&root.join(PAGE), |words| {
        if let ["run", name, command @ ..] = words {
            let stems = match command.iter().find_map(|word| word.strip_suffix("*.yaml")) {
                Some(folder) => scenarios_in(&root.join(folder))?,
                None => vec![String::new()],
            };
            for stem in stems {
                steps.push(Step::new(root, name, command, &stem)?);
            }
        }
        Ok(String::new())
    })?;
    Ok(steps)
}

fn scenarios_in(folder: &Path) -> Result<Vec<String>> {
    let files = folder.read_dir().map_err(LabError::file("read", folder))?.flatten();
    let mut names = Vec::from_iter(
        files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".yaml")?.into())),
    );
    names.sort();
    Ok(names)
}

/// A template's text, with the `content` for the words of each place.
pub fn fill(file: &Path, mut content: impl FnMut(&[&str]) -> Result<String>) -> Result<String> {
    let template = read(file)?;
    let (mut text, mut rest) = (String::new(), template.as_str());
    while let Some((before, after)) = rest.split_once("{{") {
        let (place, after) = after.split_once("}}").ok_or_else(|| {
            LabError::Other(format!("the last place of {} has no end: close its braces", file.display()))
        })?;
        text += before;
        text += &content(&Vec::from_iter(place.split_whitespace())).map_err(|error| {
            LabError::Other(format!("cannot fill '{place}' in {}: {error}", file.display()))
        })?;
        rest = after;
    }
    Ok(text + rest)
}

/// The README with the marked places of its filled template.
pub fn with_marked_places(mut readme: String, filled: &str) -> Result<String> {
    for name in MARKS {
        readme.replace_range(marked(&readme, name, "README.md")?, &filled[marked(filled, name, README)?]);
    }
    Ok(readme)
}

fn marked(text: &str, name: &str, file: &str) -> Result<Range<usize>> {
    let (opening, closing) = (format!("<!-- {name} -->"), format!("<!-- /{name} -->"));
    match (text.find(&opening), text.find(&closing)) {
        (Some(start), Some(end)) if start < end => Ok(start..end),
        _ => Err(LabError::Other(format!("{file} lacks {opening} or {closing}: put them back"))),
    }
}
