//! Tests for shards.
//!
//! | Module | Contents |
//! |---|---|
//! | `model` | Compares the state with a simple model, using processes that comply late or never |
//! | `team` | A fixture of members with real handles, which the tests poll |
//! | `handovers` | Joins, departures, restarts and layout changes |
//! | `supervision` | Deadlines, ranks and application versions |
//! | `health`, `legacy` | Failing members and shards, under the current rules and those of 0.1.3 |
//! | `newcomers` | Deployments and handoffs that must not be taken for a crash loop |
//! | `handlers` | Failing and slow handlers, operator actions, and limits |
//!
//! The exhaustive search over short histories is in `state::tests`.

mod handlers;
mod handovers;
mod health;
mod legacy;
mod model;
mod newcomers;
mod revocations;
mod supervision;
mod team;

use std::time::Duration;

use atomix_resource::{Bytes, Caller, Index, InstanceId, Resource, Sequence, SessionId};

use super::op::*;
use super::*;

fn bytes(value: &impl serde::Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).unwrap()
}

#[test]
fn released_operations_never_change() {
    assert_eq!(ShardsOperations::LIST, include_str!("../operations.txt"));
    assert_eq!(Shards::KIND, "std/shards");
    let process = Sequence(7);
    let data = Bytes::from_static(b"d");
    let commands = (
        Join { name: "m".into(), data: data.clone(), grace_ms: 300 },
        [Departure::HandOver, Departure::Restart].map(|departure| Leave { process, departure }),
        [3.into(), "s".into()].map(|shard| Claim { process, shard }),
        [16.into(), Layout::names(["b", "a"])].map(|layout| SetLayout { layout }),
    );
    assert_eq!(
        bytes(&commands),
        b"\x01m\x01d\xac\x02\x07\0\x07\x01\x07\0\x03\x07\x01\x01s\0\x10\x01\x02\x01a\x01b"
    );

    let session = SessionId(9);
    let token = Index(5);
    let ownership = Ownership { shard: 3.into(), member: "m".into(), data: data.clone(), session, token };
    assert_eq!(bytes(&ownership), b"\0\x03\x01m\x01d\x09\x05");
    let presences = [Presence::Active(session), Presence::Absent(Duration::from_secs(2)), Presence::Leaving];
    assert_eq!(bytes(&presences), b"\0\x09\x01\x02\0\x02");
    let member = MemberStatus {
        suspension: None,
        name: "m".into(),
        presence: Presence::Leaving,
        data: None,
        standbys: 1,
        assigned: 2,
        owned: 3,
        stopping: 4,
    };
    let unowned = vec![(3.into(), None)];
    let found =
        Inspection { shards: 8, owned: 7, stopping: 6, is_resizing: true, members: vec![member], unowned };
    assert_eq!(bytes(&found), b"\x08\x07\x06\x01\x01\x01m\x02\0\x01\x02\x03\x04\x01\0\x03\0");
    use ShardsRefusal::*;
    assert_eq!(
        bytes(&[BadCount, TooManyNames, BadName, DataTooLarge, TooManyMembers, Deleted]),
        [0, 1, 2, 3, 4, 5]
    );

    let caller = Caller { session, instance: InstanceId(8), sequence: process };
    for (event, expected) in [
        (ShardsEvent::Offered { process, shards: vec![3.into()] }, &b"\0\x07\x01\0\x03"[..]),
        (ShardsEvent::Recalled { process, grants: vec![(3.into(), token)] }, b"\x01\x07\x01\0\x03\x05"),
        (ShardsEvent::Changed(Key::Count, Some(Row::Count(Some(4)))), b"\x02\0\x01\0\x01\x04"),
        (
            ShardsEvent::Changed(Key::Process(caller), Some(Row::Process { name: "m".into(), data })),
            b"\x02\x01\x09\x08\x07\x01\x01\x01m\x01d",
        ),
        (
            ShardsEvent::Changed(Key::Grant(3.into()), Some(Row::Grant { process: caller, token })),
            b"\x02\x02\0\x03\x01\x02\x09\x08\x07\x05",
        ),
        (ShardsEvent::Revoked { through: token }, b"\x03\x05"),
        (ShardsEvent::Removed { process }, b"\x04\x07"),
        (ShardsEvent::Deleted, b"\x05"),
    ] {
        assert_eq!(bytes(&event), expected, "{event:?}");
    }
}

#[test]
fn golden_bytes_of_a_state() {
    let mut team = legacy::old_team(2);
    team.start("a");
    let absent = team.start("b");
    team.stop(absent, Departure::Restart);
    let snapshot = team.loopback.snapshot();
    let kind = Shards::KIND.as_bytes();
    let start = snapshot.windows(kind.len()).rposition(|window| window == kind).unwrap() + kind.len();
    let expected: &[u8] = &[
        1, 2, 1, 2, 0, 2, 0, 0, 1, 5, 5, 0, 1, 1, 10, 13, 2, 5, 1, 97, 1, 3, 4, 2, 10, 1, 98, 0, 1, 10, 144,
        78, 1, 2, 144, 78, 0, 1, 3, 4, 2, 1, 97, 10, 169, 112, 114, 111, 99, 101, 115, 115, 32, 48, 144, 78,
        5, 0, 1, 1, 0, 0, 3, 4, 2, 5, 6, 0, 0, 1, 3, 4, 3, 0, 0, 1, 6, 12, 0, 0, 0, 11,
    ];
    assert_eq!(snapshot[start..][..expected.len()], *expected);
}
