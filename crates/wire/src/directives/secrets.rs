//! Keeps the passwords of a configuration out of what other people read: errors, which end up in logs, and the list of
//! processes.

use std::fs;
use std::io;
use std::os::unix::fs::FileExt;

/// A faulty line and the message about it, without what may be a password.
pub(super) fn shown_error(line: &str, message: &str) -> (String, String) {
    let shown = without_secrets(&without_unknown_values(line, message));
    let mut message = without_user_rule(message);
    // Advice may quote the value, which stays unless the directive, or the one that was meant, takes a password.
    let meant = message.split_once("Did you mean '").and_then(|(_, rest)| rest.split('\'').next());
    let is_secret = without_secrets(line) != line || meant.is_some_and(announces_secret);
    if let Some(hidden) =
        shown.strip_suffix(" ...").and_then(|start| line.strip_prefix(start)).filter(|_| is_secret)
    {
        let hidden = hidden.trim_start_matches([' ', '\t', '=', ':']);
        for (open, close) in [('"', '"'), ('`', '`'), (' ', '\'')] {
            message = message.replace(&format!("{open}{hidden}{close}"), &format!("{open}...{close}"));
        }
    }
    (shown, message)
}

/// Only the name of a directive that was not understood, since it may be a misspelt one that takes a password.
fn without_unknown_values(line: &str, message: &str) -> String {
    let words: Vec<&str> = line.split([' ', '\t', '=']).filter(|word| !word.is_empty()).collect();
    // A Sentinel also calls a statement unrecognized whose name is right, and then tells its form.
    let is_known = words.get(1).is_some_and(|name| message.contains(&format!("Write 'sentinel {name} ")));
    let whys = ["Bad directive", "Unrecognized sentinel", "Unbalanced quotes"];
    if is_known || !whys.iter().any(|why| message.contains(why)) {
        return line.into();
    }
    let kept = 1 + usize::from(words.first().is_some_and(|word| word.eq_ignore_ascii_case("sentinel")));
    if words.len() > kept { format!("{} ...", words[..kept].join(" ")) } else { line.into() }
}

/// The message about a `user` line without the word that it quotes, which may be a password that lacks its `>`.
fn without_user_rule(message: &str) -> String {
    match message.strip_prefix("Error in user declaration '").and_then(|rest| rest.rsplit_once("': ")) {
        Some((_, why)) if !why.starts_with("Duplicate user") => {
            format!("Error in user declaration: {why}")
        }
        _ => message.into(),
    }
}

/// The line up to the word after which a password may follow.
fn without_secrets(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    match words.iter().take(2).position(|word| announces_secret(word)) {
        Some(at) if at + 1 < words.len() || words[at].contains('=') => {
            format!("{} ...", words[..=at].join(" ").split('=').next().unwrap_or_default())
        }
        _ => line.into(),
    }
}

/// Whether the text of a configuration, an ACL file or a file of state has a password, or the hash of one.
pub(crate) fn holds_password(text: &[u8]) -> bool {
    for line in String::from_utf8_lossy(text).lines().filter(|line| !line.trim_start().starts_with('#')) {
        let words = Vec::from_iter(line.split_whitespace().map(|word| word.trim_matches(['"', '\''])));
        let is_password_of_user =
            |word: &&str| word.starts_with('>') || word.starts_with('#') && word.len() > 64;
        let is_directive =
            |word: &&str| announces_secret(word) && !word.starts_with("user") && *word != "nopass";
        if words.iter().any(is_password_of_user) || words.iter().take(2).any(is_directive) {
            return true;
        }
    }
    false
}

fn announces_secret(word: &str) -> bool {
    let word = word.split('=').next().unwrap_or_default().to_ascii_lowercase();
    let word = word.trim_matches([':', '"']);
    word == "user" || word.ends_with("auth") || word.contains("pas") || word.contains("secret")
}

/// Overwrites the passwords among this process's options, which every user of the host can list. The program has to have
/// read its arguments before.
///
/// # Errors
/// `/proc` is missing, or does not let a process write to its own memory.
pub fn hide_in_process_list() -> io::Result<()> {
    let mut arguments = fs::read("/proc/self/cmdline")?;
    if !mask_options(&mut arguments) {
        return Ok(());
    }
    show_in_process_list(&arguments)
}

/// Overwrites this process's arguments with others of the same length, each of which ends with a zero.
///
/// # Errors
/// As for [`hide_in_process_list`].
pub fn show_in_process_list(arguments: &[u8]) -> io::Result<()> {
    // Field 48 of proc_pid_stat(5) is the address of the arguments. The name before field 3 may have blanks.
    let stat = fs::read("/proc/self/stat")?;
    let stat = String::from_utf8_lossy(&stat);
    let address = stat.rsplit_once(") ").and_then(|(_, fields)| fields.split(' ').nth(48 - 3)?.parse().ok());
    let address = address.filter(|address| *address != 0).ok_or(io::ErrorKind::Unsupported)?;
    fs::File::options().write(true).open("/proc/self/mem")?.write_all_at(arguments, address)
}

/// Puts stars in place of the secret values in `arguments`, each of which ends with a zero. Returns whether there were any.
fn mask_options(arguments: &mut [u8]) -> bool {
    // The number of words of the current option, and whether one of them has announced a secret.
    let (mut words, mut is_secret, mut has_masked) = (usize::MAX, false, false);
    for argument in arguments.split_mut(|byte| *byte == 0).skip(1) {
        // The first value of an option may itself begin with dashes.
        if argument.starts_with(b"--") && !(is_secret && words == 1) {
            (words, is_secret) = (0, false);
        }
        for word in argument.split_mut(|byte| *byte == b' ') {
            if is_secret {
                word.fill(b'*');
                has_masked = true;
            } else if words < 2 {
                let name = word.strip_prefix(b"--").unwrap_or(word);
                let may_announce = words == 0 || !name.contains(&b'/');
                is_secret = may_announce && announces_secret(&String::from_utf8_lossy(name));
            }
            words = words.saturating_add(1);
        }
    }
    has_masked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_shown() {
        for (line, shown) in [
            ("requirepass two words", "requirepass ..."),
            ("requirepass=word", "requirepass ..."),
            ("masterauth: a b", "masterauth: ..."),
            ("sentinel auth-pass m a b", "sentinel auth-pass ..."),
            ("user app on >word +nothing", "user ..."),
            ("tls-auth-clients maybe", "tls-auth-clients maybe"),
        ] {
            assert_eq!(without_secrets(line), shown);
        }
        assert_eq!(without_unknown_values("masterauht word", "Bad directive"), "masterauht ...");
        assert_eq!(without_unknown_values("sentinel pw m word", "Unrecognized sentinel"), "sentinel pw ...");
        assert_eq!(
            without_user_rule("Error in user declaration 'word': Syntax error"),
            "Error in user declaration: Syntax error"
        );
        assert_eq!(
            shown_error("requirepass: *word", "Put the value in quotes: \"*word\".").1,
            "Put the value in quotes: \"...\"."
        );
    }

    #[test]
    fn the_values_of_secret_options_are_masked_and_no_others() {
        for (arguments, masked) in [
            (
                "node|/pass/a.conf|--requirepass|--ab|--port|1",
                "node|/pass/a.conf|--requirepass|****|--port|1",
            ),
            ("node|--masterauth a b|--dir|/pass", "node|--masterauth * *|--dir|/pass"),
            ("node|--user|a|on|>b|--save|1|2", "node|--user|*|**|**|--save|1|2"),
            ("node|--sentinel|auth-pass|m|ab", "node|--sentinel|auth-pass|*|**"),
        ] {
            let mut bytes = arguments.replace('|', "\0").into_bytes();
            assert!(mask_options(&mut bytes));
            assert_eq!(String::from_utf8(bytes).unwrap().replace('\0', "|"), masked);
        }
    }
}
