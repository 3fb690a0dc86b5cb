//! The obstacles that show only while the node is the master.

use super::*;
use crate::core::Ability;

fn after(stage: &mut Stage, ms: u64) -> Ability {
    stage.run(ms);
    stage.holder.ability(stage.now)
}

#[test]
fn a_master_that_stays_without_a_proof_is_unable() {
    let mut stage = Stage::holding(settings());
    stage.says = vec![None; 3];
    assert_eq!(after(&mut stage, 1000), Ability::Ready);
    assert_eq!(after(&mut stage, 1500), Ability::NoMajority);
}

#[test]
fn the_claims_of_the_next_master_are_no_conflict() {
    let mut stage = Stage::holding(Settings { on_conflict: OnConflict::Release, ..settings() });
    for (role, pause_ms, ability) in
        [(NodeRole::Master, 10, Ability::InUse), (NodeRole::Replica, 2000, Ability::Ready)]
    {
        stage.role = Some(role);
        for _ in 0..40 {
            stage.give(Input::Claimed { index: 0, by: [2; 6] });
            stage.run(pause_ms);
        }
        assert_eq!(after(&mut stage, 1), ability);
    }
}

#[test]
fn a_lasting_refusal_counts_until_the_operator_ends_it() {
    let mut stage = Stage::holding(settings());
    stage.role = Some(NodeRole::Replica);
    stage.run(500);
    for ability in [Ability::Ready, Ability::Failing] {
        stage.give(Input::Failed {
            index: 0,
            what: Action::Hold { until: stage.now },
            error: "refused".into(),
        });
        assert_eq!(after(&mut stage, 70_000), ability);
    }
    stage.give(Input::Maintenance(false));
    assert_eq!(after(&mut stage, 1), Ability::Ready);
}
