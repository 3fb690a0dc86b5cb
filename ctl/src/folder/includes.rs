//! A member's settings as it reads them, with those of the files that it includes. No I/O.

use std::collections::BTreeSet;
use std::path::Path;

use redoubt_engine::config::{self, Config};
use redoubt_wire::directives::parse_text;
use redoubt_wire::glob::glob_match;

use super::files::{self, Files};
use super::key::Key;
use super::settings::{Line, Settings};

/// The settings of a member's file and of those that it includes, in their order.
pub fn settings(own: &Files, name: &str) -> Settings {
    Settings::parse(name, &expand(own, name, &mut BTreeSet::new()))
}

/// The files of a host's members, and those that they include.
pub fn read_by_members(own: &Files) -> BTreeSet<&str> {
    let mut read = BTreeSet::new();
    for name in own.keys().filter(|name| files::is_server(name)) {
        expand(own, name, &mut read);
    }
    read
}

fn expand<'a>(own: &'a Files, name: &'a str, read: &mut BTreeSet<&'a str>) -> String {
    let mut text = String::new();
    if !read.insert(name) {
        return text;
    }
    for (key, line) in files::settings(own, name).iter() {
        if let ("include", [path]) = (&*key.name, &line.words[..]) {
            let pattern = path.trim_start_matches("/etc/redoubt/").trim_start_matches("./");
            for other in own.keys().filter(|it| glob_match(pattern.as_bytes(), it.as_bytes(), false)) {
                text += &expand(own, other, read);
            }
        } else {
            text.extend([line.text.trim_end(), "\n"]);
        }
    }
    text
}

/// The value that CONFIG GET would show on a node with these lines for a directive. There is none if it would refuse them.
pub fn node_value(key: &Key, lines: &[&Line]) -> Option<String> {
    let text = String::from_iter(lines.iter().flat_map(|line| [&*line.text, "\n"]));
    let loaded = Config::load(&parse_text(text.as_bytes(), Path::new("")).ok()?).ok()?;
    String::from_utf8(config::row(key.name.as_bytes())?.show(&loaded.config)).ok()
}
