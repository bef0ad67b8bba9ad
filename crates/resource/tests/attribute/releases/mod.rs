//! Tests two releases of a resource running side by side (M10): the code revision that each call sees, new
//! fields in snapshots, and the check that detects changes not guarded by a revision.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use atomix_resource::prelude::*;
use atomix_resource::{Resource, StateMachine};
use atomix_session::table::{Limits, Table};
use atomix_testkit::loopback::{Loopback, check_upgrade, ready};

/// A release of a turnstile. `$since` lists the revisions from which it counts in its command, its timer and
/// at the end of a session, and from which its query, its reply and its event differ.
macro_rules! release {
    ($name:ident, $revision:literal, $since:expr, $($(#[$attribute:meta])? $field:ident)?) => {
        mod $name {
            use atomix_resource::prelude::*;
            use serde::{Deserialize, Serialize};

            const SINCE: [u16; 6] = $since;

            #[derive(Clone, Default, Serialize, Deserialize)]
            pub(super) struct Turnstile {
                passed: u64,
                $($(#[$attribute])? $field: u64,)?
            }

            #[resource(kind = "test/turnstile", handle = pub(super) Handle, event = bool, revision = $revision)]
            impl Turnstile {
                #[command(1)]
                fn pass(&mut self, cx: &mut CommandContext<'_>) -> bool {
                    self.passed += 1;
                    self.count(cx.revision() >= SINCE[0], 1);
                    cx.set_timer_after(std::time::Duration::from_secs(1));
                    let caller = cx.caller();
                    let is_new = cx.revision() >= SINCE[5];
                    cx.publish([caller], &is_new);
                    cx.revision() >= SINCE[4]
                }

                #[query(2)]
                fn read(&self, cx: &QueryContext) -> u64 {
                    let counts = [self.passed $(, self.$field)?];
                    if cx.revision() >= SINCE[3] { counts[counts.len() - 1] + 1_000 } else { self.passed }
                }

                #[timer_fired]
                fn wake(&mut self, cx: &mut Context<'_>, _: TimerId) {
                    self.count(cx.revision() >= SINCE[1], 10);
                }

                #[session_ended]
                fn leave(&mut self, cx: &mut Context<'_>, _: SessionId) -> Slice {
                    self.count(cx.revision() >= SINCE[2], 100);
                    Slice::Done
                }

                fn count(&mut self, _is_counted: bool, _amount: u64) {
                    $(self.$field += u64::from(_is_counted) * _amount;)?
                }
            }
        }
    };
}

release! { first, 1, [9; 6], }
release! { guarded, 2, [2; 6], #[serde(default)] extra }
release! { in_command, 2, [1, 2, 2, 2, 2, 2], #[serde(default)] extra }
release! { in_timer, 2, [2, 1, 2, 2, 2, 2], #[serde(default)] extra }
release! { in_end, 2, [2, 2, 1, 2, 2, 2], #[serde(default)] extra }
release! { in_query, 2, [2, 2, 2, 1, 2, 2], #[serde(default)] extra }
release! { in_reply, 2, [2, 2, 2, 2, 1, 2], #[serde(default)] extra }
release! { in_event, 2, [2, 2, 2, 2, 2, 1], #[serde(default)] extra }
release! { same_revision, 1, [2; 6], #[serde(default)] extra }
release! { without_default, 2, [2; 6], extra }
release! { without_field, 3, [2; 6], }

fn registry<R: Resource>() -> Registry {
    Registry::new().with::<R>()
}

/// Calls a turnstile in each way. Returns its answer.
fn use_all(cluster: &Loopback) -> u64 {
    let [owner, guest] = [cluster.session(), cluster.session()];
    let turnstile = ready(first::Handle::open(&owner, "/gate")).expect("it succeeds");
    ready(ready(first::Handle::open(&guest, "/gate")).expect("it succeeds").pass()).expect("it succeeds");
    cluster.advance(Duration::from_secs(1));
    cluster.close(guest.id());
    ready(turnstile.read()).expect("it succeeds")
}

fn complaint<T>(old: Registry, new: Registry, scenario: impl FnOnce(&Loopback) -> T) -> String {
    let panic = catch_unwind(AssertUnwindSafe(|| drop(check_upgrade(old, new, scenario))));
    *panic.expect_err("the check passes").downcast().expect("it succeeds")
}

#[test]
fn m10_each_kind_of_call_gets_the_agreed_revision() {
    let (cluster, before) =
        check_upgrade(registry::<first::Turnstile>(), registry::<guarded::Turnstile>(), use_all);
    assert_eq!((before, use_all(&cluster)), (1, 1_111));
    cluster.snapshot_and_restore(registry::<guarded::Turnstile>());
    assert_eq!(use_all(&cluster), 1_222);
}

#[test]
fn m10_the_check_names_an_unguarded_change_and_its_remedy() {
    let pass = "operation 1 (`pass`) of test/turnstile";
    let extra = "`extra` in the state of /gate differs";
    for (new, cause, what) in [
        (registry::<in_command::Turnstile>(), pass, extra),
        (registry::<in_timer::Turnstile>(), "a timer", extra),
        (registry::<in_end::Turnstile>(), "the end of a session", extra),
        (registry::<in_query::Turnstile>(), "operation 2 (`read`) of test/turnstile", "the answer differs"),
        (registry::<in_reply::Turnstile>(), pass, "the reply differs"),
        (registry::<in_event::Turnstile>(), pass, "events or timers differ"),
    ] {
        let message = complaint(registry::<first::Turnstile>(), new, use_all);
        assert!(message.starts_with(&format!("the releases differ at {cause}: {what}.")), "{message}");
        assert!(message.contains("`if cx.revision() >= 2`"), "{message}");
    }
}

#[test]
fn m10_the_check_finds_unreadable_snapshots_and_gaps_in_its_scenario() {
    let [first, guarded] = [registry::<first::Turnstile>(), registry::<guarded::Turnstile>()];
    for (old, new, remedy) in [
        (&first, registry::<without_default::Turnstile>(), "Give each new field `#[serde(default)]`"),
        (&first, registry::<same_revision::Turnstile>(), "`extra` would get lost). Raise `revision`"),
        (&guarded, registry::<without_field::Turnstile>(), "keep all old fields"),
        (&guarded, first.clone(), "never lower a revision"),
    ] {
        let message = complaint(old.clone(), new, use_all);
        assert!(message.contains(remedy), "{message}");
    }
    let message = complaint(first, guarded, |_| ());
    assert!(message.contains("never calls operation 1 (`pass`)"), "{message}");
}

#[test]
fn m10_after_the_agreement_an_old_release_refuses_the_snapshot() {
    let (cluster, _) =
        check_upgrade(registry::<first::Turnstile>(), registry::<guarded::Turnstile>(), use_all);
    use_all(&cluster);
    let mut table = Table::new(Limits { sessions: 10, window: 10 });
    let mut old: Box<dyn StateMachine> = registry::<first::Turnstile>().into();
    let error = table.restore(&cluster.snapshot(), &mut *old).unwrap_err();
    assert!(error.to_string().contains("the cluster uses revision 2 of test/turnstile"), "{error}");
}

#[test]
fn m10_golden_bytes_of_the_releases_in_a_snapshot() {
    let mut snapshot = None;
    let (cluster, ()) =
        check_upgrade(registry::<first::Turnstile>(), registry::<guarded::Turnstile>(), |cluster| {
            use_all(cluster);
            snapshot = Some(cluster.snapshot());
        });
    let has = |snapshot: &[u8], writer: u8| {
        let part = [&b"\x08releases\x01\x01\x0etest/turnstile\x01\x02"[..], &[writer, 2]].concat();
        snapshot.windows(part.len()).any(|bytes| bytes == part)
    };
    assert!(has(&snapshot.unwrap(), 1) && has(&cluster.snapshot(), 2));
}
