//! A list of calls of the functions in `host.sh`, with the files that they need. No I/O.
//!
//! The tool decides, and a host makes the calls in their order until one fails. It needs none of our programs for that,
//! so a host that is empty, has an older release, or has new programs that do not work, acts like any other.

use redoubt_admin::terminal::{joined, shell_word};

use crate::folder::files::{ARCHIVE, CTL};

/// The functions that a host can call.
pub const FUNCTIONS: &str = concat!(
    include_str!("host.sh"),
    include_str!("files.sh"),
    include_str!("trial.sh"),
    include_str!("adoption/host.sh"),
    include_str!("packages.sh"),
    include_str!("deb.sh"),
    include_str!("rpm.sh")
);

#[derive(Default)]
pub struct Calls {
    pub text: String,
    pub files: Vec<Vec<u8>>,
}

impl Calls {
    /// `packages.sh` takes the first two files for the packages.
    pub fn with_packages(packages: Vec<Vec<u8>>) -> Calls {
        Calls { text: String::new(), files: packages }
    }

    pub fn add(&mut self, function: &str, arguments: &[&str]) {
        self.text += &format!("{function} {}\n", joined(arguments.iter().map(|word| shell_word(word)), " "));
    }

    /// Adds a call whose first argument is a file with this text.
    pub fn add_with_file(&mut self, function: &str, text: &str, arguments: &[&str]) {
        self.add(&format!("{function} \"$work/{}\"", self.files.len()), arguments);
        self.files.push(text.into());
    }

    /// Replaces a file in `/etc/redoubt`.
    pub fn place(&mut self, name: &str, text: &str) {
        self.add_with_file("place", text, &with_rights(name));
    }

    /// Takes the calls out, as a script for a shell of its own. Their files stay.
    pub fn take_script(&mut self) -> String {
        FUNCTIONS.to_owned() + &std::mem::take(&mut self.text)
    }
}

/// A file's name, mode and owner. Its group is `redoubt`, which includes the agent. The agent must not read the members'
/// passwords, and the members must not change what the agent or root trusts.
pub fn with_rights(name: &str) -> [&str; 3] {
    let is_shared = name.starts_with("tls/")
        || name.starts_with("vip-")
        || name.starts_with("groups/")
        || [CTL, ARCHIVE].contains(&name);
    if is_shared { [name, "640", "root"] } else { [name, "600", "redoubt"] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_members_read_their_files_and_only_root_writes_the_others() {
        for name in ["node-6379.conf", "sentinel.conf", "secret", "more/vip-secret"] {
            assert_eq!(with_rights(name), [name, "600", "redoubt"]);
        }
        for name in ["tls/host.key", "vip-hook.yaml", "vip-route.sh", CTL, ARCHIVE] {
            assert_eq!(with_rights(name), [name, "640", "root"]);
        }
    }
}
