//! Tests that a queue that receives only the original operations produces the same snapshots as it did before
//! it could be extended.

use std::time::Duration;

use atomix_resource::grant::Wait;
use atomix_resource::{Handle, Index, Sequence, Sharing};
use atomix_testkit::loopback::ready;
use bytes::Bytes;

use super::{loopback, settings};
use crate::queue::Queue;
use crate::queue::op::{
    Clear, Discard, Done, Leave, Pop, Push, Remove, Returned, Revive, Submit, Take, Watch,
};

/// Applies a fixed series of commands, and returns a checksum of the registry's part of each snapshot.
fn checksum_of_snapshots() -> u64 {
    let loopback = loopback();
    let open = || {
        ready(Handle::<Queue>::open(&loopback.session(), "/q", &Some(settings()), Sharing::Shared)).unwrap()
    };
    let mut clients = [open(), open(), open()];
    let (mut random, mut checksum, mut requests) = (7u64, 0u64, vec![(0, Sequence::ZERO)]);
    for _ in 0..1_500 {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let draw = |shift: u32, below: u64| (random >> shift & 0xff_ffff) % below;
        let client = draw(20, 3) as usize;
        let (queue, value) = (&clients[client], Bytes::from(vec![draw(24, 3) as u8]));
        let (owner, request) = requests[requests.len() - 1 - draw(28, requests.len().min(4) as u64) as usize];
        let item = Index(loopback.applied().0.0.saturating_sub(draw(28, 40)));
        let because = [Returned::GivenBack, Returned::Failed, Returned::Cancelled][draw(32, 3) as usize];
        let wait = [Wait::No, Wait::Milliseconds(1_500), Wait::Forever][draw(32, 3) as usize];
        match draw(40, 24) {
            0..4 => drop(queue.command(&Push { value })),
            4 => drop(queue.command_numbered(&Submit { value }, |request| requests.push((client, request)))),
            5..10 => drop(queue.command_numbered(&Take { wait }, |request| requests.push((client, request)))),
            10..12 => drop(clients[owner].command(&Done { request })),
            12..15 => drop(clients[owner].command(&Leave { request, because })),
            15 => drop(queue.command(&Pop {})),
            16 => drop(queue.command(&Remove { value })),
            17 if draw(32, 4) == 0 => drop(queue.command(&Clear {})),
            17 => drop(queue.command(&Watch {})),
            18 => drop(queue.command(&Revive { item })),
            19 => (0..8)
                .for_each(|age| drop(queue.command(&Discard { item: Index(item.0.saturating_sub(age)) }))),
            20 => {
                if draw(32, 2) == 0 {
                    loopback.close(queue.session().id())
                } else {
                    loopback.expire(queue.session().id())
                }
                clients[client] = open();
            }
            _ => loopback.advance(Duration::from_secs(1)),
        }
        let snapshot = loopback.snapshot();
        let registry = snapshot.windows(9).rposition(|name| name == b"instances").unwrap();
        checksum = snapshot[registry..]
            .iter()
            .fold(checksum, |sum, byte| sum.wrapping_mul(31).wrapping_add((*byte).into()));
    }
    checksum
}

// Rule: L17
#[test]
fn released_commands_give_the_released_snapshots() {
    // The state machine had only the released operations when it gave this number.
    assert_eq!(checksum_of_snapshots(), 4303613469079606817);
}
