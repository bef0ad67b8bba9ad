//! Tests that a panic in a resource's code stops that resource and affects nothing else.

mod journal;

use atomix_resource::Transaction;
use atomix_resource::management::{Resumed, delete, resume};
use atomix_resource::prelude::*;
use atomix_testkit::loopback::{Loopback, ready};

/// The first release of a program, and the second, in which the cause is fixed.
macro_rules! release {
    ($name:ident, $revision:literal, $check:expr) => {
        mod $name {
            use atomix_resource::prelude::*;
            use serde::{Deserialize, Serialize};

            #[derive(Clone, Debug, Default, Serialize, Deserialize)]
            pub(super) struct Till {
                sum: i64,
                ended: u32,
                reminders: u32,
            }

            #[resource(kind = "test/till", handle = pub(super) DistributedTill, event = i64, revision = $revision)]
            impl Till {
                /// Adds an amount, and reminds the caller of it later.
                #[command(1)]
                fn add(&mut self, cx: &mut CommandContext<'_>, amount: i64) -> i64 {
                    self.sum += amount;
                    let caller = cx.caller();
                    cx.publish([caller], &self.sum);
                    cx.set_timer_after(std::time::Duration::from_secs(1));
                    let check: fn(i64) = $check;
                    check(amount);
                    self.sum
                }

                /// Returns the sum, the number of ended sessions, and that of reminders.
                #[query(2)]
                fn state(&self) -> (i64, u32, u32) {
                    (self.sum, self.ended, self.reminders)
                }

                #[query(3)]
                fn part(&self, parts: i64) -> i64 {
                    self.sum / parts
                }

                #[timer_fired]
                fn remind(&mut self, _: &mut Context<'_>, _: TimerId) {
                    self.reminders += 1;
                }

                #[session_ended]
                fn count(&mut self, _: &mut Context<'_>, _: SessionId) -> Slice {
                    self.ended += 1;
                    Slice::Done
                }
            }
        }
    };
}

release!(first, 1, |amount| assert_ne!(amount, 13, "13 brings bad luck"));
release!(second, 2, |_| ());

fn stopped<T>(result: Result<T, ResourceError>) -> String {
    match result {
        Err(ResourceError::Stopped(reason)) => reason,
        _ => panic!("the resource goes on"),
    }
}

#[test]
fn m5_a_panic_stops_the_resource_until_the_code_is_mended() {
    let old = || Registry::new().with::<first::Till>();
    let new = || Registry::new().with::<second::Till>();
    let loopback = Loopback::new(old());
    let (session, guest) = (loopback.session(), loopback.session());
    let till = ready(first::DistributedTill::open(&session, "/a")).unwrap();
    let other = ready(first::DistributedTill::open(&session, "/b")).unwrap();
    ready(first::DistributedTill::open(&guest, "/a")).unwrap();
    let mut events = till.events();
    assert_eq!(ready(till.add(30)), Ok(30));
    let asked = ready(till.part(0));
    assert!(stopped(asked).ends_with("attempt to divide by zero"));
    assert_eq!(ready(till.part(2)), Ok(15), "a query changes nothing");

    let reason = stopped(ready(till.add(13)));
    assert!(reason.contains("panicked at entry") && reason.contains("13 brings bad luck"), "{reason}");
    assert_eq!(stopped(ready(till.add(1))), reason);
    assert_eq!(stopped(ready(till.state())), reason);
    assert_eq!(ready(other.add(5)), Ok(5), "the others go on");

    // While it stands still, a timer fires and a session ends. Then all servers start again.
    loopback.advance(std::time::Duration::from_secs(1));
    loopback.close(guest.id());
    loopback.snapshot_and_restore(old());
    assert_eq!(stopped(ready(till.state())), reason);
    assert_eq!(ready(resume(&session, "/a")), Ok(Resumed::SameCode));
    assert_eq!(ready(resume(&session, "/b")), Ok(Resumed::NotStopped));
    assert_eq!(ready(resume(&session, "/c")), Ok(Resumed::NotStopped));

    loopback.snapshot_and_restore(new());
    assert_eq!(ready(resume(&session, "/a")), Ok(Resumed::Resumed));
    assert_eq!(ready(till.state()), Ok((30, 1, 1)), "it was told what it has missed");
    assert_eq!(ready(till.add(13)), Ok(43));
    assert_eq!((ready(events.next()), ready(events.next())), (Ok(30), Ok(43)), "the panic left no event");
    loopback.advance(std::time::Duration::from_secs(1));
    assert_eq!(ready(till.state()), Ok((43, 1, 2)), "nor a timer");
}

#[test]
fn m5_a_stopped_resource_can_be_deleted() {
    let loopback = Loopback::new(Registry::new().with::<first::Till>());
    let session = loopback.session();
    let till = ready(first::DistributedTill::open(&session, "/a")).unwrap();
    stopped(ready(till.add(13)));
    ready(delete(&session, "/a", false)).unwrap();
    let till = ready(first::DistributedTill::open(&session, "/a")).unwrap();
    assert_eq!(ready(till.add(1)), Ok(1));
    loopback.snapshot_and_restore(Registry::new().with::<first::Till>());
}

#[test]
fn m7_a_panic_in_a_condition_stops_the_resource_and_one_in_a_read_does_not() {
    let session = Loopback::new(Registry::new().with::<first::Till>()).session();
    let [asked, changed] =
        ["/a", "/b"].map(|path| ready(first::DistributedTill::open(&session, path)).unwrap());
    assert!(ready(asked.within(&Transaction::new()).part(0)).is_err());
    assert_eq!(ready(asked.part(1)), Ok(0));

    let txn = Transaction::new();
    asked.within(&txn).require_part(0, &0);
    changed.within(&txn).add(5);
    let error = ready(txn.commit()).unwrap_err().to_string();
    assert!(error.contains("the resource has stopped") && !error.contains("goes on"), "{error}");
    assert!(stopped(ready(asked.part(1))).contains("divide by zero"));
    assert_eq!(ready(changed.part(1)), Ok(0));
}
