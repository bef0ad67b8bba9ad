//! Pins the messages that other versions match on, which makes their wording part of the wire format.
//!
//! The sender and the receiver usually share a constant, so rewording a message would break a mixed-version
//! cluster without failing any other test. If one of these tests fails, you must restore the original
//! message. Tests that already set up a rare situation, such as a hung disk, call [`assert_reports`]
//! themselves.

use std::time::Duration;

use atomix_engine::{Input, Origin};
use atomix_protocol::access::{Limit, Right};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, Role};
use atomix_protocol::status::Status;
use atomix_protocol::{BootNonce, MemberKind};

use crate::support::seeds::REPLACE_AFTER;
use crate::support::single_server::{SingleServer, address, client, on_disk};
use crate::support::world::World;

const SECOND: Duration = Duration::from_secs(1);

/// Checks that a part of a server's notice starts with these words.
#[track_caller]
pub(crate) fn assert_reports(status: &Status, words: &str) {
    let is_reported = status.notice.split("; ").any(|part| part.starts_with(words));
    assert!(is_reported, "other versions look for {words:?} in {:?}", status.notice);
}

#[track_caller]
fn refusal_in(frames: &[Frame]) -> String {
    let [Frame::Refusal(refusal)] = frames else { panic!("expected a refusal, got {frames:?}") };
    refusal.detail.clone()
}

/// Returns how a server rejects its own handshake, after a change to it.
fn refusal_of_own_handshake(change: impl FnOnce(&mut Hello)) -> String {
    let mut server = SingleServer::member(3);
    let outgoing = server.dialed(&address(2));
    let Some(Frame::Hello(mut hello)) = server.sent(outgoing).into_iter().next() else {
        panic!("no handshake")
    };
    change(&mut hello);
    let incoming = server.greeted_by(hello);
    refusal_in(&server.sent(incoming))
}

#[test]
fn the_refusal_of_a_server_that_dials_itself() {
    assert_eq!(refusal_of_own_handshake(|_| ()), "that is this very server");
}

#[test]
fn the_refusal_of_a_clone() {
    let refusal = refusal_of_own_handshake(|hello| hello.boot_nonce = BootNonce(hello.boot_nonce.0 + 1));
    assert!(refusal.ends_with("uses this data directory's identity"), "{refusal}");
}

#[test]
fn the_refusal_of_a_client_by_a_server_without_a_leader() {
    let mut server = SingleServer::member(3);
    let link = server.accept();
    server.step(Input::Identified(link, Origin::new(Some("atomix://test/anonymous"), "host:1")));
    server.hear(link, &Frame::Hello(client(None)));
    let refusal = refusal_in(&server.sent(link));
    assert!(refusal.ends_with("; this server's access rules may be out of date"), "{refusal}");
}

/// Opens connections that send no handshake, and returns the first refusal.
fn refusal_at(limit: Limit) -> String {
    let mut server =
        SingleServer::with(on_disk(3), Vec::new(), |options| options.limits = [(limit, 2)].into());
    for _ in 0..100 {
        let link = server.accept();
        if limit == Limit::Connections {
            server.step(Input::Identified(link, Origin::new(None, "host:1")));
        }
        if server.is_closed(link) {
            return refusal_in(&server.sent(link));
        }
    }
    panic!("the server accepts every connection");
}

#[test]
fn the_refusal_of_an_overloaded_server() {
    assert_eq!(refusal_at(Limit::AllConnections), "too many connections");
}

#[test]
fn the_refusal_of_a_host_with_too_many_connections() {
    assert_eq!(refusal_at(Limit::Connections), "too many connections from this client");
}

/// A cluster with automatic roles from which one member was removed.
struct Removal {
    world: World,
    leader: usize,
    follower: usize,
    /// The handshake of the removed member.
    hello: Hello,
}

impl Removal {
    fn new(remove: impl FnOnce(&mut World, usize)) -> Self {
        let mut world = World::service(4);
        let victim = world.with_role(MemberKind::Learner)[0];
        let configuration = world.engine(victim).raft().expect("a member").configuration();
        let incarnation = configuration.member(world.id(victim)).expect("its record").incarnation;
        let hello = Hello {
            role: Role::Peer,
            server: Some(world.id(victim)),
            incarnation,
            ..client(world.status(victim).cluster)
        };
        remove(&mut world, victim);
        // For a while, followers still accept a removed member, so that it can learn of its removal.
        world.run(20 * SECOND);
        let leader = world.leader().expect("a leader");
        let follower = (0..4).find(|server| ![victim, leader].contains(server)).expect("a follower");
        Removal { world, leader, follower, hello }
    }

    fn by_operator() -> Self {
        Removal::new(|world, victim| {
            let id = world.id(victim);
            world.crash(victim);
            world.changed(|change| change.remove = vec![id]);
        })
    }

    fn refusal_by(&mut self, server: usize) -> String {
        let desk = self.world.desk_of(server, self.hello.clone());
        self.world.run(SECOND);
        let heard = self.world.heard.iter().filter(|(from, link, _)| (*from, *link) == (server, desk.link));
        refusal_in(&Vec::from_iter(heard.filter_map(|(.., frame)| Frame::decode(frame).ok())))
    }
}

#[test]
fn the_verdict_after_an_automatic_removal() {
    let mut removal = Removal::new(|world, victim| {
        world.crash(victim);
        world.run(REPLACE_AFTER * 12);
    });
    let refusal = removal.refusal_by(removal.leader);
    assert!(
        refusal.starts_with("the leader has removed this member, because it was gone or has left"),
        "{refusal}"
    );
}

#[test]
fn the_verdict_after_a_removal_by_an_operator() {
    let mut removal = Removal::by_operator();
    let refusal = removal.refusal_by(removal.leader);
    assert!(refusal.starts_with("an operator has removed this member"), "{refusal}");
}

#[test]
fn a_follower_s_refusal_of_a_removed_member() {
    let mut removal = Removal::by_operator();
    let refusal = removal.refusal_by(removal.follower);
    assert!(refusal.contains("it was removed"), "{refusal}");
}

#[test]
fn a_follower_s_referral_to_the_leader() {
    let mut removal = Removal::by_operator();
    let refusal = removal.refusal_by(removal.follower);
    let leader = &removal.world.servers[removal.leader].address;
    assert!(refusal.ends_with(&format!("; the leader is at {leader}")), "{refusal}");
}

#[test]
fn the_notice_of_a_server_without_a_vote() {
    let mut world = World::new(3);
    world.start(0);
    world.run(SECOND);
    assert!(world.status(0).notice.starts_with("no vote yet"), "{}", world.status(0).notice);
}

/// Returns the first status of a follower that fulfills a condition.
fn first_status(world: &mut World, follower: usize, is_wanted: fn(&Status) -> bool) -> Status {
    world.until("the status", |world| is_wanted(&world.status(follower)));
    world.status(follower)
}

#[test]
fn the_notice_of_a_server_that_is_behind() {
    let mut world = World::formed(3);
    let follower = (world.leader().expect("a leader") + 1) % 3;
    world.crash(follower);
    let writer = world.client(None);
    world.write(writer, "a");
    world.start(follower);
    assert_reports(&first_status(&mut world, follower, |status| status.leader.is_some()), "catching up");
}

/// Returns the status of a follower that has just lost its leader.
fn status_between_leaders() -> Status {
    let mut world = World::service(3);
    world.run(SECOND);
    let leader = world.leader().expect("a leader");
    world.crash(leader);
    first_status(&mut world, (leader + 1) % 3, |status| !status.is_ready())
}

#[test]
fn the_notice_during_a_leader_change() {
    let notice = status_between_leaders().notice;
    assert!(notice.ends_with("the leader changes"), "{notice}");
}

#[test]
fn the_separator_between_the_parts_of_a_notice() {
    let notice = status_between_leaders().notice;
    assert!(notice.ends_with(&format!("; {}", Status::LEADER_CHANGES)), "{notice}");
}

#[test]
fn the_separator_before_a_warning() {
    let mut server = SingleServer::with(on_disk(3), Vec::new(), |options| options.exposed = true);
    server.write();
    let notice = server.engine.status(server.now).notice;
    assert!(notice.contains("; warning: "), "{notice}");
}

/// Checks the form from which `atomix doctor` takes a problem and its remedy.
#[track_caller]
fn assert_warns(world: &World) {
    let notice = world.status(world.leader().expect("a leader")).notice;
    let remedy = notice.strip_prefix("warning: ").and_then(|warning| warning.rsplit_once(": "));
    assert!(remedy.is_some_and(|(_, remedy)| remedy.contains("TLS")), "{notice}");
}

#[test]
fn the_warning_without_tls_and_rules() {
    assert_warns(&World::without_rules(1, |options| options.exposed = true).0);
}

#[test]
fn the_warning_without_tls() {
    let (mut world, permissions) = World::without_rules(1, |options| options.exposed = true);
    world.permit(permissions, "operator", Right::Manage, "/");
    assert_warns(&world);
}
