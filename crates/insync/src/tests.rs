//! Tests of one node, with the test playing its replicas and the Sentinels. The lab's simulator runs whole deployments.

mod disk;
mod fate;
mod lease;
mod reads;
mod replicas;
mod sites;
mod tail;
mod zones;

use super::*;

const A: CopyId = CopyId(0xa);
const B: CopyId = CopyId(0xb);
const C: CopyId = CopyId(0xc);
const T: Ms = 400;
const ONE: Settings = Settings { is_automatic: false, ..Settings::AUTOMATIC };

fn set(copies: &[CopyId]) -> Set {
    copies.iter().copied().collect()
}

fn terms(epoch: u64) -> Terms {
    Terms { epoch, ack_timeout_ms: T, settings: ONE, shard: 0 }
}

/// The test fixture around the node under test, A.
struct Stage {
    member: Member,
    settings: Settings,
    now: Ms,
    end: u64,
    paused: bool,
    links: Vec<Link<'static>>,
    kept: u64,
    voids: u32,
    wakes: u32,
    /// The lease in the last heartbeat.
    lease_ms: Option<Ms>,
    disk: Option<Disk>,
}

impl Stage {
    fn started(is_master: bool, settings: Settings) -> Stage {
        let member = Member::new(0, A, is_master, settings, Terms::default());
        Stage {
            member,
            settings,
            now: 0,
            end: 0,
            paused: false,
            links: vec![],
            kept: 0,
            voids: 0,
            wakes: 0,
            lease_ms: None,
            disk: None,
        }
    }

    /// Sets up A as the master of epoch 1; B is in its set and fully caught up.
    fn pair(settings: Settings) -> Stage {
        let mut stage = Stage::started(true, settings);
        stage.order(1, Step::Ask(set(&[A, B]), None)).unwrap();
        stage.tell(1, &[A, B], 0).unwrap();
        stage.ack(B, stage.end);
        stage
    }

    fn settle(&mut self) {
        self.member.set_disk(self.disk, self.end);
        self.member.update(self.now, &Facts { end: self.end, paused: self.paused, links: &self.links });
        while let Some(output) = self.member.poll_output() {
            match output {
                Output::Kept(place) => self.kept = place,
                Output::Void => (self.kept, self.voids) = (0, self.voids + 1),
                Output::Wake => self.wakes += 1,
                Output::Beat(beat) => {
                    self.lease_ms = beat.lease_ms;
                    self.end += 10;
                    self.settle();
                }
                Output::Adopt(_) | Output::Notice(_) | Output::Warning(_) => {}
            }
        }
    }

    fn order(&mut self, epoch: u64, step: Step) -> Result<(), String> {
        let order = Order { epoch, copy: A, step };
        assert_eq!(Order::parse(&order.to_string()).as_ref(), Some(&order));
        let outcome = self.member.obey(self.now, self.end, &order);
        self.settle();
        outcome
    }

    fn tell(&mut self, epoch: u64, copies: &[CopyId], hush_ms: Ms) -> Result<(), String> {
        self.order(
            epoch,
            Step::Tell {
                set: set(copies),
                settings: self.settings,
                ack_timeout_ms: T,
                hush_ms,
                lossless_since: None,
            },
        )
    }

    fn ack(&mut self, copy: CopyId, offset: u64) {
        let address = if copy == B { "b:1" } else { "c:1" };
        let known = self.links.extract_if(.., |link| link.address == address).last();
        let receipt = known.and_then(|link| link.receipt).unwrap_or(Receipt::new(copy, 0));
        let shares_host = known.is_some_and(|link| link.shares_host);
        self.links.push(Link { address, receipt: Some(Receipt { offset, ..receipt }), shares_host });
        self.settle();
    }

    /// Runs a command that adds `bytes` to the stream, and returns the offset that its reply waits for.
    fn command(&mut self, bytes: u64) -> u64 {
        self.end += bytes;
        let place = self.member.place_of_reply(self.now, self.end);
        self.settle();
        place
    }

    /// Advances time, while the copies in `alive` acknowledge everything.
    fn pass(&mut self, ms: Ms, alive: &[CopyId]) {
        for _ in 0..ms / 10 {
            self.now += 10;
            self.settle();
            alive.iter().for_each(|copy| self.ack(*copy, self.end));
        }
    }

    fn wanted(&self) -> Option<Set> {
        let status = self.member.status();
        assert_eq!(Status::parse(&format!("role:master\r\n{status}")).as_ref(), Some(&status));
        status.wish.map(|wish| wish.set)
    }
}

#[test]
fn a_reply_waits_for_what_its_command_saw() {
    let mut stage = Stage::pair(ONE);
    assert!(stage.command(0) <= stage.kept);
    let (write, read) = (stage.command(30), stage.command(0));
    assert!(write > stage.kept && read > stage.kept);
    stage.ack(C, stage.end);
    assert!(write > stage.kept, "C is not in the set");
    stage.ack(B, stage.end);
    assert!(read <= stage.kept);
}

#[test]
fn a_silent_replica_counts_until_the_master_is_told() {
    let mut stage = Stage::pair(ONE);
    let write = stage.command(30);
    stage.pass(T - 10, &[]);
    assert_eq!(stage.wanted(), None);
    stage.pass(10, &[]);
    assert_eq!((stage.wanted(), write <= stage.kept), (Some(set(&[A])), false));
    stage.tell(2, &[A], 0).unwrap();
    assert_eq!((stage.wanted(), write <= stage.kept, stage.voids), (None, true, 0));
    stage.pass(T - 20, &[B]);
    assert_eq!(stage.wanted(), None, "it has to keep up for T");
    stage.pass(30, &[B]);
    assert_eq!(stage.wanted(), Some(set(&[A, B])));
}

#[test]
fn a_slow_replica_leaves_like_a_silent_one_and_a_spare_takes_its_seat() {
    let mut stage = Stage::pair(ONE);
    let start = stage.command(1000) - 1000;
    for byte in 0..=T / 10 {
        stage.ack(B, start + byte);
        stage.pass(10, &[C]);
    }
    assert_eq!(stage.wanted(), Some(set(&[A, C])));
}

#[test]
fn a_copy_that_is_gone_leaves_at_once() {
    let mut stage = Stage::pair(ONE);
    stage.links[0].receipt = None;
    stage.settle();
    assert_eq!(stage.wanted(), Some(set(&[A])));
}

#[test]
fn a_newcomer_counts_before_it_is_wished_for_and_after_the_wish_is_taken_back() {
    let mut stage = Stage::pair(Settings { target: 2, ..ONE });
    let before = stage.command(30);
    stage.ack(C, before - 1);
    let write = stage.command(30);
    stage.ack(B, write);
    assert_eq!((stage.wanted(), write <= stage.kept), (None, false));
    stage.ack(C, before);
    assert_eq!(stage.wanted(), Some(set(&[A, B, C])));
    stage.pass(T, &[B]);
    assert_eq!((stage.wanted(), write <= stage.kept), (Some(set(&[A, B])), false));
}

#[test]
fn without_sentinels_replies_are_given_up_and_calls_grow_rare() {
    let mut stage = Stage::pair(ONE);
    stage.command(30);
    stage.pass(2 * T, &[]);
    assert_eq!((stage.voids, stage.member.may_serve()), (1, Err(Refusal::Stalled)));
    stage.pass(20_000, &[]);
    assert!((10..20).contains(&stage.wakes), "{}", stage.wakes);
    stage.ack(B, stage.end);
    assert_eq!((stage.member.may_serve(), stage.wanted()), (Ok(()), None));
}

#[test]
fn a_master_that_stood_still_has_no_proof_and_blames_nobody() {
    let mut stage = Stage::pair(ONE);
    let write = stage.command(30);
    stage.now += 10_000;
    stage.settle();
    assert_eq!((stage.wanted(), stage.voids), (None, 0));
    // Deliver an acknowledgement that was waiting in the socket during the master's stall.
    stage.ack(B, write);
    assert!(write <= stage.kept);
    let read = stage.command(0);
    assert!(read > stage.kept);
    stage.ack(B, stage.end);
    assert!(read <= stage.kept);
}

#[test]
fn a_new_master_waits_out_the_proofs_that_it_gave_and_takes_the_records_settings() {
    let mut stage = Stage::started(false, Settings::default());
    assert!(stage.member.greeted(terms(3)));
    (stage.now, stage.end, stage.settings) = (5000, 70, ONE);
    stage.order(4, Step::Ask(set(&[A]), None)).unwrap();
    assert_eq!((stage.member.receipt(70), stage.member.may_serve()), (None, Err(Refusal::Waiting)));
    stage.tell(4, &[A], 2 * T).unwrap();
    let write = stage.command(30);
    stage.pass(2 * T - 10, &[]);
    assert!(write > stage.kept && stage.order(5, Step::Yield).is_err());
    stage.pass(10, &[]);
    assert_eq!((write <= stage.kept, stage.wanted()), (true, None));
}

#[test]
fn a_master_that_has_yielded_stands_still_and_then_proves_each_read() {
    let mut stage = Stage::pair(ONE);
    stage.paused = true;
    stage.order(2, Step::Yield).unwrap();
    let end = stage.end;
    stage.pass(T, &[B]);
    assert_eq!((stage.end, stage.wanted()), (end, None));
    stage.paused = false;
    stage.pass(10, &[B]);
    assert!(stage.command(0) > stage.kept);
    assert_eq!(stage.wanted(), Some(set(&[A, B])));
}

#[test]
fn orders_need_the_copy_the_newest_epoch_and_an_unbroken_agreement() {
    let mut stage = Stage::started(true, ONE);
    assert!(stage.tell(5, &[A], 0).unwrap_err().contains("not agreed"));
    stage.order(5, Step::Ask(set(&[A]), None)).unwrap();
    assert!(stage.order(4, Step::Ask(set(&[A]), None)).unwrap_err().contains("newer"));
    stage.member.demoted();
    stage.member.promoted();
    assert!(stage.tell(5, &[A], 0).unwrap_err().contains("not agreed"));
    stage.member.replace_copy(C);
    assert!(stage.order(6, Step::Ask(set(&[A]), None)).unwrap_err().contains("holds copy"));
}

#[test]
fn a_replica_takes_nothing_from_a_master_of_an_older_epoch() {
    let mut member = Member::new(0, A, false, ONE, terms(5));
    member.heard(Beat { terms: terms(3), ..Beat::default() });
    assert!(!member.greeted(terms(4)) && !member.greeted(Terms::default()));
    member.forget(B);
    assert!(member.greeted(Terms::default()));
}

#[test]
fn below_the_floor_waiting_writes_are_unknown_and_new_ones_refused() {
    let mut stage = Stage::pair(Settings { min: 1, ..ONE });
    stage.command(30);
    stage.tell(2, &[A], 0).unwrap();
    assert_eq!((stage.voids, stage.member.may_write(|| 0)), (1, Err(Refusal::TooFewReplicas)));
    assert_eq!(stage.member.may_serve(), Ok(()));
}

#[test]
fn bounded_loss_refuses_writes_by_the_age_of_the_oldest() {
    let mut stage = Stage::pair(Settings { max_unacknowledged_ms: 100, ..Settings::default() });
    assert!(!stage.member.replies_wait());
    stage.command(30);
    assert_eq!(stage.member.may_write(|| 100), Ok(()));
    assert_eq!(stage.member.may_write(|| 101), Err(Refusal::TooFarAhead));
    stage.ack(B, stage.end);
    assert_eq!(stage.member.may_write(|| 101), Ok(()));
}

#[test]
fn the_mode_starts_and_ends_only_when_the_master_is_told() {
    let mut stage = Stage::started(true, Settings::default());
    assert!(stage.member.is_idle());
    for (epoch, settings) in [(1, ONE), (2, Settings::default())] {
        stage.settings = settings;
        stage.member.configure(settings);
        assert_eq!(stage.wanted(), Some(set(&[A])));
        stage.order(epoch, Step::Ask(set(&[A]), None)).unwrap();
        assert_eq!((stage.member.replies_wait(), stage.member.may_serve()), (!settings.is_on(), Ok(())));
        stage.tell(epoch, &[A], 0).unwrap();
        assert_eq!((stage.member.replies_wait(), stage.wanted()), (settings.is_on(), None));
    }
}

#[test]
fn orders_beyond_the_limits_are_not_read() {
    let crowd = (0..17).map(CopyId).collect::<Set>();
    let tell = |rest| format!("1 {A} tell {A} {rest}");
    assert!(Order::parse(&tell("1,0,0 1 0")).is_some());
    let bad =
        ["16,0,0 1 0", "1,2,0 1 0", "1,0,0 0 0", "1,0,0 1 2001", "1,0,0,a,0 1 0", "1,0,0 1 0 0"].map(tell);
    for text in bad.into_iter().chain([format!("1 {A} ask {B}"), format!("1 {A} ask {crowd}"), String::new()])
    {
        assert_eq!(Order::parse(&text), None, "{text}");
    }
}

#[test]
fn a_replica_that_missed_the_end_of_the_mode_does_not_start_it_again() {
    let mut member = Member::new(0, A, false, ONE, terms(5));
    assert!(member.greeted(Terms { settings: Settings::default(), ..terms(6) }));
    member.promoted();
    assert_eq!((member.status().wish, member.may_serve()), (None, Ok(())));
}

#[test]
fn only_one_leader_may_ask_in_an_epoch() {
    let mut stage = Stage::started(true, ONE);
    stage.order(1, Step::Ask(set(&[A]), None)).unwrap();
    assert!(stage.order(1, Step::Ask(set(&[A]), None)).unwrap_err().contains("already"));
}

#[test]
fn a_master_that_is_told_to_follow_its_own_replica_keeps_its_data() {
    let mut member = Stage::pair(ONE).member;
    member.demoted();
    assert!(!member.greeted(terms(1)) && member.greeted(terms(2)));
}

#[test]
fn a_late_reply_adds_nothing_to_a_stream_that_the_successor_may_have_left() {
    let mut stage = Stage::pair(ONE);
    stage.paused = true;
    stage.order(2, Step::Yield).unwrap();
    let end = stage.end;
    let place = stage.command(0);
    stage.pass(10, &[B]);
    assert!(stage.end == end && stage.kept < place);
    stage.paused = false;
    stage.pass(100, &[B]);
    assert!(stage.kept >= place);
}

#[test]
fn a_replica_that_joins_is_held_to_the_bound_of_the_loss() {
    let mut stage = Stage::started(true, Settings { max_unacknowledged_ms: 100, ..Settings::default() });
    stage.order(1, Step::Ask(set(&[A]), None)).unwrap();
    stage.tell(1, &[A], 0).unwrap();
    let behind = stage.end;
    stage.command(30);
    stage.ack(B, behind);
    assert_eq!((stage.wanted(), stage.member.may_write(|| 101)), (None, Err(Refusal::TooFarAhead)));
    stage.ack(B, stage.end);
    assert_eq!((stage.wanted(), stage.member.may_write(|| 101)), (Some(set(&[A, B])), Ok(())));
}

#[test]
fn a_restored_master_says_so_until_it_is_told_and_takes_the_settings_that_it_has_lost() {
    let mut stage = Stage::started(true, Settings::default());
    stage.member.declare_restore();
    assert!(Status::parse(&format!("\n{}", stage.member.status())).unwrap().awaits_restore);
    stage.order(5, Step::Ask(set(&[A]), None)).unwrap();
    stage.settings = ONE;
    stage.tell(5, &[A], 0).unwrap();
    let status = stage.member.status();
    assert_eq!((status.state, status.wish, status.awaits_restore), (State::Serving, None, false));
}
