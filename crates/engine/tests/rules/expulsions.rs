//! An operator ends sessions: the right for that, the wait for the timeout, and what clients learn (L19).

use std::time::Duration;

use atomix_protocol::access::Right;
use atomix_protocol::client::{ClientRequest, ClientResponse, EndReason, KeepAlive, OpenSession};
use atomix_protocol::codec::{self, Frame};
use atomix_protocol::envelope::{Envelope, OpenResource, Sharing};
use atomix_protocol::expulsion::REVOCATIONS;
use atomix_protocol::handshake::{Hello, OPERATORS};
use atomix_protocol::{BootNonce, ClientId, Index, Sequence, SessionId, SessionKey};
use atomix_resource::permissions::PATH;
use atomix_session::SessionEnd;
use bytes::Bytes;

use crate::support::access_rules::{FORBIDDEN, Open};
use crate::support::world::World;

fn order(path: &str, configuration: Bytes) -> Bytes {
    let (path, kind) = (path.into(), REVOCATIONS.into());
    Envelope::Open(OpenResource { path, kind, configuration, sharing: Sharing::Shared }).encode()
}

fn ending(path: &str, session: SessionId) -> Bytes {
    order(path, codec::tagged(1, &session, &[]))
}

fn set_up() -> (World, Open) {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.until("the level", |world| world.engine(0).table().levels().of(REVOCATIONS) > 0);
    (world, permissions)
}

fn is_open(world: &World, session: SessionId) -> bool {
    world.leader().is_none_or(|leader| world.engine(leader).table().session(session).is_some())
}

#[test]
fn l19_an_order_needs_the_right_to_manage() {
    let (mut world, permissions) = set_up();
    world.permit(permissions, "team", Right::Manage, "/team");
    world.permit(permissions, "team", Right::Own, "/");
    world.permit(permissions, "team", Right::Write, "/");
    let team = world.named("team");
    world.session(team);
    let target = world.session(permissions.client);
    let revocation = Bytes::from_static(&[0; 5]);
    assert!(world.command(team, order("/team/lock", revocation.clone())).is_ok());
    assert_eq!(world.command(team, order("/other/lock", revocation)), FORBIDDEN);
    assert_eq!(world.command(team, ending(PATH, target)), FORBIDDEN);
    // The right at another path does not end a session.
    assert!(world.command(team, ending("/team", target)).is_ok());
    assert_eq!(world.engine(0).table().withheld().count(), 0);
}

#[test]
fn l19_an_ended_session_outlasts_its_validity_also_under_a_new_leader() {
    for (is_reachable, loses_leader) in [(true, false), (true, true), (false, true)] {
        let (mut world, permissions) = set_up();
        world.permit(permissions, "team", Right::Own, "/");
        let team = world.named("team");
        let session = world.session(team);
        world.run(Duration::from_millis(100));
        if !is_reachable {
            world.cut_off(team);
        }
        world.command(permissions.client, ending(PATH, session)).expect("allowed");
        if loses_leader {
            world.run(Duration::from_millis(100));
            world.crash(world.leader().expect("a leader"));
        }
        world.until("the end", |world| !is_open(world, session));
        assert!(world.clients[team].core.valid_until() <= world.now);
        world.heal();
        world.until("the reason", |world| world.clients[team].core.end().is_some());
        assert_eq!(world.clients[team].core.end(), Some(SessionEnd::EndedByOperator));
    }
}

#[test]
fn l19_an_earlier_client_gets_no_confirmation_and_then_the_expiry() {
    let (mut world, permissions) = set_up();
    world.permit(permissions, "anonymous", Right::Own, "/");
    let hello = Hello { feature_level: OPERATORS - 1, ..Hello::of_client(None, BootNonce(1)) };
    let open = OpenSession { client: ClientId(1), attempt: 1, key: SessionKey(1), timeout_ms: 2_000 };
    let (link, frames) =
        world.exchange(None, &[Frame::Hello(hello), Frame::Request(ClientRequest::Open(open))]);
    let opened = frames.iter().find_map(|frame| match frame {
        Frame::Response(ClientResponse::Opened(opened)) => Some(opened.session),
        _ => None,
    });
    let session = opened.expect("a session");
    world.command(permissions.client, ending(PATH, session)).expect("allowed");

    let mut heard = Vec::new();
    for contact in 1..100 {
        if !is_open(&world, session) {
            break;
        }
        let alive = KeepAlive { contact, acknowledged_event: Index::ZERO, lowest_unanswered: Sequence(1) };
        heard.extend(world.go_on(link, &[Frame::Request(ClientRequest::KeepAlive(alive))]));
        world.run(Duration::from_millis(200));
    }
    heard.extend(world.go_on(link, &[]));
    assert_eq!(heard, [Frame::Response(ClientResponse::Ended { session, reason: EndReason::Expired })]);
}
