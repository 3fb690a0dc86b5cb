//! Simulated deployments under `strict-trust`.

use redoubt_sim::plan::{Plan, Scenario};
use redoubt_sim::run::{Trace, run};
use redoubt_sim::time::{MS, SECOND};
use redoubt_simkit::seeds::short_or_long;

use crate::stories::{await_agreement, settled};

#[test]
fn strict_sentinels_find_each_other_and_fail_over_amid_forged_hellos() {
    for seed in 0..short_or_long(2, 20) {
        let mut world = settled(Plan { strict_trust: true, ..Plan::calm(seed, 3, 3) });
        assert_eq!(world.count("+sentinel"), 6);
        for round in 0..60 {
            if round == 20 {
                world.kill_node(0);
            }
            let (real, id) = (world.sentinel_ip(round % 3), world.sentinels[round % 3].id.clone());
            let other = world.sentinel_ip((round + 1) % 3);
            for (ip, id) in [(&*real, &*id), (&real, "forged"), (&other, &id), ("10.9.9.9", &id)] {
                let hello = format!("{ip},26379,{id},900,m0,{},6379,900", world.node_ip(round % 3));
                world.publish(1, &["PUBLISH", "__sentinel__:hello", &hello].map(Vec::from));
            }
            world.run(100 * MS);
        }
        world.start_node(0);
        await_agreement(&mut world, 30 * SECOND);
        assert_eq!((world.count("+sentinel"), world.count("+switch-master")), (6, 3));
        assert_eq!(world.count("+sentinel-address-switch") + world.count("+sentinel-invalid-addr"), 0);
        assert!(world.history.iter().flatten().all(|event| event.text != "900"));
    }
}

#[test]
fn storms_break_no_rule_under_strict_trust() {
    for seed in 0..short_or_long(3, 60) {
        for scenario in [Scenario::Storm, Scenario::InSync] {
            let outcome =
                run(Plan { strict_trust: true, ..Plan::draw(seed, scenario) }, scenario, Trace::default());
            assert_eq!(outcome.violation, None, "seed {seed} of {scenario:?}");
        }
    }
}
