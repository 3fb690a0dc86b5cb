//! The keys that sign requests: those of a file or of the environment, or the short-lived ones of a role.
//!
//! A role's service is asked only at the address that a setting names, and nothing is tried as a fallback.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rusty_s3::Credentials;
use ureq::http::Response;
use ureq::{Agent, Body};

use super::faults::{Fault, Kind, error_code};
use super::{Attempt, read_file, xml};

/// The names of the lines with keys.
pub const KEY_NAMES: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
/// The age at which a role's keys are replaced. An instance's keys may have only five minutes left when they arrive.
const RENEWAL: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 240 });
/// After a failure the service is asked this many times as often, since the keys may have only a minute left.
const RETRIES_PER_RENEWAL: u32 = 16;
/// A role's keys up to this age are still tried while its service fails.
const LIFE: Duration = Duration::from_secs(3600);
const TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

/// A service that hands out keys.
#[derive(Clone, PartialEq, Eq)]
pub enum Role {
    /// The role of this machine, from the metadata service (IMDSv2) at this URL.
    Instance(String),
    /// A role that is granted for a token, as to a service account of Kubernetes.
    WebIdentity {
        /// The URL of the token service.
        endpoint: String,
        /// The role's name.
        arn: String,
        /// The file with the token, which is read for each renewal.
        token_file: PathBuf,
    },
}

/// The last keys of a role.
#[derive(Default)]
pub(super) struct Session(Mutex<Option<Grant>>);

struct Grant {
    keys: Credentials,
    received: Instant,
    renewal_due: Instant,
}

impl Session {
    /// Drops keys that the store no longer takes.
    pub fn forget(&self) {
        *self.0.lock() = None;
    }

    pub fn keys(&self, role: &Role, agent: &Agent) -> Attempt<Credentials> {
        let mut last = self.0.lock();
        if let Some(grant) = &*last
            && Instant::now() < grant.renewal_due
        {
            return Ok(grant.keys.clone());
        }
        let now = Instant::now();
        match (role.ask(agent), &mut *last) {
            (Ok(keys), _) => {
                Ok(last.insert(Grant { keys, received: now, renewal_due: now + RENEWAL }).keys.clone())
            }
            (Err(_), Some(grant)) if grant.received.elapsed() < LIFE => {
                grant.renewal_due = Instant::now() + RENEWAL / RETRIES_PER_RENEWAL;
                Ok(grant.keys.clone())
            }
            (Err(fault), _) => Err(fault),
        }
    }
}

impl Role {
    fn ask(&self, agent: &Agent) -> Attempt<Credentials> {
        let fields = match self {
            Role::Instance(url) => {
                // Only this machine can reach its metadata service, so a proxy is of no use.
                let url = url.trim_end_matches('/');
                let request = agent
                    .put(format!("{url}/latest/api/token"))
                    .header("x-aws-ec2-metadata-token-ttl-seconds", "60");
                let token =
                    self.text_of(request.config().proxy(None).timeout_global(TIMEOUT).build().send_empty())?;
                let get = |name: &str| {
                    let request =
                        agent.get(format!("{url}/latest/meta-data/iam/security-credentials/{name}"));
                    let request = request.header("x-aws-ec2-metadata-token", token.trim());
                    self.text_of(request.config().proxy(None).timeout_global(TIMEOUT).build().call())
                };
                let reply: serde_json::Value =
                    serde_json::from_str(&get(get("")?.trim())?).unwrap_or_default();
                ["AccessKeyId", "SecretAccessKey", "Token"].map(|name| reply[name].as_str().map(String::from))
            }
            Role::WebIdentity { endpoint, arn, token_file } => {
                let token = text_in(token_file)?;
                let form = [
                    ("Action", "AssumeRoleWithWebIdentity"),
                    ("Version", "2011-06-15"),
                    ("RoleArn", arn),
                    ("RoleSessionName", "redoubt-archive"),
                    ("WebIdentityToken", token.trim()),
                ];
                let reply = self
                    .text_of(agent.post(endpoint).config().timeout_global(TIMEOUT).build().send_form(form))?;
                ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| {
                    let mut value = None;
                    xml::visit(reply.as_bytes(), |path, text| {
                        if path.ends_with(&["Credentials", name]) {
                            value = Some(text.to_owned());
                        }
                    })?;
                    value
                })
            }
        };
        match fields {
            [Some(id), Some(secret), Some(token)] => Ok(Credentials::new_with_token(id, secret, token)),
            _ => Err(self.fault(Kind::Unanswered, "its reply has none")),
        }
    }

    fn text_of(&self, reply: Result<Response<Body>, ureq::Error>) -> Attempt<String> {
        match reply.and_then(|mut reply| Ok((reply.status().as_u16(), reply.body_mut().read_to_vec()?))) {
            Ok((200, body)) => Ok(String::from_utf8_lossy(&body).into_owned()),
            Ok((status, body)) => Err(self.fault(
                Fault::of_reply(status, &body).kind,
                &format!("it replies {status} {}", error_code(&body)),
            )),
            Err(error) => Err(self.fault(Kind::Unanswered, &error.to_string())),
        }
    }

    fn fault(&self, kind: Kind, why: &str) -> Fault {
        let (setting, url) = match self {
            Role::Instance(url) => ("instance-role", url),
            Role::WebIdentity { endpoint, .. } => ("web-identity", endpoint),
        };
        Fault {
            kind,
            why: format!(
                "{url} grants no keys: {why}. Check `{setting}` in archive.conf, and who may take the role."
            ),
        }
    }
}

/// Reads the keys from lines such as `aws_access_key_id = …`, with or without the equals sign. Of several profiles, the
/// named one counts, or else `default`. A file without keys leaves those of the environment, unless a profile is named.
pub(super) fn in_file(file: &Path, profile: Option<&str>) -> Attempt<Credentials> {
    let (text, mut section, mut lines) = (text_in(file)?, "default", Vec::new());
    for line in text.lines().map(str::trim) {
        if let Some(title) = line.strip_prefix('[').and_then(|rest| rest.split(']').next()) {
            section = title.trim().trim_start_matches("profile ");
        } else if let Some((name, value)) = line.trim_start_matches("export ").split_once(['=', ' ', '\t'])
            && KEY_NAMES.iter().any(|key| key.eq_ignore_ascii_case(name))
        {
            lines.push((section, name, value.trim_start_matches(['=', ' ', '\t']).trim_matches(['"', '\''])));
        }
    }
    let takes_environment = lines.is_empty() && profile.is_none();
    if profile.is_some() || lines.iter().any(|(section, ..)| *section != lines[0].0) {
        lines.retain(|(section, ..)| *section == profile.unwrap_or("default"));
    }
    let values = |key: &str| -> Vec<String> {
        if takes_environment {
            return std::env::var(key.to_uppercase()).into_iter().filter(|value| !value.is_empty()).collect();
        }
        lines
            .iter()
            .filter(|(_, name, _)| name.eq_ignore_ascii_case(key))
            .map(|(.., value)| value.to_string())
            .collect()
    };
    match KEY_NAMES.map(values).each_ref().map(Vec::as_slice) {
        [[id], [secret], []] => Ok(Credentials::new(id, secret)),
        [[id], [secret], [token]] => Ok(Credentials::new_with_token(id, secret, token)),
        [ids, secrets, _] => Err(Fault {
            kind: Kind::Lasting,
            why: format!(
                "{} needs exactly one line `aws_access_key_id`, and one `aws_secret_access_key`, but has {} and {}. If it has \
                 profiles, name one as `profile` in archive.conf.",
                file.display(),
                ids.len(),
                secrets.len()
            ),
        }),
    }
}

fn text_in(file: &Path) -> Attempt<String> {
    let bytes = read_file(file).map_err(|error| Fault { kind: Kind::Lasting, why: error.to_string() })?;
    Ok(redoubt_wire::input::text_of(&bytes))
}
