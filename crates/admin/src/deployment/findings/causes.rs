//! Which findings follow from others, and so which one to deal with first.

use super::{Finding, Gravity};

/// The findings that come down to members that are away, or to a set that waits for a person.
const LOSSES: &[&str] = &["no-quorum", "set-blocked", "master-down", "member-down"];

/// The findings that keep members from voting or from following. No failover, `recover` or `remove` can be relied on while
/// one of them lasts, and its end may make them needless.
const HINDRANCES: &[&str] =
    &["disk-fails", "node-sick", "members-apart", "second-deployment", "right-missing", "sentinel-id-shared"];

/// The findings that can cause one of this name, the deepest cause first.
fn causes_of(name: &str) -> &'static [&'static str] {
    match name {
        "set-blocked" => &["no-quorum", "failover-paused", "loading"],
        "master-down" | "member-down" => &["no-quorum", "set-blocked"],
        "members-apart" | "sentinel-misses-member" => &["sentinel-id-shared"],
        "node-sick" => &["disk-fails"],
        "loading" | "replica-copies" => &["aside-waits"],
        "no-quorum" => &["master-hidden"],
        // A recovery that was interrupted leaves these, and `cluster fix` needs masters that serve.
        "slots-uncovered" => &["set-blocked"],
        // The removal of a dead member brings no address back, and takes a while.
        "virtual-ip-astray" => &["no-quorum", "set-blocked", "master-refuses"],
        "second-master" | "replica-detached" => &["no-quorum", "set-blocked", "master-down"],
        "master-refuses" | "set-incomplete" | "set-changes" | "replica-holds-back" => LOSSES,
        "cluster-down" => &[
            "set-blocked",
            "master-down",
            "slots-uncovered",
            "master-replaced",
            "node-cut-off",
            "members-apart",
        ],
        "node-cut-off" | "slots-disputed" => &["set-blocked", "master-replaced", "members-apart"],
        "agent-unable" => &["no-quorum"],
        "host-costs-data" | "zone-costs-data" => LOSSES,
        "host-stops-service" | "zone-stops-service" => &[
            "no-quorum",
            "set-blocked",
            "master-down",
            "member-down",
            "agent-unable",
            "agent-missing",
            "virtual-ip-unbound",
            "virtual-ip-unproven",
            "certificate-lacks-address",
        ],
        _ => &[],
    }
}

/// A finding that follows from no other, with those that follow from it.
pub struct Cause<'a> {
    /// The finding to deal with.
    pub finding: &'a Finding,
    /// The findings that are expected to end with it.
    pub effects: Vec<&'a Finding>,
}

impl Cause<'_> {
    /// A cause is as grave as the worst that follows from it.
    pub fn gravity(&self) -> Gravity {
        self.effects.iter().map(|effect| effect.gravity).fold(self.finding.gravity, Ord::min)
    }
}

/// Groups findings by their causes. The cause with the gravest effect comes first, after what hinders its fix.
pub fn by_cause(findings: &[Finding]) -> Vec<Cause<'_>> {
    let cause_of = |at: &usize| {
        let effect = &findings[*at];
        let is_cause = |name: &str, cause: &Finding| {
            cause.name == name && cause.shard.zip(effect.shard).is_none_or(|(one, other)| one == other)
        };
        causes_of(effect.name).iter().find_map(|name| findings.iter().position(|cause| is_cause(name, cause)))
    };
    let roots: Vec<usize> = (0..findings.len())
        .map(|at| std::iter::successors(Some(at), cause_of).last().unwrap_or(at))
        .collect();
    let cause = |root: usize| {
        let effects = (0..findings.len()).filter(|at| roots[*at] == root && *at != root);
        Cause { finding: &findings[root], effects: effects.map(|at| &findings[at]).collect() }
    };
    let mut causes: Vec<Cause<'_>> = (0..findings.len()).filter(|at| roots[*at] == *at).map(cause).collect();
    let has_loss = findings.iter().any(|finding| LOSSES.contains(&finding.name));
    causes.sort_by_key(|cause| {
        let hinders = HINDRANCES.contains(&cause.finding.name);
        // A Sentinel whose disk hangs looks silent to the others, since its replies wait behind a vote.
        (!(hinders && has_loss), cause.gravity(), !hinders, cause.finding.name != "disk-fails")
    });
    causes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::Absence;
    use crate::deployment::findings::Act;
    use crate::deployment::testing::under_sentinels;
    use crate::link::info::Info;

    #[test]
    fn the_loss_of_two_hosts_is_one_cause_with_one_way_out() {
        let mut deployment = under_sentinels("abc", "abc");
        let sentinels = deployment.sentinels[..2].iter_mut().map(|sentinel| &mut sentinel.member);
        for member in deployment.nodes[..2].iter_mut().map(|node| &mut node.member).chain(sentinels) {
            member.absence = Some(Absence::Down("It is silent.".into()));
        }
        let findings = deployment.findings();
        let first = &by_cause(&findings)[0];
        assert_eq!((first.finding.name, first.effects.len()), ("no-quorum", 4));
        assert_eq!(first.finding.fix.acts.last(), Some(&Act::run(["recover"])));
    }

    #[test]
    fn a_sentinel_whose_disk_hangs_comes_before_the_peers_that_do_not_hear_it() {
        let mut deployment = under_sentinels("abc", "abc");
        deployment.nodes[0].member.absence = Some(Absence::Down("It is silent.".into()));
        deployment.sentinels[2].member.info =
            Info::parse("sentinel_masters:1\nsentinel_state_save_status:err");
        let silent = [("ip", "c"), ("port", "26381"), ("flags", "s_down")];
        deployment.sentinels[0].peers[0] = silent.map(|(name, value)| (name.into(), value.into())).into();
        let findings = deployment.findings();
        let names = Vec::from_iter(by_cause(&findings).into_iter().map(|cause| cause.finding.name));
        assert_eq!(names[..2], ["disk-fails", "members-apart"]);
    }
}
