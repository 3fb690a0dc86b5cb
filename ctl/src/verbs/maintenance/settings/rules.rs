//! A user's rules as ACL LIST prints them, where each password is `#` and its SHA-256.

use redoubt_admin::Result;
use redoubt_admin::deployment::Member;
use redoubt_admin::deployment::logins::takes;
use redoubt_admin::terminal::joined;
use redoubt_wire::acl::PasswordHash;

/// The rules of a user on a member, if it has that user.
pub fn of<'a>(member: &'a Member, user: &str) -> Option<&'a str> {
    member.users.as_ref()?.get(user).map(String::as_str)
}

pub fn has(rules: &str, word: &str) -> bool {
    rules.split(' ').any(|rule| rule == word)
}

/// The hashes of the passwords, the oldest first.
pub fn hashes(rules: &str) -> impl DoubleEndedIterator<Item = &str> {
    rules.split(' ').filter_map(|rule| rule.strip_prefix('#'))
}

pub fn hash(password: &str) -> String {
    PasswordHash::of(password.as_bytes()).to_string()
}

/// Whether the user exists, and this password logs in as it.
pub fn take(rules: Option<&str>, password: &str) -> bool {
    rules.is_some_and(|rules| takes(rules, password))
}

/// Whether every password that logged in `before` still does `after`.
pub fn keep_passwords(before: &str, after: Option<&str>) -> bool {
    let has_all =
        |after: &str| !has(before, "nopass") && hashes(before).all(|old| hashes(after).any(|new| new == old));
    !has(before, "on")
        || after.is_some_and(|after| has(after, "on") && (has(after, "nopass") || has_all(after)))
}

/// Whether the rules, or those of a selector among them, allow CONFIG GET, which shows a node's passwords.
pub fn reads_passwords(rules: &str) -> bool {
    let covers =
        |name: &str| ["@all", "@admin", "@slow", "@dangerous", "config", "config|get"].contains(&name);
    rules.split(" (").any(|part| {
        let mut signed = part.trim_end_matches(')').split(' ').filter_map(|rule| rule.split_at_checked(1));
        signed
            .rfind(|(sign, name)| ["+", "-"].contains(sign) && covers(name))
            .is_some_and(|(sign, _)| sign == "+")
    })
}

/// The words of ACL SETUSER that give a user exactly these rules, on any program.
pub fn anew(rules: &str) -> Result<Vec<String>> {
    if rules.contains(char::REPLACEMENT_CHARACTER) {
        return Err("The user has a pattern that is no UTF-8 text. Change it with ACL SETUSER.".into());
    }
    // Only Valkey knows `alldbs`, and `reset` implies it.
    let words = rules.split(' ').filter(|word| *word != "alldbs");
    Ok(["reset"].into_iter().chain(words).map(String::from).collect())
}

/// The rules for people to read. A hash can be cracked, so each is replaced by its number in `seen`.
pub fn shown(rules: &str, seen: &mut Vec<String>) -> String {
    let show = |word: &str| match word.split_at_checked(1) {
        Some((sign @ ("#" | "!"), hash)) => {
            let number = number_of(hash, seen);
            format!("{}(password {number})", if sign == "#" { '>' } else { '<' })
        }
        _ => word.into(),
    };
    joined(rules.split(' ').map(show), " ")
}

/// The number, from 1, of a secret among those `seen` so far.
pub fn number_of(secret: &str, seen: &mut Vec<String>) -> usize {
    seen.iter().position(|known| known == secret).map(|at| at + 1).unwrap_or_else(|| {
        seen.push(secret.into());
        seen.len()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_that_is_not_known_is_kept_only_if_all_are() {
        for (before, after, is_kept) in [
            ("on #a", Some("on #b #a"), true),
            ("on #a", Some("on nopass"), true),
            ("off #a", None, true),
            ("on #a #b", Some("on #b"), false),
            ("on nopass", Some("on #a"), false),
            ("on #a", Some("off #a"), false),
            ("on #a", None, false),
        ] {
            assert_eq!(keep_passwords(before, after), is_kept, "{before} {after:?}");
        }
    }

    #[test]
    fn the_right_to_read_passwords_is_found_in_any_form() {
        for rules in [
            "+@all -@admin +config|get",
            "-@all +config",
            "-@all +@slow",
            "+@all",
            "-@all (~a -@all +@admin)",
        ] {
            assert!(reads_passwords(rules), "{rules}");
        }
        for rules in
            ["+@all -@admin +role", "-@all +config|rewrite", "~config +@all -config|get (-@all +get)"]
        {
            assert!(!reads_passwords(rules), "{rules}");
        }
    }

    #[test]
    fn equal_passwords_are_shown_by_equal_numbers() {
        let seen = &mut Vec::new();
        assert_eq!(shown("on #aa #bb ~*", seen), "on >(password 1) >(password 2) ~*");
        assert_eq!(shown("!bb", seen), "<(password 2)");
    }
}
