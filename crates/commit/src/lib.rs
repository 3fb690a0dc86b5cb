//! The commit from which a program is built.
//!
//! A build script would have Cargo compile its whole package again after each commit. A macro concerns only the crate that
//! calls it, so only the programs' small main files do. They hand the result to `redoubt_wire::build`.

use std::path::{Path, PathBuf};
use std::process::Command;

use proc_macro::TokenStream;

/// The environment variable that names the commit of sources without their repository.
const VARIABLE: &str = "REDOUBT_COMMIT";
/// The length of `redis_git_sha1` in INFO.
const DIGITS: usize = 8;

/// The first eight digits of the commit's id, as an `Option<&'static str>`. They come from `REDOUBT_COMMIT`, or else
/// from git. Without either the value is `None`.
#[proc_macro]
pub fn id(_: TokenStream) -> TokenStream {
    let named = std::env::var(VARIABLE).ok().filter(|id| !id.is_empty());
    let code = match named.or_else(|| git(&["rev-parse", "HEAD"])) {
        Some(id) if id.len() < DIGITS || !id.bytes().all(|digit| digit.is_ascii_hexdigit()) => {
            let text = format!("{VARIABLE}={id} names no commit: give at least {DIGITS} hexadecimal digits");
            format!("compile_error!({text:?})")
        }
        id => {
            // The compiler tells Cargo of each file and variable that a crate reads, even for a constant that is dropped.
            let read = |file| format!("const _: &[u8] = include_bytes!({file:?});");
            let files: String = files_of_head().map(read).collect();
            let id = id.map(|id| id[..DIGITS].to_ascii_lowercase());
            format!("{{ const _: Option<&str> = option_env!({VARIABLE:?}); {files} {id:?} }}")
        }
    };
    code.parse().expect("the code has only quoted texts from outside")
}

/// The files of which at least one changes with the commit. A branch has no file of its own while it is packed.
fn files_of_head() -> impl Iterator<Item = PathBuf> {
    let names = ["HEAD", "logs/HEAD", "reftable/tables.list"].map(String::from);
    let names = names.into_iter().chain(git(&["symbolic-ref", "HEAD"]));
    let files = names.filter_map(|name| Some(root()?.join(git(&["rev-parse", "--git-path", &name])?)));
    files.filter(|file| file.is_file())
}

/// The workspace's folder, if it is a repository. Sources that were unpacked inside of another one have no commit.
fn root() -> Option<PathBuf> {
    let package = std::env::var("CARGO_MANIFEST_DIR").ok()?;
    Path::new(&package).parent().filter(|root| root.join(".git").exists()).map(Path::to_owned)
}

fn git(words: &[&str]) -> Option<String> {
    let output = Command::new("git").args(words).current_dir(root()?).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
