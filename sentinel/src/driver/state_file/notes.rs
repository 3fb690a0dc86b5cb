//! A Sentinel's seat and record as a comment, which redis-sentinel and 0.5 pass over.
//!
//! ```text
//! #= insync <master> <seat's id> [<record>]
//! ```
//!
//! Only a set that somebody has asked for is written as directives, so that a program which cannot keep it refuses the file.
//! A note is one line, so damage takes the seat together with its record.

use redoubt_wire::directives::parse_text;
use redoubt_wire::input::text_of;

use crate::core::StateLine;
use crate::core::config::Config;
use crate::core::insync::Record;

const NOTE: &str = "#= insync ";

/// The values of a line of the state, if it has this option: the master's name, and the rest.
fn values_of(line: &StateLine, option: &str) -> Option<(String, String)> {
    let master = line.key.strip_prefix("sentinel ")?.strip_prefix(option)?.strip_prefix(' ')?;
    let directive = parse_text(line.text.as_bytes(), "state".as_ref()).ok()?.pop()?;
    Some((master.into(), String::from_utf8(directive.args.get(2..)?.join(&b' ')).ok()?))
}

/// Takes the lines that belong into notes out of `lines`, and returns those notes.
pub(super) fn extract(lines: &mut Vec<StateLine>) -> String {
    let records = Vec::from_iter(lines.iter().filter_map(|line| values_of(line, "insync-record")));
    let (mut notes, mut keys) = (String::new(), Vec::new());
    for (master, id) in lines.iter().filter_map(|line| values_of(line, "insync-id")) {
        let record = records.iter().find(|(name, _)| *name == master).map(|(_, record)| record.as_str());
        let settings = record.and_then(Record::parse).map(|record: Record| record.settings);
        if !settings.is_some_and(|settings| settings.is_on() && !settings.is_automatic) {
            notes += format!("{NOTE}{master} {id} {}", record.unwrap_or_default()).trim_end();
            notes.push('\n');
            keys.extend(["id", "record"].map(|part| format!("sentinel insync-{part} {master}")));
        }
    }
    lines.retain(|line| !keys.contains(&line.key));
    notes
}

/// The `text` of a file with these `notes` in place of those that it has.
pub(super) fn replaced(text: &[u8], notes: &str) -> Vec<u8> {
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let mut kept = Vec::from_iter(lines.filter(|line| !line.starts_with(NOTE.as_bytes())).flatten().copied());
    if !notes.is_empty() && !kept.ends_with(b"\n") {
        kept.push(b'\n');
    }
    kept.extend(notes.as_bytes());
    kept
}

/// Gives the masters of `config` the seats and records that the notes in a file's `text` have.
pub(crate) fn read(text: &[u8], config: &mut Config) {
    for note in text_of(text).lines().filter_map(|line| line.trim().strip_prefix(NOTE)) {
        let mut words = note.splitn(3, ' ');
        let (master, id) = (words.next(), words.next().and_then(|id| u64::from_str_radix(id, 16).ok()));
        let record = words.next().map_or(Some(None), |record| Record::parse(record).map(Some));
        if let (Some(master), Some(id), Some(record)) = (master, id, record) {
            config.take_seat(master, id, record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::Core;

    const STORED: &str = include_str!("../../../tests/stored/automatic/sentinel.conf");

    fn loaded(text: &str) -> Config {
        let mut config = Config::new(|_| true);
        let directives = parse_text(text.as_bytes(), "sentinel.conf".as_ref()).unwrap();
        crate::driver::settings::Settings::load(&directives, &mut config).unwrap();
        read(text.as_bytes(), &mut config);
        config
    }

    #[test]
    fn the_stored_note_is_read_and_written_as_it_was() {
        let config = loaded(&STORED.replace('\n', "\r\n"));
        assert!(config.masters[0].insync_record.as_ref().unwrap().settings.is_automatic);
        let mut lines = Core::new(config, Default::default(), 1, 0).state_lines();
        let notes = extract(&mut lines);
        assert!(lines.iter().all(|line| !line.text.contains("insync")));
        assert_eq!(replaced(STORED.as_bytes(), &notes), STORED.as_bytes());
    }

    #[test]
    fn a_damaged_note_takes_the_seat_with_it() {
        let entry = loaded(&STORED.replace("auto,0,0", "aut?,0,0")).masters.remove(0);
        assert_eq!((entry.insync_id, entry.insync_record), (None, None));
    }
}
