//! `redoubt-node cluster`, and its other spellings: the process becomes `redoubtctl cluster`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

/// Executes the `redoubtctl` beside this program, if the command line (the program's name first) names a verb of a
/// cluster. It returns only if the line names none, or with the failure.
pub fn hand_over(args: &[OsString]) -> Option<ExitCode> {
    let rest = words_of_the_verb(args)?;
    let tool = std::env::current_exe().unwrap_or_default().with_file_name("redoubtctl");
    // The tool's usual file may have the login of another deployment, so it reads one only if `--config` names it.
    let why = Command::new(&tool).arg("cluster").args(rest).env("REDOUBTCTL_CONFIG", "/dev/null").exec();
    eprintln!(
        "redoubt-node: cannot run {}, which has the commands of a cluster: {why}. Install it there.",
        tool.display()
    );
    Some(ExitCode::FAILURE)
}

fn words_of_the_verb(args: &[OsString]) -> Option<&[OsString]> {
    let program = Path::new(args.first()?).file_name()?.to_string_lossy();
    match args.get(1).and_then(|word| word.to_str()) {
        _ if program.starts_with("redis-trib") => Some(&args[1..]),
        Some("cluster" | "--cluster" | "redis-trib" | "redis-trib.rb") => Some(&args[2..]),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_is_handed_over_and_no_directive_is() {
        let verb = |line: &str| {
            let args = Vec::from_iter(line.split(' ').map(OsString::from));
            words_of_the_verb(&args).map(|words| words.join(" ".as_ref()))
        };
        for program in ["node cluster", "node --cluster", "node redis-trib", "/bin/redis-trib.rb"] {
            assert_eq!(verb(&format!("{program} check a:1")), Some("check a:1".into()));
        }
        assert_eq!(verb("node --cluster-enabled yes"), None);
    }
}
