//! The note of where a member's state belongs, and the rules that tell a copy of a member from one that has moved. No I/O.
//!
//! A copy has the original's ids and knows its addresses, so it would join it. A member that starts away from its *home* is
//! a copy if it is another pod of the chart, or if it still runs at home too. Otherwise its address has merely changed.
//! With a new name in `start-apart`, it forgets the original instead, and takes new ids.

use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::acl::PasswordHash;

/// Earlier releases skip this line of the state file, and drop it.
const NOTE: &str = "#= home ";
/// The number of characters at the end of an id that come from the name in `start-apart`.
const APART_DIGITS: usize = 16;

/// A member as it last started. A text that is not known is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Home {
    /// The member's [own host](own_host).
    pub host: String,
    /// The port at which other members reach it.
    pub port: u16,
    /// The id that the member tells when it is asked.
    pub id: String,
    /// The [`login_mark`] of its password for other members.
    pub login: String,
    /// The name in `start-apart`.
    pub apart: String,
    /// The nodes and virtual IPs that its configuration names.
    pub addresses: Vec<String>,
    /// Whether this state has been found to be a copy. It stays one, or a restart of the original would let it in.
    pub is_copy: bool,
}

/// The outcome of asking a member's former home for its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Nothing listens there.
    Nobody,
    /// A server listens, and tells no id.
    Unknown,
    /// A server refuses the password. It may be the original after a change, and the bus of a cluster needs no password.
    NewPassword,
    /// A server has this id.
    Id(String),
}

/// How a member goes on with the state that it has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The state is the member's own.
    Own,
    /// The state is a copy, and the member stops.
    Copy,
    /// The state is a copy, and the member forgets the original.
    Apart,
}

/// The name or address that a copy of this member cannot share with it in one network.
pub fn own_host(announced: &str, source: Option<IpAddr>, bind: &[String]) -> String {
    if release_of(announced).is_some() {
        return announced.into();
    }
    let mut bound = bind.iter().filter_map(|address| address.parse::<IpAddr>().ok());
    let outward = source.or(bound.clone().find(|ip| !ip.is_unspecified() && !ip.is_loopback()));
    let is_loopback =
        |address: &String| address.trim_start_matches('-').parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let stays_inside = announced.is_empty() && bind.iter().all(is_loopback);
    let own = if stays_inside { outward.or(bound.next()) } else { outward };
    own.map_or(announced.into(), |ip| ip.to_string())
}

/// Whether a setting may hold addresses, which a copy must not take over from its original's kept changes.
pub fn has_addresses(key: &str) -> bool {
    let starts = [
        "bind",
        "replica-announce-",
        "cluster-announce-",
        "cluster-seeds",
        "sentinel announce-ip",
        "sentinel announce-port",
        "sentinel node ",
        "sentinel vip ",
    ];
    starts.iter().any(|start| key.starts_with(start))
}

/// The StatefulSet and the domain in the name of one of the chart's pods, such as `redoubt-0.shop.svc.cluster.local`.
pub fn release_of(host: &str) -> Option<(&str, &str)> {
    let (pod, domain) = host.split_once('.')?;
    let (set, ordinal) = pod.rsplit_once('-')?;
    let is_pod = ordinal.parse::<u32>().is_ok() && domain.split('.').nth(1) == Some("svc");
    is_pod.then_some((set, domain))
}

/// A digest that shows a change of the password, and is too short to give it away.
pub fn login_mark(password: &[u8]) -> String {
    PasswordHash::of(password).to_string()[..4].into()
}

/// The id that a member has in the copy called `name`. All members derive the same one without a word between them. A second
/// call changes nothing, so a start that was cut short can be repeated.
pub fn id_apart(id: &str, name: &str) -> String {
    let kept = id.get(..id.len().saturating_sub(APART_DIGITS)).unwrap_or_default();
    format!("{kept}{}", &PasswordHash::of(format!("{kept} {name}").as_bytes()).to_string()[..APART_DIGITS])
}

impl Home {
    pub(super) fn find(text: &[u8]) -> Option<Home> {
        String::from_utf8_lossy(text)
            .lines()
            .find_map(|line| serde_json::from_str(line.strip_prefix(NOTE)?).ok())
    }

    pub(super) fn note(&self) -> String {
        format!("{NOTE}{}", serde_json::to_string(self).expect("a home has only texts and numbers"))
    }

    /// Judges a start here on the state of `former`. `ask` is called only if the address has changed.
    pub fn judge(&self, former: &Home, ask: impl FnOnce() -> Answer) -> Verdict {
        let releases = release_of(&self.host).zip(release_of(&former.host));
        if !self.host.is_empty() && (&self.host, self.port) == (&former.host, former.port) {
            return Verdict::Own;
        }
        if releases.is_some_and(|(now, then)| now == then) {
            // A home that was guessed has no login, and may be the name of any pod of the release.
            let is_other_pod = !former.login.is_empty() && self.host != former.host;
            return if is_other_pod { Verdict::Copy } else { Verdict::Own };
        }
        if !self.apart.is_empty() && self.apart != former.apart {
            return Verdict::Apart;
        }
        if former.is_copy || releases.is_some() {
            return Verdict::Copy;
        }
        if former.host.is_empty() {
            return Verdict::Own;
        }
        let is_original = match ask() {
            Answer::Nobody => false,
            // A member with new secrets cannot ask its original. For any other, this server has inherited the address.
            Answer::Unknown => self.login != former.login,
            Answer::NewPassword => true,
            Answer::Id(id) => id == former.id || former.id.is_empty(),
        };
        if is_original { Verdict::Copy } else { Verdict::Own }
    }

    /// The message with which a copy of this member stops `here`. `path` is its state file.
    pub fn refusal(&self, here: &Home, path: &Path) -> String {
        let (path, Home { host, port, .. }) = (path.display(), self);
        match release_of(host) {
            Some(release) if release_of(&here.host) == Some(release) => format!(
                "{path} is a copy from the pod {host}, whose ids this pod must not share. If that pod still has its volume, delete this pod and its claim, and it gets the data from its master. Otherwise give the volume back to that pod."
            ),
            Some((set, domain)) => format!(
                "{path} is a copy from {set} in {domain}, and this member would join that deployment. To make the copy a deployment of its own, with its data, give Helm --set startApart=true, which sets 'start-apart'. See docs/kubernetes.md."
            ),
            None => format!(
                "{path} is a copy from the deployment that was found running at {host} port {port}, and this member would join it. To make the copy a deployment of its own, with its data, give all its nodes and Sentinels 'start-apart NAME', with one new name: see \"Start a copy apart\" in docs/hosts.md. If this member has merely moved, make sure that it never runs at that address again, and delete this file's lines '#= home' and '#= sum'."
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "redoubt-0.shop.svc.cluster.local";

    fn at(host: &str) -> Home {
        Home { host: host.into(), port: 6379, id: "me".into(), login: login_mark(b"a"), ..Home::default() }
    }

    fn unasked() -> Answer {
        panic!("this start has no reason to ask")
    }

    #[test]
    fn a_pod_of_another_namespace_or_release_is_a_copy() {
        for (host, verdict) in [
            (POD, Verdict::Own),
            ("redoubt-2.shop.svc.cluster.local", Verdict::Copy),
            ("redoubt-0.shop.svc.example", Verdict::Copy),
            ("redoubt-0.drill.svc.cluster.local", Verdict::Copy),
            ("drill-redoubt-0.shop.svc.cluster.local", Verdict::Copy),
        ] {
            assert_eq!(at(host).judge(&at(POD), unasked), verdict, "{host}");
        }
        let guessed = Home { host: POD.replace('0', "1"), ..Home::default() };
        assert_eq!(at(POD).judge(&guessed, unasked), Verdict::Own);
    }

    #[test]
    fn a_member_with_a_new_address_is_a_copy_only_beside_its_original() {
        let (here, former) = (at("10.0.0.4"), at("10.0.0.1"));
        for (answer, verdict) in [
            (Answer::Nobody, Verdict::Own),
            (Answer::Unknown, Verdict::Own),
            (Answer::Id("neighbour".into()), Verdict::Own),
            (Answer::Id("me".into()), Verdict::Copy),
            (Answer::NewPassword, Verdict::Copy),
        ] {
            assert_eq!(here.judge(&former, || answer.clone()), verdict, "{answer:?}");
        }
        let with_new_secrets = Home { login: login_mark(b"b"), ..here.clone() };
        assert_eq!(with_new_secrets.judge(&former, || Answer::Unknown), Verdict::Copy);
        assert_eq!(here.judge(&Home { is_copy: true, ..former }, unasked), Verdict::Copy);
        assert_eq!(here.judge(&Home::default(), unasked), Verdict::Own);
    }

    #[test]
    fn a_name_sets_apart_once_and_never_at_home() {
        let drill = |host| Home { apart: "drill".into(), ..at(host) };
        assert_eq!(drill("db4").judge(&at("db1"), unasked), Verdict::Apart);
        assert_eq!(drill("db1").judge(&at("db1"), unasked), Verdict::Own);
        assert_eq!(drill("db5").judge(&drill("db4"), || Answer::Nobody), Verdict::Own);
        let id = id_apart(&"a".repeat(40), "drill");
        assert!(id.len() == 40 && id == id_apart(&id, "drill") && id != id_apart(&id, "staging"));
    }

    #[test]
    fn the_own_host_is_no_address_that_hosts_share() {
        let host = |announced, bind: &str| {
            own_host(announced, None, &Vec::from_iter(bind.split(' ').map(String::from)))
        };
        assert_eq!(host("db1", "127.0.0.1 -10.0.0.100 10.0.0.1"), "10.0.0.1");
        assert_eq!(host("db1", "0.0.0.0 -::*"), "db1");
        assert_eq!(host("db1", "127.0.0.1 -10.0.0.1"), "db1");
        assert_eq!(host("", "127.0.0.1 -10.0.0.1"), "");
        assert_eq!(host("", "127.0.0.1 -::1"), "127.0.0.1");
        assert_eq!(host(POD, "10.0.0.1"), POD);
    }
}
