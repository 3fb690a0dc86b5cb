//! The names of the files that `init` writes, and what can be read from them. No I/O.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::Result;
use x509_parser::certificate::X509Certificate;

use super::key::is_secret;
use super::settings::Settings;

pub const BLUEPRINT: &str = "deployment.json";
/// The servers that `deploy` has yet to replace.
pub const ADOPTION: &str = "adoption.json";
pub const CA_CERTIFICATE: &str = "ca.crt";
pub const CA_KEY: &str = "ca.key";
/// The folder with what applications need.
pub const APPLICATION: &str = "application";
/// The folder with files that were replaced, and with those of removed hosts.
pub const EARLIER: &str = ".earlier";
/// The names beside the hosts' folders.
pub const SHARED_NAMES: [&str; 4] = [BLUEPRINT, CA_CERTIFICATE, CA_KEY, APPLICATION];
pub const SENTINEL: &str = "sentinel.conf";
pub const AGENT: &str = "vip-hook.yaml";
pub const ARCHIVE: &str = "archive.conf";
pub const CTL: &str = "redoubtctl.conf";
/// A random line from `init`, and one for each later change of secrets. By these `deploy` knows an old copy of the folder.
pub const REVISION: &str = "revision";
/// The authorities that a host trusts.
pub const TRUSTED: &str = "tls/ca.crt";
pub const CERTIFICATE: &str = "tls/host.crt";
pub const KEY: &str = "tls/host.key";
/// The request for a certificate of the operator's own authority. It stays in the folder.
pub const REQUEST: &str = "tls/host.csr";

/// The name that only members have in their certificates, so that an application's certificate cannot pass for one.
pub const PEER_NAME: &str = "member.redoubt.internal";

/// The texts of files, by their paths within a folder.
pub type Files = BTreeMap<String, String>;

/// The settings in one of these files. A missing file has none.
pub fn settings(files: &Files, name: &str) -> Settings {
    Settings::parse(name, files.get(name).map_or("", String::as_str))
}

/// The settings in each of these files whose name is meant.
pub fn settings_of(files: &Files, is_meant: impl Fn(&str) -> bool) -> Vec<Settings> {
    files.keys().filter(|name| is_meant(name)).map(|name| settings(files, name)).collect()
}

/// Changes the settings in one of these files, if it is there.
pub fn edit<T>(files: &mut Files, name: &str, change: impl FnOnce(&mut Settings) -> T) -> Option<T> {
    let text = files.get_mut(name)?;
    let mut file = Settings::parse(name, text);
    let outcome = change(&mut file);
    *text = file.to_string();
    Some(outcome)
}

pub fn node(port: u16) -> String {
    format!("node-{port}.conf")
}

/// The service that reads the file of a node or a Sentinel.
pub fn unit_of(name: &str) -> String {
    format!("redoubt-{}", name.trim_end_matches(".conf").replace('-', "@"))
}

pub fn port_of(name: &str) -> Option<u16> {
    name.strip_prefix("node-")?.strip_suffix(".conf")?.parse().ok()
}

/// The ports of the nodes that have files among these, the lowest first.
pub fn ports_in(files: &Files) -> Vec<u16> {
    let mut ports = Vec::from_iter(files.keys().filter_map(|name| port_of(name)));
    ports.sort_unstable();
    ports
}

/// The ports in the addresses of a `redoubtctl.conf`, the lowest first.
pub fn ports_listed(ctl: &Settings) -> Vec<u16> {
    let addresses = ctl.get("address").into_iter().flat_map(|line| &line.words);
    let ports = addresses.filter_map(|address| address.rsplit_once(':')?.1.parse().ok());
    std::collections::BTreeSet::from_iter(ports).into_iter().collect()
}

/// Whether this is the file of a node or a Sentinel.
pub fn is_server(name: &str) -> bool {
    name == SENTINEL || port_of(name).is_some()
}

/// Whether this is the file of any of the programs.
pub fn has_settings(name: &str) -> bool {
    is_server(name) || name == AGENT || name == CTL
}

/// Whether a path stays within its folder, and is not that of a hidden file, an editor's copy, a request for a
/// certificate, or a program's side file.
pub fn is_managed(path: &str) -> bool {
    path.split('/').all(|part| !part.is_empty() && !part.starts_with('.'))
        && !path.ends_with('~')
        && !path.ends_with("host.csr")
        && path.split_once(".conf.").is_none_or(|(_, ending)| ending == "d" || ending.starts_with("d/"))
}

/// Whether a host has files of members, and these only read them.
pub fn are_declared(files: &Files) -> bool {
    let servers = settings_of(files, is_server);
    !servers.is_empty() && servers.iter().all(Settings::is_declared)
}

pub fn revision(files: &Files) -> Vec<&str> {
    files.get(REVISION).into_iter().flat_map(|text| text.split_whitespace()).collect()
}

/// The address of the host that has these files.
pub fn address_in(files: &Files) -> Option<IpAddr> {
    settings_of(files, |_| true).iter().find_map(|file| file.value("bind-source-addr")?.parse().ok())
}

/// The passwords and secrets that stand in a host's files.
pub fn secrets(files: &Files) -> Vec<String> {
    let mut all = Vec::new();
    for (key, line) in settings_of(files, |_| true).iter().flat_map(Settings::iter) {
        if key.name == "user" {
            all.extend(line.words.iter().filter_map(|rule| rule.strip_prefix('>')).map(String::from));
        } else if is_secret(key.name.trim_end_matches(':')) {
            all.extend(line.words.last().cloned());
        }
    }
    all.retain(|secret| !secret.is_empty());
    all
}

/// The words in the members' files that may be secrets which a typing mistake has parted from their directives.
pub fn stray_words(files: &Files) -> Vec<String> {
    let servers = settings_of(files, is_server);
    let unknown = servers.iter().flat_map(Settings::iter).filter(|(key, _)| !key.is_known());
    let stray =
        unknown.filter_map(|(_, line)| match line.text.trim().trim_end_matches('=').split_once('=') {
            Some((_, value)) => Some(value.trim()),
            None => line.words.is_empty().then(|| line.text.trim()),
        });
    // A short word would be found in other text.
    stray.filter(|word| word.len() > 5).flat_map(|word| [word.into(), word.to_lowercase()]).collect()
}

/// The blocks of a PEM text.
pub fn certificates_in(text: &str) -> impl Iterator<Item = String> {
    let blocks = text.split_inclusive("-----END CERTIFICATE-----");
    blocks.filter_map(|block| Some(block[block.find("-----BEGIN")?..].replace('\r', "") + "\n"))
}

/// Reads a field of the first certificate in a PEM text.
pub fn in_certificate<T>(text: &str, field: impl Fn(&X509Certificate<'_>) -> T) -> Option<T> {
    let (_, block) = x509_parser::pem::parse_x509_pem(text.as_bytes()).ok()?;
    block.parse_x509().ok().map(|certificate| field(&certificate))
}

/// The certificates of a PEM text that are their own issuers. OpenSSL accepts a chain only if it ends in one of these.
pub fn roots_in(text: &str) -> String {
    let is_root = |one: &String| in_certificate(one, |it| it.issuer() == it.subject()) == Some(true);
    certificates_in(text).filter(is_root).collect()
}

/// Each certificate of these PEM texts once.
pub fn bundle<'a>(texts: impl IntoIterator<Item = &'a String>) -> String {
    let all = std::collections::BTreeSet::from_iter(texts.into_iter().flat_map(|text| certificates_in(text)));
    all.into_iter().collect()
}

/// The text of `deployment.json`.
pub fn stored(content: &impl serde::Serialize) -> Result<String> {
    serde_json::to_string_pretty(content).map(|text| text + "\n").map_err(|error| error.to_string())
}
