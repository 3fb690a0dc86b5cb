//! The records that a leader and a witness keep of a failover.

use redoubt_history::{Cause, Event, Failover, Lacked};
use redoubt_wire::resp::value::Value;

use super::solo::{Solo, master_info, node};

fn only_failover(solo: &Solo) -> &Failover {
    let [Event::Failover(failover)] = &solo.records[..] else { panic!("{:?}", solo.records) };
    failover
}

#[test]
fn a_leader_records_the_phases_and_only_a_loss_that_it_has_seen() {
    for (seen, lacked) in [(100, Lacked::Unknown), (130, Lacked::AtLeast(30))] {
        let mut solo = Solo::new(2, 2, &[]);
        solo.infos.insert(node(0), master_info(0, seen) + "master_replid:a\r\n");
        solo.run(2000);
        solo.kill(&node(0));
        solo.elect(2, 1);
        solo.run_to("+elected-leader");
        solo.run(3);
        let left = "master_replid:b\r\nmaster_replid2:a\r\nsecond_repl_offset:101\r\n";
        solo.infos.insert(node(1), master_info(1, 100) + left);
        solo.execs.insert(node(1), Value::Array(vec![Value::Simple(b"OK".to_vec()); 4]));
        solo.answer_all();
        solo.run(100);
        let failover = only_failover(&solo);
        assert_eq!((failover.cause, failover.lacked, failover.epoch), (Some(Cause::Refused), lacked, 1));
        let phases: Vec<_> = failover.phases.iter().map(|it| (it.name.as_str(), it.duration_ms)).collect();
        assert!(
            matches!(phases[..], [("detection", 1001), ("agreement", _), ("election", _), ("promotion", 3)]),
            "{phases:?}"
        );
    }
}

#[test]
fn a_witness_records_no_more_than_it_was_told() {
    let mut solo = Solo::new(2, 2, &[]);
    solo.hello(0, 4, 1, 4);
    solo.hello(1, 4, 1, 4);
    let (master, from, to) = ("m".into(), "10.0.0.0:6379".into(), "10.0.0.1:6379".into());
    assert_eq!(*only_failover(&solo), Failover { master, epoch: 4, from, to, ..Failover::default() });
}
