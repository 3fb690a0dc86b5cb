//! Whether a member that does not answer the survey is gone, or only hidden from this host. No I/O.

use super::{Deployment, Member, describes, is_heard};

/// A master with an in-sync set sends its replicas something at least once a second.
const MOST_SILENCE_SECS: u64 = 1;

impl Deployment {
    /// A replica that still gets the stream of `member`.
    pub fn follower_of(&self, member: &Member) -> Option<&Member> {
        self.node_members().find(|replica| {
            let info = &replica.info;
            info.is_linked()
                && info.master().is_some_and(|master| member.is_at(&master))
                && info.master_last_io_seconds_ago.is_some_and(|secs| secs <= MOST_SILENCE_SECS)
        })
    }

    /// A member that still hears from `member`. It may take its whole timeout to notice that `member` has stopped.
    pub fn witness_of(&self, member: &Member) -> Option<&Member> {
        if let Some(id) = self.node_at(&member.address).and_then(|node| node.id) {
            for node in &self.nodes {
                // A node that loads has no bus yet, and so suspects nobody.
                if !node.member.info.loading
                    && node.cluster.as_ref().is_some_and(|view| view.heard.contains(&id))
                {
                    return Some(&node.member);
                }
            }
        }
        for sentinel in self.answering_sentinels() {
            let mut known = [&sentinel.master].into_iter().chain(&sentinel.replicas).chain(&sentinel.peers);
            if known.any(|it| describes(it, member) && is_heard(it)) {
                return Some(&sentinel.member);
            }
        }
        self.follower_of(member)
    }

    /// A master that does not answer and would be recovered, and a replica that shows it to be running.
    pub(super) fn hidden_master(&self) -> Option<(&Member, &Member)> {
        for master in self.serving().filter(|master| !master.member.answers()) {
            if let Some(replica) = self.follower_of(&master.member)
                && self.needs_recovery(master.shard)
            {
                return Some((&master.member, replica));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use crate::deployment::findings::Gravity;
    use crate::deployment::testing::under_sentinels;
    use crate::deployment::{Absence, Deployment};
    use crate::link::info::Info;

    /// Host c alone answers.
    fn cut_off() -> Deployment {
        let mut deployment = under_sentinels("abc", "abc");
        let sentinels = deployment.sentinels[..2].iter_mut().map(|sentinel| &mut sentinel.member);
        for member in deployment.nodes[..2].iter_mut().map(|node| &mut node.member).chain(sentinels) {
            (member.absence, member.info) = (Some(Absence::Down("It is silent.".into())), Info::default());
        }
        deployment
    }

    #[test]
    fn a_master_that_still_feeds_a_replica_is_no_outage_and_no_case_for_recover() {
        for (silence, is_hidden) in [(0, true), (5, false)] {
            let mut deployment = cut_off();
            let link = format!("\nmaster_host:a\nmaster_port:7000\nmaster_last_io_seconds_ago:{silence}");
            deployment.nodes[2].member.info.read(&link);
            assert_eq!(deployment.witness_of(&deployment.nodes[0].member).is_some(), is_hidden);
            let findings = deployment.findings();
            assert_eq!(findings.iter().any(|it| it.name == "master-hidden"), is_hidden);
            assert_eq!(findings.iter().any(|it| it.gravity == Gravity::Outage), !is_hidden);
            assert_eq!(findings.iter().any(|it| it.to_string().contains("redoubtctl recover")), !is_hidden);
        }
    }

    #[test]
    fn a_sentinel_is_a_witness_until_it_misses_the_member() {
        for (flags, is_witness) in [
            ("master", true),
            ("s_down,master", false),
            ("s_down,master,refuses_keys", true),
            ("master,disconnected", false),
        ] {
            let mut deployment = cut_off();
            let fields = [("ip", "a"), ("port", "7000"), ("flags", flags)];
            deployment.sentinels[2].master.extend(fields.map(|(name, value)| (name.into(), value.into())));
            assert_eq!(deployment.witness_of(&deployment.nodes[0].member).is_some(), is_witness, "{flags}");
        }
    }
}
