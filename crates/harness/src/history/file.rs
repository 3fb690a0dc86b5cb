//! A history as a file of JSON lines: the requests, then the final content of each key.

use std::collections::HashSet;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{History, Op, Request};
use crate::error::{LabError, Result};
use crate::scratch::Scratch;

/// The maximum length of a line, enough for a key that took millions of writes.
const LINE_LIMIT_BYTES: u64 = 64 << 20;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
enum Line {
    Request(Request),
    Final { key: u32, values: Vec<u64> },
}

impl History {
    /// Writes the history to a new file and returns its path, if the scratch directory is kept. Otherwise does nothing.
    pub fn keep_in(&self, scratch: &Scratch) -> Result<Option<PathBuf>> {
        let mut paths = (1..u32::MAX).map(|number| scratch.path().join(format!("history-{number}.jsonl")));
        let path = paths.find(|path| !path.exists()).filter(|_| scratch.is_kept());
        path.map(|path| self.save(&path).map(|()| path)).transpose()
    }

    fn save(&self, path: &Path) -> Result<()> {
        let write = || {
            let mut file = BufWriter::new(File::create(path)?);
            let finals =
                self.finals.iter().map(|(key, values)| Line::Final { key: *key, values: values.clone() });
            for line in self.requests.iter().cloned().map(Line::Request).chain(finals) {
                serde_json::to_writer(&mut file, &line)?;
                file.write_all(b"\n")?;
            }
            file.flush()
        };
        write().map_err(LabError::file("write", path))
    }

    /// Reads a history file, and refuses a file on which the check would give a wrong result.
    pub fn load(path: &Path) -> Result<History> {
        if path.is_dir() {
            return Err(LabError::Other(format!(
                "{} is a folder: name the history of one round, such as redoubt-sentinel/1/history-1.jsonl in a run of `compare`",
                path.display()
            )));
        }
        let file = File::open(path).map_err(LabError::file("open", path))?;
        History::parse(BufReader::new(file))
            .map_err(|what| LabError::Other(format!("{}: {what}", path.display())))
    }

    pub(super) fn parse(mut input: impl BufRead) -> Result<History, String> {
        let (mut history, mut written) = (History::default(), HashSet::new());
        for number in 1u64.. {
            let mut line = Vec::new();
            match (&mut input)
                .take(LINE_LIMIT_BYTES)
                .read_until(b'\n', &mut line)
                .map_err(|error| error.to_string())? as u64
            {
                0 => break,
                LINE_LIMIT_BYTES => {
                    return Err(format!("line {number} is longer than 64 MB: this is no history"));
                }
                _ => history.add(&line, &mut written).map_err(|what| format!("line {number}: {what}"))?,
            }
        }
        match history.requests.iter().find(|request| !history.finals.contains_key(&request.key)) {
            Some(request) => {
                Err(format!("key {} has no \"final\" line: is the file cut short?", request.key))
            }
            None if history.requests.is_empty() => {
                Err("it holds no request; `redoubt-lab demo --mode cluster --keep` writes a history".into())
            }
            None => Ok(history),
        }
    }

    fn add(&mut self, line: &[u8], written: &mut HashSet<(u32, u64)>) -> Result<(), String> {
        // A history can be too large to decode as a whole, and lines of UTF-16 cannot be told apart before.
        str::from_utf8(line).map_err(|_| "it is not UTF-8 text: save the file as UTF-8")?;
        let text = redoubt_wire::input::text_of(line);
        let text = text.trim();
        if text.is_empty() {
            return Ok(());
        }
        let malformed =
            |error| format!("{error}; configs/lab/README.md describes the format").replace("line 1 ", "");
        match serde_json::from_str(text).map_err(malformed)? {
            Line::Request(request) => {
                if ![request.due_us, request.sent_us, request.done_us].is_sorted() {
                    return Err("due_us, sent_us and done_us must not decrease".into());
                }
                if request.op == Op::Write
                    && (request.value == 0 || !written.insert((request.key, request.value)))
                {
                    return Err(format!(
                        "each write to key {} needs a value of its own above 0",
                        request.key
                    ));
                }
                self.requests.push(request);
            }
            Line::Final { key, values } => {
                if self.finals.insert(key, values).is_some() {
                    return Err(format!("key {key} has a second \"final\" line: check one run at a time"));
                }
            }
        }
        Ok(())
    }
}
