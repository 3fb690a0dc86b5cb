//! An archive in a bucket of S3, or of a server that speaks its protocol.
//!
//! The client contacts only the addresses that it was given: it follows no redirection, takes no proxy from the environment,
//! and looks for no metadata service. Its URLs are signed, and a server's messages may quote them, so errors show neither.

mod faults;
mod keys;
mod xml;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use faults::{Fault, Kind, PATIENCE, error_code};
use keys::Session;
pub use keys::{KEY_NAMES, Role};
use md5::{Digest, Md5};
use parking_lot::Mutex;
use redoubt_admin::pauses::Pauses;
use redoubt_wire::input;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle};
use ureq::http::Response;
use ureq::tls::{PemItem, RootCerts, TlsConfig, parse_pem};
use ureq::{Agent, Body, Proxy};
use xml::Page;

use super::Store;
use crate::seal::OBJECT_BYTES;
use crate::{Error, Result};

/// The most names in one page of a listing.
const PAGE_NAMES: usize = 1000;
/// The most requests that a reader has under way. Each keeps its connection.
pub const REQUESTS_AT_ONCE: usize = 64;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const SILENCE_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a whole request. A restore fetches several objects of some megabytes at once, perhaps over a slow line.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// The times for the first attempts at a small upload. All later writes wait behind one that hangs.
const SMALL_UPLOAD_SECS: [u64; 3] = [3, 6, 12];
const SMALL_UPLOAD_BYTES: usize = 256 << 10;
const SIGNATURE_LIFE: Duration = Duration::from_secs(900);
/// The pauses before a request is repeated.
const PAUSES: Pauses = Pauses::growing(100, 15_000, 300);
/// The least time between two notices that a reader waits.
const NOTICE_PERIOD: Duration = Duration::from_secs(30);
/// The files in which the families of Linux keep the authorities that they trust.
const SYSTEM_AUTHORITIES: [&str; 5] = [
    "etc/ssl/certs/ca-certificates.crt",
    "etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "etc/pki/tls/certs/ca-bundle.crt",
    "etc/ssl/ca-bundle.pem",
    "etc/ssl/cert.pem",
];

/// A bucket, and the start of the archive's names in it.
#[derive(Clone, Debug)]
pub struct Place {
    bucket: Bucket,
    prefix: String,
}

/// The way in which a client reaches its store.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// The file with the keys. It is read for each request, so another program can renew them.
    pub key_file: PathBuf,
    /// The section of that file.
    pub profile: Option<String>,
    /// The role whose keys are used instead of the file's.
    pub role: Option<Role>,
    /// The authorities that are trusted instead of the system's.
    pub cacert: Option<PathBuf>,
    /// The URL of an HTTP proxy.
    pub proxy: Option<String>,
    /// Further headers of each upload, by their names in lower case.
    pub headers: BTreeMap<&'static str, String>,
}

/// A client of one place.
pub struct S3 {
    place: Place,
    options: Options,
    session: Session,
    agent: Agent,
    /// A request has succeeded, so the settings are right.
    has_answered: AtomicBool,
    notify: Option<fn(&str)>,
    /// The time of the last notice.
    noticed: Mutex<Option<Instant>>,
    /// The start of the faults that a reader waits out. All its requests share one patience, until one succeeds.
    failing_since: Mutex<Option<Instant>>,
}

type Attempt<T> = std::result::Result<T, Fault>;

impl Place {
    /// Reads `BUCKET[/PREFIX]?OPTION=VALUE&…`, the part of a URL after `s3://`. An error quotes none of it.
    pub fn parse(text: &str) -> std::result::Result<Place, &'static str> {
        if text.contains('@') {
            return Err("The URL must hold no keys. They belong into archive.conf.");
        }
        let (path, query) = text.split_once('?').unwrap_or((text, ""));
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        let is_plain =
            |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if name.is_empty() || !path.split('/').all(|word| is_plain(word) && word != "." && word != "..") {
            return Err(
                "Write s3://BUCKET/PREFIX with letters, digits, dots and dashes. A server goes after ?endpoint=.",
            );
        }
        let (mut endpoint, mut region, mut style) = (None, None, None);
        for option in query.split_terminator('&') {
            match option.split_once('=') {
                Some(("endpoint", url)) => {
                    endpoint = Some(percent_encoding::percent_decode_str(url).decode_utf8_lossy())
                }
                Some(("region", word)) if is_plain(word) && !word.is_empty() => region = Some(word),
                Some(("addressing", "path")) => style = Some(UrlStyle::Path),
                Some(("addressing", "host")) => style = Some(UrlStyle::VirtualHost),
                _ => {
                    return Err("The URL takes only endpoint=URL, region=NAME, and addressing=path or host.");
                }
            }
        }
        // Amazon's certificates do not cover the host name of a bucket with a dot.
        let usual_style =
            if endpoint.is_some() || name.contains('.') { UrlStyle::Path } else { UrlStyle::VirtualHost };
        let endpoint = endpoint.or(region.map(|region| format!("https://s3.{region}.amazonaws.com").into()));
        let endpoint = endpoint
            .ok_or("Add ?region=NAME to the URL for Amazon, or ?endpoint=https://HOST for another store.")?;
        let (style, region) = (style.unwrap_or(usual_style), region.unwrap_or("us-east-1").to_owned());
        let bucket =
            endpoint.parse().ok().and_then(|url| Bucket::new(url, style, name.to_owned(), region).ok());
        Ok(Place {
            bucket: bucket.ok_or(
                "Write the endpoint as https://HOST[:PORT]. With addressing=host it has to be a name.",
            )?,
            prefix: prefix.split('/').filter(|word| !word.is_empty()).flat_map(|word| [word, "/"]).collect(),
        })
    }
}

impl S3 {
    /// A client, which contacts nothing yet.
    pub fn new(place: Place, options: Options) -> Result<S3> {
        let cacert = options.cacert.clone().or_else(|| system_authorities(Path::new("/")));
        let proxy = options.proxy.as_deref().map(Proxy::new).transpose();
        let proxy =
            proxy.map_err(|_| Error::Store("Write `proxy` in archive.conf as http://HOST:PORT.".into()))?;
        let mut authorities = Vec::new();
        if let Some(file) = &cacert {
            for item in
                parse_pem(&redoubt_wire::input::decoded(&read_file(file)?)).map_while(|item| item.ok())
            {
                if let PemItem::Certificate(certificate) = item {
                    authorities.push(certificate);
                }
            }
        }
        if authorities.is_empty() && place.bucket.base_url().scheme() == "https" {
            let text = "No certificate authority is known for the archive's store. Install ca-certificates, or name a PEM file \
                        as `cacert` in archive.conf.";
            return Err(Error::Store(text.into()));
        }
        #[allow(deprecated, reason = "ring lacks post-quantum algorithms, but needs nothing installed")]
        let tls = TlsConfig::builder()
            .unversioned_rustls_crypto_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .root_certs(RootCerts::new_with_certs(&authorities));
        let config = Agent::config_builder()
            .tls_config(tls.build())
            .proxy(proxy)
            .max_redirects(0)
            .http_status_as_error(false)
            .max_idle_connections(REQUESTS_AT_ONCE)
            .max_idle_connections_per_host(REQUESTS_AT_ONCE)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_per_read(Some(SILENCE_TIMEOUT))
            .timeout_per_write(Some(SILENCE_TIMEOUT))
            .timeout_global(Some(REQUEST_TIMEOUT));
        Ok(S3 {
            place,
            options,
            session: Session::default(),
            agent: config.build().into(),
            has_answered: false.into(),
            notify: None,
            noticed: Mutex::default(),
            failing_since: Mutex::default(),
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.place.prefix)
    }

    /// Makes this the client of a reader, which repeats a request for minutes, and tells `notify` that it waits.
    pub fn patient(self, notify: fn(&str)) -> S3 {
        S3 { notify: Some(notify), ..self }
    }

    /// Makes an attempt, and further ones after a passing fault.
    fn call<T>(&self, verb: &str, mut attempt: impl FnMut(&Credentials) -> Attempt<T>) -> Result<T> {
        let (began, mut pauses, mut repeats) = (Instant::now(), PAUSES, 0);
        loop {
            let keys = match &self.options.role {
                Some(role) => self.session.keys(role, &self.agent),
                None => keys::in_file(&self.options.key_file, self.options.profile.as_deref()),
            };
            // Another program may be about to renew a file of keys that has worked so far, and a reader waits for that.
            let awaits_keys =
                self.notify.is_some() && self.options.role.is_none() && self.has_answered.load(Relaxed);
            let keys = keys
                .map_err(|fault| if awaits_keys { Fault { kind: Kind::Passing, ..fault } } else { fault });
            let fault = match keys.and_then(|keys| attempt(&keys)) {
                Ok(reply) => {
                    self.has_answered.store(true, Relaxed);
                    *self.failing_since.lock() = None;
                    return Ok(reply);
                }
                Err(Fault { kind: Kind::Expired, why }) if self.options.role.is_some() || awaits_keys => {
                    self.session.forget();
                    Fault { kind: Kind::Passing, why }
                }
                Err(Fault { kind: Kind::Unanswered, why }) if self.options.proxy.is_some() => {
                    // The setting is not quoted, since it may have a password.
                    let why = format!(
                        "{why} The request goes through the `proxy` in archive.conf, so check that first."
                    );
                    Fault { kind: Kind::Unanswered, why }
                }
                Err(fault) => fault,
            };
            let error = self.cannot(verb, &fault.why);
            let may_pass = match fault.kind {
                Kind::Lasting | Kind::Expired => false,
                Kind::Unanswered => self.has_answered.load(Relaxed),
                Kind::Passing | Kind::Throttled => true,
            };
            if let Some(notify) = self.notify
                && may_pass
                && let Some(left) = self.patience_left(began)
            {
                let mut noticed = self.noticed.lock();
                if repeats > 1 && noticed.is_none_or(|last| last.elapsed() > NOTICE_PERIOD) {
                    *noticed = Some(Instant::now());
                    let minutes = left.as_secs().div_ceil(60);
                    notify(&format!("Waiting up to {minutes} min for the store. {error}"));
                }
            } else if !fault.is_repeated(repeats, began.elapsed()) {
                return Err(error);
            }
            pauses.sleep();
            repeats += 1;
        }
    }

    /// The time for which a reader still waits, after a fault of a request that began then.
    fn patience_left(&self, began: Instant) -> Option<Duration> {
        PATIENCE.checked_sub(self.failing_since.lock().get_or_insert(began).elapsed())
    }

    /// Lists until the end, or until it has the wanted number of names.
    fn list_pages(&self, folder: &str, after: &str, mut wanted: usize, take: &mut dyn FnMut(&str)) -> Result {
        let mut token: Option<String> = None;
        loop {
            let page = self.call("list", |keys| {
                let mut action = self.place.bucket.list_objects_v2(Some(keys));
                action.with_prefix(self.key(folder));
                action.with_max_keys(wanted.min(PAGE_NAMES));
                match &token {
                    Some(token) => action.with_continuation_token(token),
                    None if after.is_empty() => {}
                    None => action.with_start_after(self.key(after)),
                }
                let body = body_of(self.agent.get(action.sign(SIGNATURE_LIFE).as_str()).call()?)?;
                match Page::parse(&body.unwrap_or_default()) {
                    Some(page) if token.is_none() || page.next != token => Ok(page),
                    _ => Err(Fault {
                        kind: Kind::Unanswered,
                        why: "its reply is no page of a listing. Check the endpoint, which must not name the bucket.".into(),
                    }),
                }
            })?;
            page.keys.iter().filter_map(|key| key.strip_prefix(&self.place.prefix)).for_each(&mut *take);
            token = page.next;
            wanted = wanted.saturating_sub(page.keys.len());
            if token.is_none() || wanted == 0 {
                return Ok(());
            }
        }
    }

    fn cannot(&self, verb: &str, why: &str) -> Error {
        Error::Store(format!("Cannot {verb} {self} at {}: {why}", self.place.bucket.base_url().authority()))
    }
}

impl std::fmt::Display for S3 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "s3://{}/{}", self.place.bucket.name(), self.place.prefix.trim_end_matches('/'))
    }
}

impl Store for S3 {
    fn put(&self, name: &str, bytes: &[u8]) -> Result {
        let (key, mut headers) = (self.key(name), self.options.headers.clone());
        // A bucket with Object Lock demands this sum.
        headers.insert("content-md5", BASE64_STANDARD.encode(Md5::digest(bytes)));
        let mut limits = if bytes.len() <= SMALL_UPLOAD_BYTES { SMALL_UPLOAD_SECS.iter() } else { [].iter() };
        self.call("write to", |keys| {
            let limit = limits.next().map_or(REQUEST_TIMEOUT, |secs| Duration::from_secs(*secs));
            let mut action = self.place.bucket.put_object(Some(keys), &key);
            for (name, value) in &headers {
                action.headers_mut().insert(*name, value);
            }
            let request = self.agent.put(action.sign(SIGNATURE_LIFE).as_str());
            let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value));
            let request = request.config().timeout_global(Some(limit)).build();
            body_of(request.send(bytes)?)?.map(drop).ok_or_else(|| Fault::of_reply(404, b""))
        })
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let (key, bucket) = (self.key(name), &self.place.bucket);
        self.call("read", |keys| {
            body_of(self.agent.get(bucket.get_object(Some(keys), &key).sign(SIGNATURE_LIFE).as_str()).call()?)
        })
    }

    fn list(&self, folder: &str, after: &str, take: &mut dyn FnMut(&str)) -> Result {
        self.list_pages(folder, after, usize::MAX, take)
    }

    fn first(&self, folder: &str, after: &str) -> Result<Option<String>> {
        let mut names = Vec::new();
        self.list_pages(folder, after, 1, &mut |name| names.push(name.to_owned()))?;
        match names.into_iter().min() {
            Some(name) if name.as_str() <= after => {
                Err(self.cannot("list", "it ignores `start-after`. Upgrade the store, or choose another."))
            }
            first => Ok(first),
        }
    }

    fn delete(&self, name: &str) -> Result {
        let (key, bucket) = (self.key(name), &self.place.bucket);
        let send = |keys: &Credentials| {
            body_of(
                self.agent
                    .delete(bucket.delete_object(Some(keys), &key).sign(SIGNATURE_LIFE).as_str())
                    .call()?,
            )
        };
        self.call("delete from", send).map(drop)
    }

    fn may_be_unmounted(&self) -> bool {
        false
    }
}

/// The body of a reply, or `None` if there is no such object.
fn body_of(mut reply: Response<Body>) -> Attempt<Option<Vec<u8>>> {
    let body = reply.body_mut().with_config().limit(OBJECT_BYTES).read_to_vec()?;
    match reply.status().as_u16() {
        200..300 => Ok(Some(body)),
        404 if error_code(&body) == "NoSuchKey" => Ok(None),
        status => Err(Fault::of_reply(status, &body)),
    }
}

/// The file with the authorities that the system below `root` trusts.
pub(super) fn system_authorities(root: &Path) -> Option<PathBuf> {
    SYSTEM_AUTHORITIES.iter().map(|file| root.join(file)).find(|file| file.exists())
}

fn read_file(file: &Path) -> Result<Vec<u8>> {
    input::read(file)
        .map_err(|why| Error::Store(format!("Cannot read {} for the archive: {why}", file.display())))
}
