//! A replica at a site that stands by (rule 14).

use super::replicas::{receipt_of, with_spare};
use super::*;

/// A and B at the site "north", and the spare C at "south", under a record that lets `serving` serve.
fn at_two_sites(serving: &str) -> Stage {
    let mut stage = with_spare();
    stage.settings.serving = Site::of_zone(serving);
    stage.member.set_zone("north", 1);
    stage.member.configure(stage.settings);
    for (copy, site) in [(B, "north"), (C, "south")] {
        let receipt = receipt_of(&mut stage, copy);
        (receipt.zone, receipt.site) = (Zone::named(site), Zone::named(site));
    }
    stage.tell(2, &[A, B], 0).unwrap();
    stage
}

#[test]
fn a_master_would_rather_be_alone_than_wait_for_the_standby() {
    let mut stage = at_two_sites("north");
    stage.pass(T, &[B, C]);
    assert_eq!(stage.wanted(), None);
    stage.command(30);
    stage.pass(T + 10, &[C]);
    assert_eq!(stage.wanted(), Some(set(&[A])));
}

#[test]
fn a_master_outside_of_the_serving_site_takes_the_replicas_there_beside_its_own() {
    let mut stage = at_two_sites("south");
    stage.pass(T, &[B, C]);
    assert_eq!(stage.wanted(), Some(set(&[A, B, C])));
}

#[test]
fn settings_name_a_site_only_if_there_is_one() {
    for word in ["1,0,0", "2,1,50,north"] {
        assert_eq!(Settings::parse(word).unwrap().to_string(), word);
    }
    for word in ["1,0,0,", "1,0,0,a,b", "1,0,0,a/b"] {
        assert_eq!(Settings::parse(word), None, "{word}");
    }
}

#[test]
fn a_master_that_only_its_standby_answers_names_no_later_time() {
    let mut stage = at_two_sites("north");
    stage.pass(T, &[B, C]);
    let cut_at = stage.now;
    assert!(stage.member.time_for_beat(stage.now).is_some_and(|time| time + T >= cut_at));
    for _ in 0..4 {
        stage.pass(T, &[C]);
        assert!(stage.member.time_for_beat(stage.now) <= Some(cut_at), "B may have taken over");
    }
}
