//! Files of JSON: orders for child processes, and results.

use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{LabError, Result};

/// Writes results as JSON, for other programs to read.
pub fn write_json(path: &Path, results: &impl Serialize) -> Result<()> {
    let text = serde_json::to_string_pretty(results)
        .map_err(|error| LabError::Other(format!("cannot put the results into JSON: {error}")))?;
    std::fs::write(path, text + "\n").map_err(LabError::file("write", path))
}

pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T> {
    std::fs::read(path)
        .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
        .map_err(LabError::file("read", path))
}

/// Writes JSON on one line, for files that hold every request.
pub fn write_compact(path: &Path, value: &impl Serialize) -> Result<()> {
    let bytes = serde_json::to_vec(value).map_err(std::io::Error::from);
    bytes.and_then(|bytes| std::fs::write(path, bytes)).map_err(LabError::file("write", path))
}
