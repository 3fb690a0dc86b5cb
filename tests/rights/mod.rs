//! The users with the least rights, as docs/security.md gives them.

/// The `user` line for `name`. Its password is `secret`.
pub fn user(name: &str) -> String {
    let mut lines =
        include_str!("../../docs/security.md").lines().filter_map(|line| line.strip_prefix("    user "));
    let rules = lines.find(|rules| rules.split(' ').next() == Some(name));
    format!("user {}", rules.unwrap_or_else(|| panic!("docs/security.md has no user {name}")))
}
