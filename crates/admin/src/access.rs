//! How a deployment is reached: addresses, logins and certificates, from the command line, the environment and a file.
//!
//! The command line overrides the environment, and both override the file.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::link::tls::TlsFlags;
use crate::link::{Address, Login};
use crate::{Error, Result, error};
use redoubt_wire::directives::{self, Directive};

use crate::options::Options;

pub(crate) const SYSTEM_FILE: &str = "/etc/redoubt/redoubtctl.conf";
/// The limit for a password, and for a file that holds one.
pub const LONGEST_SECRET_BYTES: u64 = 4096;
const DEFAULT_PORT: u16 = 6379;
pub const NO_ADDRESS: &str = "No member is named. Pass ADDRESS, such as 10.0.0.1:6379, or --config with the folder \
                                     of `init`, or write `address HOST:PORT` into /etc/redoubt/redoubtctl.conf.";
const DIRECTIVES: [&str; 15] = [
    "address",
    "master-name",
    "user",
    "password",
    "password-file",
    "sentinel-user",
    "sentinel-password",
    "sentinel-password-file",
    "tls",
    "cacert",
    "cacertdir",
    "cert",
    "key",
    "sni",
    "expected-peer-name",
];

/// The settings of `redoubtctl.conf`.
#[derive(Default)]
pub struct Access {
    /// The file that the settings came from.
    pub file: Option<PathBuf>,
    pub addresses: Vec<Address>,
    pub master_name: Option<String>,
    pub login: Login,
    pub sentinel_login: Login,
    pub tls: TlsFlags,
    /// The database that the URL in ADDRESS names.
    pub database: Option<u32>,
}

impl Access {
    /// The settings of the file, overridden by the environment and by the command line with its ADDRESS.
    pub fn from_options(options: &Options, address: Option<&str>) -> Result<Access> {
        let access = Access::load(options.config.as_deref())?.with_options(options, address)?;
        match access.addresses.is_empty() {
            true => Err(NO_ADDRESS.into()),
            false => Ok(access),
        }
    }

    /// These settings, overridden by the environment and by the command line with its ADDRESS.
    pub fn with_options(mut self, options: &Options, address: Option<&str>) -> Result<Access> {
        self.login.password = options.pass.clone().or(self.login.password);
        if let Some(address) = address {
            self.aim_at(address)?;
        }
        self.login.user = options.user.clone().or(self.login.user);
        let sentinel = &mut self.sentinel_login;
        sentinel.user = options.sentinel_user.clone().or(sentinel.user.take());
        sentinel.password = std::env::var("REDOUBTCTL_SENTINEL_AUTH").ok().or(sentinel.password.take());
        self.master_name = options.master_name.clone().or(self.master_name);
        self.tls = options.tls.clone().or(self.tls);
        Ok(self)
    }

    /// Reads the file that the operator names, or else the first of the default files that is not empty.
    pub fn load(named: Option<&Path>) -> Result<Access> {
        let Some(file) = find(named)? else { return Ok(Access::default()) };
        let mut access = Access::default();
        for directive in directives::load(&file).map_err(|error| error.to_string())? {
            // The error does not quote the line, which may hold a password.
            access.apply(&directive).map_err(|why| {
                format!("{}, line {}: {why}", directive.origin.file.display(), directive.origin.line)
            })?;
        }
        Ok(Access { file: Some(file), ..access })
    }

    fn apply(&mut self, directive: &Directive) -> Result {
        let name = directive.name.as_str();
        let words: Vec<String> =
            directive.args.iter().map(|arg| String::from_utf8_lossy(arg).into_owned()).collect();
        let one = || match &words[..] {
            [word] => Ok(word.clone()),
            _ => Err(error!("`{name}` takes one value. Put a value with spaces into quotes.")),
        };
        // A relative path starts at the file, so that a folder with both can be moved.
        let path = || one().map(|word| directive.origin.file.parent().unwrap_or(Path::new("")).join(word));
        match name {
            "address" => self
                .addresses
                .extend(words.iter().map(|word| word.parse()).collect::<Result<Vec<Address>>>()?),
            "master-name" => self.master_name = Some(one()?),
            "user" => self.login.user = Some(one()?),
            "password" => self.login.password = Some(one()?),
            "sentinel-user" => self.sentinel_login.user = Some(one()?),
            "sentinel-password" => self.sentinel_login.password = Some(one()?),
            "password-file" => self.login.password = Some(password_in(&path()?)?),
            "sentinel-password-file" => self.sentinel_login.password = Some(password_in(&path()?)?),
            "tls" => match one()?.to_ascii_lowercase().as_str() {
                word @ ("yes" | "no") => self.tls.tls = word == "yes",
                _ => return Err("`tls` takes yes or no.".into()),
            },
            "cacert" => self.tls.cacert = Some(path()?),
            "cacertdir" => self.tls.cacertdir = Some(path()?),
            "cert" => self.tls.cert = Some(path()?),
            "key" => self.tls.key = Some(path()?),
            "sni" => self.tls.sni = Some(one()?),
            "expected-peer-name" => self.tls.expected_peer_name = words.clone(),
            _ => {
                return Err(Error::from(match directives::meant(name, DIRECTIVES) {
                    Some(meant) => format!("Unknown directive. Did you mean `{meant}`?"),
                    None => format!("Unknown directive. There are: {}.", DIRECTIVES.join(", ")),
                }));
            }
        }
        Ok(())
    }

    /// Takes ADDRESS, which may list several members with commas between them, in the place of the file's addresses.
    pub fn aim_at(&mut self, text: &str) -> Result {
        self.addresses.clear();
        let Some((scheme, rest)) = text.split_once("://") else {
            if text.rsplit_once('@').is_some_and(|(_, rest)| rest.parse::<u16>().is_err()) {
                return Err(
                    "ADDRESS has a login and no scheme. Write redis://USER:PASSWORD@HOST:PORT.".into()
                );
            }
            self.addresses = text.split(',').map(|word| host_and_port(word.trim())).collect::<Result<_>>()?;
            return Ok(());
        };
        match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" if self.tls.tls => {
                return Err("The file has `tls yes`, and ADDRESS would send its password unencrypted. Write rediss://, or \
                            pass --config /dev/null."
                    .into());
            }
            "redis" | "valkey" => {}
            "rediss" | "valkeys" => self.tls.tls = true,
            _ => {
                return Err(error!(
                    "ADDRESS starts with {scheme}://. Write redis://, rediss:// or HOST:PORT."
                ));
            }
        }
        let (login, place) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let given = |text: &str| {
            let decoded = percent_encoding::percent_decode_str(text).decode_utf8_lossy();
            (!decoded.is_empty()).then(|| decoded.into_owned())
        };
        self.login.user = given(user).or(self.login.user.take());
        self.login.password = given(password).or(self.login.password.take());
        let (place, query) = place.split_once('?').unwrap_or((place, ""));
        let (place, path) = place.split_once('/').unwrap_or((place, ""));
        let in_query = query.split('&').find_map(|pair| pair.strip_prefix("db="));
        let number = in_query.or(Some(path).filter(|path| !path.is_empty()));
        let no_number = |_| "The URL's database is no number. Write redis://HOST:PORT/N, or leave it out.";
        self.database = number.map(str::parse).transpose().map_err(no_number)?;
        self.addresses.push(host_and_port(place)?);
        Ok(())
    }
}

/// The file that [`Access::load`] reads.
pub(crate) fn find(named: Option<&Path>) -> Result<Option<PathBuf>> {
    if let Some(path) = named {
        return if path.is_dir() { file_in(path).map(Some) } else { Ok(Some(path.into())) };
    }
    let home = std::env::var_os("HOME").map(|home| Path::new(&home).join(".config"));
    let folder = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).or(home);
    let mut defaults =
        folder.map(|folder| folder.join("redoubtctl.conf")).into_iter().chain([SYSTEM_FILE.into()]);
    // The installation leaves an empty file, which most users may not read.
    Ok(defaults.find(|file| file.metadata().is_ok_and(|it| it.len() > 0)))
}

/// The file of the first host in a folder of `init`. Hosts come and go, while the folder's name stays.
fn file_in(folder: &Path) -> Result<PathBuf> {
    let first_host = || {
        let bytes = redoubt_wire::input::read(&folder.join("deployment.json")).ok()?;
        let blueprint: serde_json::Value =
            serde_json::from_slice(&redoubt_wire::input::decoded(&bytes)).ok()?;
        let blueprint = blueprint.pointer("/groups/0/blueprint").unwrap_or(&blueprint);
        Some(folder.join(blueprint["hosts"][0]["name"].as_str()?).join("redoubtctl.conf"))
    };
    first_host().ok_or_else(|| {
        error!("{} has no readable deployment.json. Name the folder of `init`, or a file.", folder.display())
    })
}

/// Reads a file that holds one line, with a password or another secret.
pub fn password_in(file: &Path) -> Result<String> {
    let mut bytes = Vec::new();
    File::open(file)
        .and_then(|opened| opened.take(LONGEST_SECRET_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|why| error!("Cannot read {}: {why}", file.display()))?;
    if bytes.len() as u64 > LONGEST_SECRET_BYTES {
        return Err(error!(
            "{} has more than {LONGEST_SECRET_BYTES} bytes. Name a file that holds only the password.",
            file.display()
        ));
    }
    let text = String::from_utf8(redoubt_wire::input::decoded(&bytes).into_owned()).unwrap_or_default();
    match Vec::from_iter(redoubt_wire::input::password_text(&text, file).lines())[..] {
        [password] if !password.is_empty() => Ok(password.into()),
        _ => Err(error!("{} has to hold one line of text, with the password.", file.display())),
    }
}

fn host_and_port(word: &str) -> Result<Address> {
    let lacks_port = !word.contains(':') || word.ends_with(']');
    if lacks_port { format!("{word}:{DEFAULT_PORT}").parse() } else { word.parse() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_stand_in_a_file_of_one_line_beside_the_configuration() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("ctl.conf");
        std::fs::write(&file, "password-file secret\nsentinel-password-file secret").unwrap();
        assert!(Access::load(Some(&file)).is_err());
        for (text, is_valid) in [
            ("a b", true),
            ("a b\n\n \n", true),
            ("\u{feff}a b\r\n", true),
            ("", false),
            ("\n", false),
            ("a\nb", false),
        ] {
            std::fs::write(folder.path().join("secret"), text).unwrap();
            let read = Access::load(Some(&file))
                .ok()
                .and_then(|it| it.login.password.zip(it.sentinel_login.password));
            assert_eq!(read, is_valid.then(|| ("a b".into(), "a b".into())), "{text:?}");
        }
    }

    #[test]
    fn a_password_file_ends_at_the_stated_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "x".repeat(4096)).unwrap();
        assert_eq!(password_in(file.path()).unwrap().len(), 4096);
        for text in ["x".repeat(4097), format!("x{}", "\n".repeat(5000))] {
            std::fs::write(&file, text).unwrap();
            assert!(password_in(file.path()).unwrap_err().to_string().contains("more than 4096 bytes"));
        }
    }

    fn aimed(text: &str) -> Access {
        let mut access = Access::default();
        access.aim_at(text).unwrap();
        access
    }

    fn read(text: &str) -> Result<Access> {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ctl.conf"), text).unwrap();
        Access::load(Some(&folder.path().join("ctl.conf")))
    }

    #[test]
    fn an_address_has_several_forms() {
        for (text, host, port) in [
            ("db1", "db1", 6379),
            ("10.0.0.1:7000, 10.0.0.2:7000", "10.0.0.1", 7000),
            ("[::1]", "::1", 6379),
            ("redis://[::1]:7000/0", "::1", 7000),
            ("rediss://me:a@b@db1?x=1", "db1", 6379),
        ] {
            assert_eq!(aimed(text).addresses[0], Address { host: host.into(), port }, "{text}");
        }
        assert!(Access::default().aim_at("http://db1").is_err());
    }

    #[test]
    fn a_url_brings_its_login_and_tls() {
        let access = aimed("rediss://me:a%40b%2Fc@db1:7000");
        assert_eq!(
            (access.login.user.as_deref(), access.login.password.as_deref()),
            (Some("me"), Some("a@b/c"))
        );
        assert!(access.tls.tls && aimed("redis://:secret@db1").login.user.is_none());
    }

    #[test]
    fn a_password_is_neither_printed_nor_sent_unencrypted_by_mistake() {
        assert!(
            !Access::default().aim_at("me:hunter2@db1:6379").unwrap_err().to_string().contains("hunter2")
        );
        assert!(read("tls yes\npassword hunter2\n").unwrap().aim_at("redis://db1").is_err());
    }

    #[test]
    fn a_file_as_windows_saves_it_is_read_and_paths_start_at_it() {
        let access =
            read("\u{feff}address a:1 b:2\r\npassword \"two words\"\r\ntls yes\r\ncacert tls/ca.crt\r\n")
                .unwrap();
        assert_eq!((access.addresses.len(), access.login.password.as_deref()), (2, Some("two words")));
        assert_eq!(access.tls.cacert, Some(access.file.unwrap().with_file_name("tls/ca.crt")));
    }

    #[test]
    fn an_error_names_the_line_and_keeps_the_password_to_itself() {
        let error = read("user me\npasword hunter2\n").err().unwrap().to_string();
        assert!(error.ends_with("line 2: Unknown directive. Did you mean `password`?"), "{error}");
        assert!(!error.contains("hunter2"));
    }
}
