//! Passwords that stand in files of their own, as systemd's credentials and Kubernetes's Secrets do.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::{DIRECTIVE, is_on};
use crate::acl::PasswordHash;
use crate::directives::{ConfigError, Directive, from_start, os_text};

/// The directives, and the options of `sentinel`, that take a path in place of their password if `-file` is appended.
const DIRECTIVES: [&str; 4] = ["requirepass", "masterauth", "tls-key-file-pass", "tls-client-key-file-pass"];
const OPTIONS: [&str; 3] = ["auth-pass", "sentinel-pass", "trust-secret"];
/// The rule of a `user` line that adds the password of a file.
const RULE: &[u8] = b"password-file=";
const MOST_BYTES: usize = 4096;

/// The directives with the passwords in place of the files that they name.
///
/// # Errors
/// All lines whose file cannot be read or holds no password.
pub fn read_passwords(directives: &[Directive]) -> Result<Vec<Directive>, ConfigError> {
    let (mut filled, mut errors, is_allowed) = (directives.to_vec(), Vec::new(), is_on(directives));
    for (directive, written) in filled.iter_mut().zip(directives) {
        let read = |name: &[u8]| match is_allowed {
            true => read_password(Path::new(OsStr::from_bytes(name)), &written.origin.file),
            false => Err(format!(
                "A password file needs '{DIRECTIVE} yes', or a rewrite would copy the password into this file."
            )),
        };
        errors.extend(fill(directive, read).err().map(|why| written.error(why)));
    }
    ConfigError::of_all(errors).map(|()| filled)
}

fn fill(directive: &mut Directive, read: impl Fn(&[u8]) -> Result<Vec<u8>, String>) -> Result<(), String> {
    let stem = |name: &[u8], known: &[&'static str]| {
        known.iter().copied().find(|stem| name.eq_ignore_ascii_case(format!("{stem}-file").as_bytes()))
    };
    match (directive.name.as_str(), directive.args.as_mut_slice()) {
        ("user", [_, rules @ ..]) => {
            for rule in rules.iter_mut().filter(|rule| rule.starts_with(RULE)) {
                *rule = format!("#{}", PasswordHash::of(&read(&rule[RULE.len()..])?)).into();
            }
        }
        ("sentinel", [option, .., path]) => {
            if let Some(stem) = stem(option, &OPTIONS) {
                (*option, *path) = (stem.into(), read(path)?);
            }
        }
        (name, [path]) => {
            if let Some(stem) = stem(name.as_bytes(), &DIRECTIVES) {
                *path = read(path)?;
                directive.name = stem.into();
            }
        }
        _ => {}
    }
    Ok(())
}

/// The password in the file `name`, which the configuration file `named_in` names.
///
/// # Errors
/// A sentence that says why the file has no password, and what to do.
pub fn read_password(name: &Path, named_in: &Path) -> Result<Vec<u8>, String> {
    let credential = std::env::var_os("CREDENTIALS_DIRECTORY").map(|folder| Path::new(&folder).join(name));
    let path =
        credential.filter(|path| path.exists()).unwrap_or_else(|| from_start(named_in).with_file_name(name));
    let mut bytes = Vec::new();
    let outcome = File::open(&path).and_then(|file| file.take(MOST_BYTES as u64 + 1).read_to_end(&mut bytes));
    let text = crate::input::text_of(&bytes);
    let line = crate::input::password_text(&text, &path);
    let why = match outcome {
        Err(error) => format!("{}. Make it, and let this user read it", os_text(&error)),
        Ok(length) if length > MOST_BYTES => {
            format!("it has more than {MOST_BYTES} bytes. Check that it is the right file")
        }
        // An empty password would let everybody in.
        Ok(_) if line.is_empty() => "it is empty. Write the password into it".into(),
        Ok(_) if line.contains(['\n', '\r', '\0', char::REPLACEMENT_CHARACTER]) => {
            "it is not one line of UTF-8 text. Leave only the password in it".into()
        }
        Ok(_) => return Ok(line.into()),
    };
    Err(format!("Can't take a password from '{}': {why}.", path.display()))
}
