//! The links among the repository's Markdown pages: each names a file that exists, and a heading that it has.

use std::fs;
use std::path::{Path, PathBuf};

/// All pages under `folder`, except those in hidden folders and in the output of builds and runs.
fn pages(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".md") {
            found.push(entry.path());
        } else if entry.file_type().unwrap().is_dir()
            && !name.starts_with('.')
            && !["target", "lab-runs"].contains(&name.as_str())
        {
            found.extend(pages(&entry.path()));
        }
    }
    found
}

/// The lines outside of fenced code, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(text: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    for (_, line) in prose(text).filter(|(_, line)| line.starts_with('#')) {
        let heading = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        let plain = heading.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "");
        let mut candidates = (0..).map(|n| if n == 0 { plain.clone() } else { format!("{plain}-{n}") });
        let anchor = candidates.find(|candidate| !anchors.contains(candidate));
        anchors.extend(anchor);
    }
    anchors
}

/// Each link of `page` that leads nowhere, as `page:line: link`. Links to other sites are not followed.
fn broken_links(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).unwrap();
    let mut broken = Vec::new();
    for (number, line) in prose(&text) {
        let links = line.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.to_path_buf() } else { page.with_file_name(file) };
            let has_anchor = || anchors(&fs::read_to_string(&target).unwrap()).iter().any(|a| a == anchor);
            if !(target.exists() && (anchor.is_empty() || has_anchor())) {
                broken.push(format!("{}:{number}: {link}", page.display()));
            }
        }
    }
    broken
}

#[test]
fn every_link_in_the_docs_leads_to_a_file_and_a_heading() {
    let pages = pages(Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap());
    assert!(pages.len() > 10, "{pages:?}");
    let broken: Vec<String> = pages.iter().flat_map(|page| broken_links(page)).collect();
    assert!(broken.is_empty(), "these links lead nowhere:\n{}", broken.join("\n"));
}

#[test]
fn a_link_to_a_missing_file_or_heading_is_found() {
    let scratch = crate::resync::scratch();
    let page = scratch.path().join("page.md");
    let text = "# `INFO`, again\n# INFO again\n```\n# code\n[a](in-code.md)\n```\n\
                [b](#info-again) [c](page.md#info-again-1) [d](absent.md) [e](#code)\n";
    fs::write(&page, text).unwrap();
    assert_eq!(
        broken_links(&page),
        ["absent.md", "#code"].map(|link| format!("{}:7: {link}", page.display()))
    );
}
