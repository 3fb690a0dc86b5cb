//! Which findings follow from others, and so which one to deal with first.

use super::Finding;

/// The findings that come down to members that are away, or to a set that waits for a person.
const LOSSES: &[&str] = &["no-quorum", "set-blocked", "master-down", "member-down"];

/// The findings that can cause one of this name, the deepest cause first.
fn causes_of(name: &str) -> &'static [&'static str] {
    match name {
        "set-blocked" => &["no-quorum", "failover-paused", "loading"],
        "master-down" | "member-down" => &["no-quorum", "set-blocked"],
        "node-sick" => &["disk-fails"],
        "master-refuses" | "virtual-ip-astray" | "set-incomplete" | "set-changes" | "replica-holds-back" => {
            LOSSES
        }
        "cluster-down" => {
            &["set-blocked", "master-down", "slots-uncovered", "master-replaced", "node-cut-off"]
        }
        "node-cut-off" | "slots-disputed" => &["set-blocked", "master-replaced"],
        "host-stops-service" | "host-costs-data" | "zone-stops-service" | "zone-costs-data" => LOSSES,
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

/// Groups findings by their causes. The cause with the gravest effect comes first.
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
    causes
        .sort_by_key(|cause| cause.effects.iter().map(|it| it.gravity).fold(cause.finding.gravity, Ord::min));
    causes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deployment::Absence;
    use crate::deployment::findings::Act;
    use crate::deployment::testing::under_sentinels;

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
}
