//! Takes passwords off this process's command line, which every user of the machine can read.
//! The verbs have their own copy of the arguments by then.

use std::{fs, io};

use redoubt_wire::directives::show_in_process_list;

/// The endings of the options, directives and commands that a secret follows, such as `--pass` and `masterauth`.
const BEFORE_SECRET: [&str; 4] = ["pass", "auth", "secret", "password"];

/// Overwrites the secrets among the arguments with asterisks. `typed` is the password of `-a`.
pub(crate) fn hide_secrets(typed: Option<&str>) -> io::Result<()> {
    let shown = fs::read("/proc/self/cmdline")?;
    let hidden = without_secrets(&shown, typed);
    if hidden == shown { Ok(()) } else { show_in_process_list(&hidden) }
}

/// The arguments, each of which ends with a zero byte, with asterisks for their secrets.
fn without_secrets(arguments: &[u8], typed: Option<&str>) -> Vec<u8> {
    let mut hidden = arguments.to_vec();
    let mut previous = String::new();
    for word in hidden.split_mut(|byte| *byte == 0).skip(1) {
        // The places of the bytes stay, whatever their encoding.
        let text = String::from_iter(word.iter().map(|it| if it.is_ascii() { char::from(*it) } else { '?' }));
        let text = text.to_ascii_lowercase();
        if let Some(password) = typed
            && let Some(start) = word.strip_suffix(password.as_bytes()).map(<[u8]>::len)
            && (start == 0 || text.starts_with('-'))
        {
            word[start..].fill(b'*');
        } else if let Some(secret) = secret_in(&previous, &text) {
            word[secret].fill(b'*');
        }
        previous = text;
    }
    hidden
}

/// The part of an argument that is a secret.
fn secret_in(previous: &str, word: &str) -> Option<std::ops::Range<usize>> {
    let takes_secret = |name: &str| {
        // `--askpass` takes no value, and the verb `password` is followed by its action.
        !name.ends_with("askpass")
            && name != "password"
            && BEFORE_SECRET.iter().any(|end| name.ends_with(end))
    };
    if takes_secret(previous) {
        return Some(0..word.len());
    }
    if let Some((name, _)) = word.split_once('=')
        && takes_secret(name)
    {
        return Some(name.len() + 1..word.len());
    }
    // These rules of an ACL user add or remove a password.
    if let Some(at) = word.find(['>', '<'])
        && (at == 0 || word[..at].ends_with(' '))
    {
        return Some(at + 1..word.len());
    }
    let login = word.find("://")? + "://".len();
    Some(login..login + word[login..].rfind('@')?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_type_a_password_is_hidden() {
        for (line, typed, expected) in [
            ("ctl status -a hush db:1", Some("hush"), "ctl status -a **** db:1"),
            ("ctl status -yahush --pass=hush", Some("hush"), "ctl status -ya**** --pass=****"),
            (
                "ctl move redis://me:hü@a:1 --at=rediss://:x@b",
                None,
                "ctl move redis://******@a:1 --at=rediss://**@b",
            ),
            (
                "ctl cluster import --cluster-from-pass hush",
                None,
                "ctl cluster import --cluster-from-pass ****",
            ),
            ("ctl config set MASTERAUTH hush", None, "ctl config set MASTERAUTH ****"),
            ("ctl user set app on >hush <old ~a>b", None, "ctl user set app on >**** <*** ~a>b"),
            ("ctl password add --askpass db:1 redis://a", None, "ctl password add --askpass db:1 redis://a"),
        ] {
            let hidden = without_secrets(line.replace(' ', "\0").as_bytes(), typed);
            assert_eq!(String::from_utf8(hidden).unwrap().replace('\0', " "), expected);
        }
    }
}
