//! Running a system tool, such as `ip` or `mount`, and capturing its output.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::error::{LabError, Result};

/// Gives a command a short input and waits for its output. An error includes the command and its error message.
pub fn output_of(command: &mut Command, input: &str) -> Result<String> {
    let what = format!("{command:?}").replace('"', "");
    let mut run = || {
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // Ignore a write error: a tool that exits without reading reports its own reason.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
        child.wait_with_output()
    };
    let output = run().map_err(LabError::io(format!("cannot run {what}")))?;
    if !output.status.success() {
        return Err(LabError::Other(format!("{what}: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The text as one word of a shell's command.
pub fn shell_word(text: &str) -> String {
    if text.chars().all(|sign| sign.is_alphanumeric() || "-_./=".contains(sign)) {
        text.into()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
