//! Plain reads, which wait only for their own keys (rule 6).

use super::*;

impl Stage {
    /// Whether a read is answered at once whose keys last changed at this offset.
    fn reads_at_once(&mut self, changed_at: u64) -> bool {
        let place = self.member.place_of_read(self.now, self.end, changed_at);
        self.settle();
        place <= self.kept
    }
}

#[test]
fn a_read_waits_for_a_write_to_its_key_but_not_for_others() {
    let mut stage = Stage::pair(ONE);
    let write = stage.command(30);
    assert!(stage.reads_at_once(0) && !stage.reads_at_once(write));
    let later = stage.command(30);
    stage.ack(B, write);
    assert!(stage.reads_at_once(write) && !stage.reads_at_once(later));
}

#[test]
fn a_read_of_an_untouched_key_needs_the_lease() {
    let mut stage = Stage::pair(ONE);
    stage.command(30);
    stage.pass(40, &[]);
    assert!(stage.reads_at_once(0));
    stage.pass(10, &[]);
    assert!(!stage.reads_at_once(0));
}

#[test]
fn no_read_leaves_under_a_longer_lease_than_the_set_has_heard() {
    let mut stage = Stage::pair(ONE);
    while stage.lease_ms == Some(50) {
        let end = stage.command(30).min(stage.end);
        stage.pass(20, &[]);
        stage.ack(B, end);
    }
    assert!(!stage.reads_at_once(0));
    stage.ack(B, stage.end);
    stage.command(30);
    assert!(stage.reads_at_once(0));
}
