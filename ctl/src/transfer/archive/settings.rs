//! `archive.conf`, which says where an archive is and how it is kept.
//!
//! It lies beside `redoubtctl.conf`, and is a file of its own because older releases refuse directives that they lack.

use std::io::Write;
use std::path::{Path, PathBuf};

use redoubt_admin::access::password_in;
use redoubt_admin::{Result, error, span};
use redoubt_archive::Archive;
use redoubt_archive::seal::Secret;
use redoubt_archive::store::Store;
use redoubt_archive::store::folder::Folder;
use redoubt_archive::store::s3::{KEY_NAMES, Options, Place, Role, S3};
use redoubt_wire::directives::{self, Directive};
use redoubt_wire::input;

pub const FILE: &str = "archive.conf";
const DIRECTIVES: &[&str] = &[
    "url",
    "secret",
    "secret-file",
    "host",
    "keep",
    "prune",
    "interval",
    "base-interval",
    "spool-limit",
    "credentials-file",
    "cacert",
    "profile",
    "instance-role",
    "web-identity",
    "proxy",
    "storage-class",
    "server-side-encryption",
    "kms-key",
];
const COLD_CLASSES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];
const ENCRYPTION: &str = "x-amz-server-side-encryption";
const SECRET_CHARS: usize = 32;
const DAY_MS: u64 = 86_400_000;

/// The place of an archive.
pub enum Url {
    Folder(PathBuf),
    Bucket(Box<Place>),
}

#[derive(PartialEq)]
pub struct Settings {
    pub file: PathBuf,
    url: String,
    secret: String,
    client: Options,
    /// The content of `cacert`, by which a renewal is noticed.
    authorities: Option<Vec<u8>>,
    /// The archiver follows only the nodes at this address.
    pub host: Option<String>,
    pub keep_ms: u64,
    /// The archiver deletes what is older than `keep`.
    pub prunes: bool,
    /// The time between two segments with writes.
    pub interval_ms: u64,
    pub base_interval_ms: u64,
    /// The most bytes of one master's stream that wait on disk.
    pub spool_bytes: u64,
}

impl Url {
    pub fn parse(text: &str) -> Result<Url> {
        match (text.strip_prefix("s3://"), text.strip_prefix("file://").unwrap_or(text)) {
            (Some(rest), _) => Ok(Url::Bucket(Place::parse(rest)?.into())),
            (None, path) if path.starts_with('/') => Ok(Url::Folder(path.into())),
            _ => {
                Err("An archive's URL is the absolute path of a folder, s3://BUCKET/PREFIX?region=NAME, or \
                      s3://BUCKET/PREFIX?endpoint=https://HOST."
                    .into())
            }
        }
    }
}

impl Settings {
    pub fn load(file: &Path) -> Result<Settings> {
        let file = &std::path::absolute(file).unwrap_or_else(|_| file.into());
        let mut settings = Settings {
            file: file.into(),
            url: String::new(),
            secret: String::new(),
            client: Options { key_file: file.into(), ..Options::default() },
            authorities: None,
            host: None,
            keep_ms: 7 * DAY_MS,
            prunes: true,
            interval_ms: 5000,
            base_interval_ms: DAY_MS,
            spool_bytes: 1 << 30,
        };
        // No error quotes a line, which may hold a secret.
        for directive in directives::load(file).map_err(|error| error.brief())? {
            let origin = &directive.origin;
            settings
                .apply(&directive)
                .map_err(|why| error!("{}:{}: {why}", origin.file.display(), origin.line))?;
        }
        let file = file.display();
        match settings.secret.len() {
            _ if settings.url.is_empty() => {
                Err(error!("{file} lacks a line `url`, which names the bucket or the folder."))
            }
            0 => Err(error!(
                "{file} lacks a line `secret`. Each host's {FILE} in the folder of `init` has it."
            )),
            short @ ..SECRET_CHARS => Err(error!(
                "The secret in {file} has {short} characters. It needs {SECRET_CHARS} or more random ones, and `init` writes 64."
            )),
            _ => Ok(settings),
        }
    }

    fn apply(&mut self, directive: &Directive) -> Result {
        let name = directive.name.as_str();
        // The store reads its keys by itself, for each request.
        if KEY_NAMES.iter().any(|key| name.split('=').next() == Some(key)) {
            return Ok(());
        }
        let word = || match &directive.args[..] {
            [word] => Ok(String::from_utf8_lossy(word).into_owned()),
            [] => Err(error!("`{name}` lacks its value.")),
            [sign, _] if sign == b"=" => Err(error!("Leave out the = after `{name}`.")),
            _ => Err(error!(
                "`{name}` takes one value and no comment, as in `keep 30d`. Put a path with spaces into quotes."
            )),
        };
        let path = || word().map(|word| directive.origin.file.with_file_name("").join(word));
        let time = |most: &str| {
            let ms = span::with_unit(&word()?).filter(|ms| *ms >= 1000 && Some(*ms) <= span::with_unit(most));
            ms.ok_or_else(|| error!("`{name}` takes a number with s, m, h or d, from 1s to {most}."))
        };
        match name {
            "url" => self.url = Url::parse(&word()?).and(word())?,
            "secret" => self.secret = word()?,
            "secret-file" => self.secret = password_in(&path()?)?,
            "host" => self.host = Some(word()?),
            "keep" => self.keep_ms = time("365d")?,
            "prune" => {
                self.prunes = match word()?.to_lowercase().as_str() {
                    "yes" => true,
                    "no" => false,
                    _ => return Err("`prune` takes yes or no.".into()),
                }
            }
            "interval" => self.interval_ms = time("60s")?,
            "base-interval" => self.base_interval_ms = time("7d")?,
            "spool-limit" => {
                let bytes = directives::memory(word()?.as_bytes())
                    .filter(|bytes| (1 << 20..=1 << 40).contains(bytes));
                self.spool_bytes = bytes.ok_or("`spool-limit` takes a size from 1mb to 1024gb.")?;
            }
            "credentials-file" => self.client.key_file = path()?,
            "profile" => self.client.profile = Some(word()?),
            "proxy" => self.client.proxy = Some(http_url(name, word()?)?),
            "instance-role" => self.client.role = Some(Role::Instance(http_url(name, word()?)?)),
            "web-identity" => self.client.role = Some(web_identity(directive)?),
            "storage-class" if COLD_CLASSES.contains(&word()?.to_uppercase().as_str()) => {
                return Err(
                    "Objects of this class cannot be read at once. Choose one such as STANDARD_IA.".into()
                );
            }
            "storage-class" => _ = self.client.headers.insert("x-amz-storage-class", word()?),
            "server-side-encryption" => _ = self.client.headers.insert(ENCRYPTION, word()?),
            "kms-key" => {
                self.client.headers.entry(ENCRYPTION).or_insert("aws:kms".into());
                self.client.headers.insert("x-amz-server-side-encryption-aws-kms-key-id", word()?);
            }
            "cacert" => (self.authorities, self.client.cacert) = (input::read(&path()?).ok(), Some(path()?)),
            _ => {
                return Err(error!(
                    "Unknown directive. Each line is a name, a space and a value. The names are: {}, {}.",
                    DIRECTIVES.join(", "),
                    KEY_NAMES.join(", ")
                ));
            }
        }
        Ok(())
    }

    /// Whether both name the same archive.
    pub fn has_archive_of(&self, other: &Settings) -> bool {
        self.url == other.url && self.secret == other.secret
    }

    /// The name under which an archiver finds the spools of its predecessor. The URL's options may be corrected meanwhile.
    pub fn spool_owner(&self) -> String {
        format!("{} {}", self.url.split('?').next().unwrap_or_default(), self.host.as_deref().unwrap_or("*"))
    }

    /// Whether the URL's path ends in this name.
    pub fn is_named(&self, name: &str) -> bool {
        Path::new(self.url.split('?').next().unwrap_or_default()).ends_with(name)
    }

    /// The archive, which is not contacted yet.
    pub fn archive(&self) -> Result<Archive> {
        Ok(Archive::new(self.store()?, Secret(self.secret.clone())))
    }

    /// Like [`Settings::archive`], for a verb that waits for a store with trouble instead of beginning again.
    pub fn patient_archive(&self) -> Result<Archive> {
        let Url::Bucket(place) = Url::parse(&self.url)? else { return self.archive() };
        let client = self.client(*place)?.patient(|text| _ = writeln!(std::io::stderr(), "*** {text}"));
        Ok(Archive::new(Box::new(client), Secret(self.secret.clone())))
    }

    pub fn store(&self) -> Result<Box<dyn Store>> {
        Ok(match Url::parse(&self.url)? {
            Url::Folder(path) => Box::new(Folder(path)),
            Url::Bucket(place) => Box::new(self.client(*place)?),
        })
    }

    fn client(&self, place: Place) -> Result<S3> {
        Ok(S3::new(place, self.client.clone())?)
    }
}

fn http_url(directive: &str, word: String) -> Result<String> {
    if word.starts_with("http://") || word.starts_with("https://") {
        Ok(word)
    } else {
        Err(error!("`{directive}` takes a URL that begins with http:// or https://."))
    }
}

fn web_identity(directive: &Directive) -> Result<Role> {
    let words = Vec::from_iter(directive.args.iter().map(|word| String::from_utf8_lossy(word).into_owned()));
    let Ok([endpoint, arn, file]) = <[String; 3]>::try_from(words) else {
        return Err(
            "`web-identity` takes the token service's URL, the role's ARN, and the token's file.".into()
        );
    };
    let token_file = directive.origin.file.with_file_name("").join(file);
    Ok(Role::WebIdentity { endpoint: http_url("web-identity", endpoint)?, arn, token_file })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_line_is_named_and_not_quoted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = |line: &str| {
            std::fs::write(&file, format!("\u{feff}url file:///a\r\nsecret {}\r\n{line}", "s".repeat(32)))
                .unwrap();
            Settings::load(file.path())
        };
        assert_eq!(
            load("KEEP 2h\naws_access_key_id = a\nAWS_SECRET_ACCESS_KEY=b").ok().unwrap().keep_ms,
            7_200_000
        );
        for line in [
            "hidden",
            "secret \"hidden",
            "secret a hidden",
            "url s3://a:hidden@b",
            "url b",
            "keep 7",
            "instance-role yes",
            "proxy a:hidden@b",
            "web-identity hidden",
            "storage-class GLACIER",
            "prune never",
            "interval 2m",
        ] {
            let text = load(line).err().unwrap().to_string();
            assert!(text.contains(":3: ") && !text.contains("hidden"), "{text}");
        }
        for (line, said) in
            [("secret short", "has 5 characters"), ("secret", "lacks its value"), ("url = /a", "the =")]
        {
            assert!(load(line).err().unwrap().to_string().contains(said), "{line}");
        }
    }

    #[test]
    fn a_cacert_that_is_renewed_in_place_needs_a_new_client() {
        let scratch = tempfile::tempdir().unwrap();
        let file = scratch.path().join(FILE);
        let url = "s3://bucket/a?endpoint=https://127.0.0.1";
        std::fs::write(&file, format!("url {url}\nsecret {}\ncacert ca.crt\n", "s".repeat(32))).unwrap();
        let [first, same, renewed] = ["first", "first", "renewed"].map(|text| {
            std::fs::write(scratch.path().join("ca.crt"), text).unwrap();
            Settings::load(&file).unwrap()
        });
        assert!(same == first);
        assert!(renewed != first && renewed.has_archive_of(&first));
    }
}
