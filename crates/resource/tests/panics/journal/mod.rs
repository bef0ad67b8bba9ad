//! Tests that a custom resource is rarely cloned, and is rolled back by replaying commands on an older clone
//! (M9).

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use atomix_resource::management::{Resumed, delete, resume};
use atomix_resource::prelude::*;
use atomix_resource::revocation::end_session;
use atomix_resource::{ResourceId, Session, Transaction, TransactionError};
use atomix_testkit::loopback::{Loopback, ready};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use crate::panics::stopped;

thread_local! {
    static CLONED_NAMES: Cell<u64> = const { Cell::new(0) };
    static DRAWN: Cell<u64> = const { Cell::new(0) };
}

#[derive(Serialize, Deserialize)]
struct Name(String);

impl Clone for Name {
    fn clone(&self) -> Self {
        CLONED_NAMES.set(CLONED_NAMES.get() + 1);
        Name(self.0.clone())
    }
}

macro_rules! seats {
    ($name:ident, $revision:literal) => {
        mod $name {
            use super::*;

            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(super) struct Seats {
                sold: BTreeMap<u32, Name>,
            }

            #[resource(kind = "test/seats", handle = pub(super) DistributedSeats, revision = $revision)]
            impl Seats {
                #[command(1, repeatable)]
                fn buy(&mut self, seat: u32, name: String) -> Result<(), ()> {
                    let earlier = self.sold.insert(seat, Name(name));
                    assert_ne!(seat, u32::MAX, "no such seat");
                    earlier.map_or(Ok(()), |_| Err(()))
                }

                /// Its reply depends on more than the state.
                #[command(2)]
                fn draw(&mut self) -> u64 {
                    DRAWN.replace(DRAWN.get() + 1)
                }

                #[query(3)]
                fn sold(&self) -> usize {
                    self.sold.len()
                }

                #[command(4, repeatable, checks_first)]
                fn buy_if_free(&mut self, seat: u32, name: String) -> Result<(), ()> {
                    if self.sold.contains_key(&seat) {
                        return Err(());
                    }
                    self.sold.insert(seat, Name(name));
                    Ok(())
                }
            }
        }
    };
}

seats!(first, 1);
seats!(mended, 2);

fn hall(sold: u32) -> (Loopback, Arc<dyn Session>, first::DistributedSeats) {
    let cluster = Loopback::new(Registry::new().with::<first::Seats>());
    let session = cluster.session();
    let seats = ready(first::DistributedSeats::open(&session, "/hall")).expect("it succeeds");
    (0..sold).for_each(|seat| ready(seats.buy(seat, "Ada".into())).expect("it succeeds"));
    (cluster, session, seats)
}

fn sold_after_resume(cluster: &Loopback, session: &Arc<dyn Session>) -> usize {
    cluster.snapshot_and_restore(Registry::new().with::<mended::Seats>());
    assert_eq!(ready(resume(session, "/hall")), Ok(Resumed::Resumed));
    ready(ready(mended::DistributedSeats::open(session, "/hall")).expect("it succeeds").sold())
        .expect("it succeeds")
}

#[test]
fn m9_a_command_clones_a_few_items_however_large_the_state_is() {
    for sold in [600, 6_000] {
        CLONED_NAMES.set(0);
        hall(sold);
        let per_command = CLONED_NAMES.get() / u64::from(sold);
        assert!(per_command <= 12, "{per_command} items for each of {sold} commands");
    }
}

#[test]
fn m9_a_transaction_that_commits_clones_no_more_than_its_commands() {
    let (_, _, seats) = hall(3_000);
    CLONED_NAMES.set(0);
    for seat in 3_000..3_500 {
        let txn = Transaction::new();
        seats.within(&txn).buy(seat, "Ada".into());
        seats.within(&txn).buy(seat + 1_000, "Bob".into());
        ready(txn.commit()).unwrap();
    }
    assert!(CLONED_NAMES.get() <= 12 * 1_000, "{} items", CLONED_NAMES.get());
}

#[test]
fn m9_a_panic_changes_nothing_wherever_it_hits_the_journal() {
    for sold in (0..1_000).step_by(test_sizes::pick(89, 37)) {
        let (cluster, session, seats) = hall(sold);
        ready(seats.buy(u32::MAX, "Bob".into())).unwrap_err();
        let reason = stopped(ready(seats.sold()));
        assert!(reason.contains("no such seat") && !reason.contains("repeated"), "{reason}");
        assert_eq!(sold_after_resume(&cluster, &session), sold as usize, "the panic has left a trace");
    }
}

#[test]
fn m9_a_refused_transaction_is_undone_also_across_a_new_base() {
    let (_, _, seats) = hall(500);
    let txn = Transaction::new();
    for seat in (500..1_500).chain([0]) {
        seats.within(&txn).buy(seat, "Bob".into());
    }
    assert!(matches!(ready(txn.commit()), Err(TransactionError::Refused(part, _)) if part.number() == 1_001));
    assert_eq!(ready(seats.sold()), Ok(500));
}

#[test]
fn m9_the_refusal_of_a_command_that_checks_first_costs_no_clone() {
    let (_, _, seats) = hall(3_000);
    let refuse = |wanted: &[u32]| {
        let txn = Transaction::new();
        wanted.iter().for_each(|seat| drop(seats.within(&txn).buy_if_free(*seat, "Bob".into())));
        assert!(matches!(ready(txn.commit()), Err(TransactionError::Refused(..))));
    };
    CLONED_NAMES.set(0);
    (0..100).for_each(|seat| refuse(&[seat]));
    assert!(CLONED_NAMES.get() <= 3_000, "{} items", CLONED_NAMES.get());
    // What the transaction has done before is still undone.
    refuse(&[3_000, 0]);
    assert_eq!(ready(seats.sold()), Ok(3_000));
}

#[test]
fn m9_if_a_replay_differs_the_resource_stops_and_loses_no_command() {
    for is_transaction in [false, true] {
        let (cluster, session, seats) = hall(1_000);
        // An undone transaction ends the journal, so the next one has the command that can't be repeated.
        let refused = || {
            let txn = Transaction::new();
            seats.within(&txn).buy(0, "Bob".into());
            ready(txn.commit()).unwrap_err()
        };
        refused();
        ready(seats.draw()).unwrap();
        ready(seats.buy(1_000, "Ada".into())).unwrap();
        if is_transaction {
            refused();
        } else {
            ready(seats.buy(u32::MAX, "Bob".into())).unwrap_err();
        }
        let reason = stopped(ready(seats.sold()));
        assert!(reason.contains("behaved differently when the server repeated them"), "{reason}");
        assert_eq!(sold_after_resume(&cluster, &session), 1_001 + usize::from(!is_transaction));
    }
}

/// Writes down all that its context says.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Diary {
    seen: Vec<(String, u64)>,
    timers: Vec<TimerId>,
    until: Deadlines<u64>,
    watchers: Watchers<()>,
    is_cleaning: bool,
}

#[resource(kind = "test/diary", handle = pub(crate) DistributedDiary, event = String, revision = 3)]
impl Diary {
    #[command(1, repeatable)]
    fn look(&mut self, cx: &mut CommandContext<'_>, other: SessionId, resource: ResourceId, bytes: usize) {
        let random = cx.random().next_u64();
        self.timers.push(cx.set_timer_after(Duration::from_millis(random % 50)));
        let cancelled = cx.cancel_timer(self.timers[random as usize % self.timers.len()]);
        self.until.set(cx, random % 20, Duration::from_millis(20));
        self.watchers.tell(cx, [()], &"x".repeat(bytes));
        self.note("random", random);
        self.note("cancelled", cancelled.into());
        self.note("watchers", self.watchers.len() as u64);
        self.note("sequence", cx.caller().sequence.0);
        self.note("exists", cx.exists(resource).into());
        self.look_around(cx, other);
    }

    #[command(2)]
    fn watch(&mut self, cx: &mut CommandContext<'_>, _padding: String) -> ResourceId {
        self.watchers.add(cx.caller(), ());
        cx.resource()
    }

    #[command(3, repeatable)]
    fn refuse(&mut self) -> Result<(), ()> {
        self.seen.clear();
        Err(())
    }

    #[query(4)]
    fn read(&self) -> (Vec<(String, u64)>, Vec<TimerId>) {
        (self.seen.clone(), self.timers.clone())
    }

    #[timer_fired]
    fn wake(&mut self, cx: &mut Context<'_>, timer: TimerId) {
        self.note("timer", timer.0);
        while let Some(key) = self.until.next_due(cx, timer) {
            self.note("due", key);
        }
    }

    #[session_ended]
    fn clean(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        self.look_around(cx, session);
        self.is_cleaning ^= true;
        if self.is_cleaning { Slice::More } else { Slice::Done }
    }

    fn look_around(&mut self, cx: &Context<'_>, other: SessionId) {
        self.note("index", cx.index().0);
        self.note("time", cx.time().0);
        self.note("revision", cx.revision().into());
        self.note("ended", cx.has_ended(other).into());
        self.note("expelled", cx.is_expelled(other).into());
        self.note("backlog", cx.backlog_bytes(other));
        self.note("congested", cx.is_congested(other).into());
    }

    fn note(&mut self, what: &str, value: u64) {
        self.seen.push((what.into(), value));
    }
}

#[test]
fn m9_a_replay_sees_the_context_of_the_first_call_and_has_no_effects() {
    let cluster = Loopback::new(Registry::new().with::<Diary>());
    let session = cluster.session();
    let open = |session, path| ready(DistributedDiary::open(session, path)).unwrap();
    let diary = open(&session, "/diary");
    // The bytes of this command pay for a long journal.
    ready(diary.watch("x".repeat(900_000))).unwrap();
    let other_resource = ready(open(&session, "/other").watch(String::new())).unwrap();
    let [slow, closed, expelled] = [(); 3].map(|()| cluster.session());
    ready(open(&slow, "/diary").watch(String::new())).unwrap();
    open(&closed, "/diary");
    cluster.mute(slow.id());
    ready(end_session(&session, expelled.id())).unwrap();

    let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
    for step in 0..60 {
        // The second command finds a generator that the first has used.
        let txn = Transaction::new();
        diary.within(&txn).look(slow.id(), other_resource, 600_000);
        diary.within(&txn).look(expelled.id(), other_resource, 1);
        ready(txn.commit()).unwrap();
        cluster.advance(Duration::from_millis(random.next_u64() % 15));
        match step {
            10 => cluster.close(closed.id()),
            20 => drop(ready(delete(&session, "/other", false)).unwrap()),
            _ => {}
        }
    }
    let before = ready(diary.read()).unwrap();
    for what in ["cancelled", "exists", "ended", "expelled", "backlog", "congested", "watchers", "due"] {
        let mut values = before.0.iter().filter(|(name, _)| name == what).map(|(_, value)| value);
        let first = values.next();
        assert!(values.any(|value| Some(value) != first), "the scenario never changes `{what}`");
    }

    let mut events = diary.events();
    let txn = Transaction::new();
    diary.within(&txn).refuse();
    assert!(matches!(ready(txn.commit()), Err(TransactionError::Refused(..))));
    assert!(ready(diary.read()) == Ok(before), "the replay has built another state");
    ready(diary.look(slow.id(), other_resource, 2)).unwrap();
    assert_eq!(ready(events.next()), Ok("xx".into()), "the replay has published nothing");
}
