//! Tests that a read-only client can't create a resource by opening it, even if the resource is removed after
//! the leader accepts the command but before the command is applied.

use std::time::Duration;

use atomix_collections::queue::Queue;
use atomix_coordination::barrier::Barrier;
use atomix_coordination::latch::Latch;
use atomix_coordination::semaphore::Semaphore;
use atomix_protocol::access::Right;
use atomix_protocol::client::Consistency;
use atomix_protocol::codec;
use atomix_protocol::envelope::{self, DeleteResource, Envelope, OpenReply, OpenResource, Sharing};
use atomix_resource::{Operations, Resource};
use atomix_variables::long::Long;
use bytes::Bytes;

use crate::support::access_rules::{FORBIDDEN, opening};
use crate::support::world::{CLIENTS, World};

const PATH: &str = "/shared";

/// Why the resource goes.
#[derive(Clone, Copy, Debug)]
enum Cause {
    LastHandle,
    Deletion,
    EndOfSession,
}

fn open_as<R: Resource>(configuration: &R::Configuration) -> Bytes {
    let path = PATH.into();
    let kind = R::KIND.into();
    let configuration = codec::to_bytes(configuration);
    Envelope::Open(OpenResource { path, kind, configuration, sharing: Sharing::Shared }).encode()
}

/// Creates a resource of the kind `R`, and removes it just ahead of `opening` by a client with `right`. The
/// leader crashes after `crash`. Returns whether the opening was refused, and checks that it has created
/// nothing.
fn race<R: Resource>(
    configuration: &R::Configuration,
    cause: Cause,
    (right, opening): (Right, Bytes),
    crash: Option<Duration>,
) -> bool {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "owner", Right::Manage, PATH);
    world.permit(permissions, "reader", right, PATH);
    let (owner, reader) = (world.named("owner"), world.named("reader"));
    world.run(Duration::from_secs(1));
    let created = world.command(owner, open_as::<R>(configuration)).expect("allowed");
    let Ok(OpenReply::Opened { instance, resource }) = codec::from_bytes(&created.body) else {
        panic!("{created:?}")
    };
    match cause {
        Cause::LastHandle => {
            let close = envelope::Operation { instance, number: R::Operations::CLOSE.expect("it closes") };
            world.begin(owner, Envelope::Operation(close, Bytes::new()).encode());
        }
        Cause::Deletion => {
            world.begin(owner, Envelope::Delete(DeleteResource { path: PATH.into(), force: true }).encode());
        }
        Cause::EndOfSession => {
            world.clients[owner].core.close(world.now);
            world.drain(CLIENTS + owner);
        }
    }
    let sequence = world.begin(reader, opening);
    if let Some(after) = crash {
        world.run(after);
        world.crash(world.leader().expect("a leader"));
    }
    let ending = world.ending(reader, sequence);
    if ending != FORBIDDEN {
        // After a crash, the opening may have overtaken the removal.
        let reply = codec::from_bytes(&ending.expect("a reply").body);
        assert!(
            matches!(reply, Ok(OpenReply::Opened { resource: found, .. }) if found == resource),
            "a reader has created a resource: {} after {cause:?}, crash {crash:?}: {reply:?}",
            R::KIND
        );
        return false;
    }
    let exists = world.query(reader, Envelope::Exists(PATH.into()).encode(), Consistency::Linearizable);
    assert_eq!(
        codec::from_bytes(&exists.expect("allowed").body),
        Ok(None::<String>),
        "{} after {cause:?}",
        R::KIND
    );
    true
}

fn check<R: Resource>(configuration: &R::Configuration, causes: &[Cause]) {
    for cause in causes {
        assert!(race::<R>(configuration, *cause, (Right::Read, open_as::<R>(configuration)), None));
    }
}

// Threat: A reader creates a resource, or holds up writers.
#[test]
fn a1_a_reader_does_not_create_what_goes_before_its_opening_is_applied() {
    let all = [Cause::LastHandle, Cause::Deletion, Cause::EndOfSession];
    check::<Semaphore>(&Some(3), &all);
    check::<Barrier>(&Some(3), &all);
    check::<Queue>(&None, &all);
    check::<Latch>(&Some(3), &[Cause::Deletion]);
    check::<Long>(&(), &[Cause::Deletion]);
}

#[test]
fn a1_another_right_or_kind_does_not_create_a_resource_either() {
    let semaphore = open_as::<Semaphore>(&Some(1_000));
    assert!(race::<Semaphore>(&Some(3), Cause::LastHandle, (Right::Write, semaphore.clone()), None));
    assert!(race::<Long>(&(), Cause::Deletion, (Right::Own, open_as::<Long>(&())), None));
    assert!(race::<Long>(&(), Cause::Deletion, (Right::Read, semaphore), None));
}

#[test]
fn a1_the_opening_of_a_reader_stays_forbidden_at_the_next_leader() {
    let refused = (0..12).filter(|step| {
        let reader = (Right::Read, open_as::<Semaphore>(&Some(1_000)));
        let crash = Duration::from_micros(step * 200);
        race::<Semaphore>(&Some(3), Cause::LastHandle, reader, Some(crash))
    });
    assert!(refused.count() > 0, "vacuous");
}

#[test]
fn a1_a_reader_does_not_create_a_resource_with_default_settings() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "reader", Right::Read, "/");
    let reader = world.named("reader");
    assert_eq!(world.command(reader, opening(Queue::KIND, PATH)), FORBIDDEN);
}
