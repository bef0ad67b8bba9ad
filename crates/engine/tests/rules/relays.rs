//! Tests servers that relay connections for clients that can't reach the leader. A relayed client must keep
//! its own permissions and limits.

use std::time::Duration;

use atomix_engine::{Input, LinkUse, Origin, Output};
use atomix_protocol::access::{AccessToken, Denial, Limit, Right};
use atomix_protocol::client::{ClientRequest, ClientResponse, Consistency, ManageAction};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::{Hello, OLDEST_LEVEL};
use atomix_protocol::relay::{Destination, RelayedClient};
use atomix_protocol::{BootNonce, ClusterId, LinkId, MemberKind};
use atomix_resource::Resource;
use atomix_resource::permissions::op::RemoveToken;
use atomix_session::SessionState;
use atomix_variables::long::Long;
use bytes::Bytes;

use crate::support::access_rules::{FORBIDDEN, certificate, opening};
use crate::support::single_server::{SingleServer, address, client, leader, on_disk, peer};
use crate::support::world::{CLIENTS, World};

const SECOND_SERVER: &str = "atomix://test/server/server-2";

impl World {
    fn follower(&self) -> usize {
        (self.leader().expect("a leader") + 1) % 3
    }

    /// Starts a client that reaches only one server, at another address than its own.
    fn outsider(&mut self, gateway: usize) -> usize {
        self.servers[gateway].alias = Some("tunnel".into());
        for server in (0..self.servers.len()).filter(|server| *server != gateway) {
            self.cut(server, CLIENTS + self.clients.len());
        }
        self.client_with(|_, options| options.servers = vec!["tunnel".into()])
    }
}

impl SingleServer {
    fn sent_bytes(&self, link: LinkId) -> Vec<Bytes> {
        let frame = |output: &Output| match output {
            Output::Send(to, bytes) if *to == link => Some(bytes.clone()),
            _ => None,
        };
        self.outputs.iter().filter_map(frame).collect()
    }

    fn last_frame(&self, link: LinkId) -> Frame {
        self.sent(link).pop().expect("a frame")
    }

    fn accept_from(&mut self, name: Option<&str>, remote: &str) -> LinkId {
        let link = self.accept();
        self.step(Input::Identified(link, Origin::new(name, remote)));
        link
    }

    /// Opens the link for consensus to server 2.
    fn meet_second(&mut self, name: Option<&str>) {
        let link = self.dialed(&address(2));
        self.step(Input::Identified(link, Origin::new(name, "")));
        self.hear(link, &Frame::Hello(peer(2)));
    }

    /// Returns a link on which a relay has introduced a client.
    fn introduced(&mut self, relay: Option<&str>, name: Option<&str>, remote: &str) -> LinkId {
        let link = self.accept_from(relay, "relay:1");
        self.hear(link, &Frame::RelayHello(peer(2)));
        let mut client = RelayedClient::default();
        client.peer = name.map(Into::into);
        client.remote = remote.into();
        self.hear(link, &Frame::RelayedClient(client));
        link
    }

    /// Returns the link of a client with a certificate, which has asked for a relay.
    fn asked_for(&mut self, member: &str) -> LinkId {
        let link = self.accept_from(Some(&certificate("billing")), "far:7");
        self.hear(link, &Frame::Hello(client(None)));
        self.ask(link, ClientRequest::Relay(Destination::Member(member.into())));
        link
    }

    fn dials(&self) -> Vec<LinkId> {
        let dial = |output: &Output| match output {
            Output::Dial(link, _) => Some(*link),
            _ => None,
        };
        self.outputs.iter().filter_map(dial).collect()
    }
}

#[test]
fn s17_a_client_that_reaches_one_server_keeps_its_session_under_each_leader() {
    let mut world = World::formed(3);
    let gateway = world.follower();
    let client = world.outsider(gateway);
    let session = world.session(client);
    for round in 1..=6 {
        assert_eq!(world.write(client, "a"), round.to_string());
        assert!(world.read(client, Consistency::Linearizable).contains('a'));
        world.run(Duration::from_secs(12));
        let leader = world.leader().expect("a leader");
        world.crash(leader);
        world.until("another leader", |world| world.leader().is_some());
        world.start(leader);
    }
    assert_eq!((world.session(client), world.clients[client].core.end()), (session, None));
}

#[test]
fn s17_a_client_is_relayed_only_while_it_cannot_reach_the_leader() {
    let mut world = World::formed(3);
    let leader = world.leader().expect("a leader");
    let gateway = world.follower();
    let near =
        world.client_with(|world, options| options.servers = vec![world.servers[gateway].address.clone()]);
    world.write(near, "a");
    assert_eq!(world.engine(gateway).stats().relays, 0, "a client that reaches the leader is relayed");

    let far = world.outsider(gateway);
    world.write(far, "b");
    world.run(Duration::from_secs(100));
    assert_eq!(world.engine(gateway).stats().relays, 1);
    world.heal();
    world.until("a direct link", |world| {
        assert_eq!(world.clients[far].core.state(), SessionState::Connected);
        world.links_between(CLIENTS + far, leader) == 1 && world.links_between(gateway, CLIENTS + far) == 0
    });
    let sequence = world.submit(far, "c");
    world.until("a reply", |world| {
        assert_eq!(world.clients[far].core.state(), SessionState::Connected, "the move suspends the session");
        world.clients[far].endings.contains_key(&sequence.0)
    });
    world.run(Duration::from_secs(1));
    assert_eq!(world.links_between(gateway, leader), 2, "the relay has left a link behind");
}

#[test]
fn s17_a_reserve_member_leads_to_the_leader_through_any_voter() {
    let mut world = World::formed(3);
    world.options = |options| options.kind = MemberKind::Reserve;
    let reserve = world.joiner(&[0, 1, 2]);
    world.start(reserve);
    world.run(Duration::from_secs(3));
    for number in 1..=6 {
        let client = world.outsider(reserve);
        assert_eq!(world.write(client, "a"), number.to_string());
    }
    assert!((0..3).any(|voter| world.engine(voter).stats().relays > 0), "no client has needed two relays");
}

/// The leader crashes after it has sent the promotion to the reserve member, but to no voter.
#[test]
fn r7_a_reserve_member_keeps_working_after_its_promotion_is_abandoned() {
    let mut world = World::formed(3);
    world.options = |options| options.kind = MemberKind::Reserve;
    let reserve = world.joiner(&[0, 1, 2]);
    world.start(reserve);
    world.run(Duration::from_secs(3));
    let id = world.id(reserve);
    let (leader, change) = world.change_at_leader(|change| change.set_kind = vec![(id, MemberKind::Learner)]);
    for voter in (0..3).filter(|voter| *voter != leader) {
        world.stall(leader, voter, Duration::from_secs(10));
    }
    let desk = world.desk(leader);
    world.order(desk, 1, ManageAction::Change(change));
    world.run(Duration::from_millis(100));
    world.isolate(leader);
    world.crash(leader);
    let kind_at = |world: &World, server| {
        world.status(server).members.iter().find(|member| member.id == id).map(|member| member.kind)
    };
    for (number, when) in [(1, "before its restart"), (2, "after its restart")] {
        world.run(Duration::from_secs(15));
        assert_eq!(kind_at(&world, world.leader().expect("a new leader")), Some(MemberKind::Reserve));
        let logged = world.engine(reserve).raft().and_then(|raft| raft.configuration().member(id));
        assert_eq!(logged.map(|own| own.kind), Some(MemberKind::Learner), "its log has the promotion");
        assert_eq!(world.status(reserve).notice, "", "{when}, the reserve member reports a problem");
        assert_eq!(kind_at(&world, reserve), Some(MemberKind::Reserve), "{when}");
        let client = world.outsider(reserve);
        assert_eq!(world.write(client, "a"), number.to_string(), "{when}");
        world.crash(reserve);
        world.start(reserve);
    }
}

// Threat: A client uses the rights of the server that relays it, or makes it dial strangers.
#[test]
fn a8_a_relayed_client_has_its_own_rights_and_never_the_servers() {
    let mut world = World::new(3);
    world.certificates =
        (0..3).map(|server| (server, format!("atomix://test/server/server-{}", server + 1))).collect();
    let (mut world, permissions) = world.start_guarded();
    world.permit(permissions, "operator", Right::Manage, "/");
    world.permit(permissions, "billing", Right::Write, "/billing");
    let gateway = world.follower();

    world.certificates.insert(CLIENTS + world.clients.len(), certificate("billing"));
    let by_certificate = world.outsider(gateway);
    let token = world.add_token(permissions, "billing");
    world.certificates.insert(CLIENTS + world.clients.len(), "atomix://test/anonymous".into());
    let by_token = world.outsider(gateway);
    for client in [by_certificate, by_token] {
        world.open(client, Long::KIND, "/billing/sum");
        assert_eq!(world.command(client, opening(Long::KIND, "/other")), FORBIDDEN, "rights of the relay");
    }
    assert_eq!(world.engine(gateway).stats().relays, 2);
    world.call(permissions, &RemoveToken { id: token });
    assert_eq!(world.denial(by_token), Some(Denial::UnknownToken));
}

// Threat: A client uses the rights of the server that relays it, or makes it dial strangers.
#[test]
fn a8_an_anonymous_client_does_not_get_the_token_of_its_relay() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "anonymous", Right::Write, "/public");
    world.add_token(permissions, "operator");
    let gateway = world.follower();
    let token = world.tokens.remove(&(CLIENTS + world.clients.len())).expect("just added");
    world.tokens.insert(gateway, token);
    let client = world.outsider(gateway);
    world.open(client, Long::KIND, "/public/sum");
    assert_eq!(world.command(client, opening(Long::KIND, "/other")), FORBIDDEN, "rights of the relay");
}

// Threat: A client uses up memory.
#[test]
fn a8_relayed_clients_count_for_their_own_hosts() {
    let mut rig = SingleServer::with(on_disk(3), vec![address(1)], |options| {
        options.limits = [(Limit::Connections, 2)].into();
    });
    rig.meet_second(None);
    let denied = Frame::Response(ClientResponse::Denied(Denial::Limit(Limit::Connections)));
    for (remote, is_denied) in [("a:1", false), ("a:2", false), ("b:1", false), ("a:3", true), ("b:2", false)]
    {
        let link = rig.introduced(None, None, remote);
        assert_eq!(rig.engine.link_use(link), LinkUse::Relayed);
        rig.hear(link, &Frame::Hello(client(None)));
        assert_eq!(rig.last_frame(link) == denied, is_denied, "{remote}");
    }
}

/// Tries every kind of frame, also those of later releases. Nearly any header decodes from enough zeros or ones.
#[test]
fn a8_each_frame_has_the_same_effect_from_a_relayed_client_as_from_a_direct_one() {
    let mut known = 0;
    for kind in 0..=u8::MAX {
        let mut rigs = [(); 2].map(|()| SingleServer::member(3));
        rigs.iter_mut().for_each(|rig| rig.meet_second(None));
        for (length, fill) in (0..=test_sizes::pick(8, 64)).flat_map(|length| [(length, 0), (length, 1)]) {
            let frame = Bytes::from(
                [vec![kind, 0, 0, 0, 0, length, 0, 0, 0], vec![fill; usize::from(length)]].concat(),
            );
            known += usize::from(Frame::decode(&frame).is_ok());
            let [direct, relayed] = [false, true].map(|is_relayed| {
                let rig = &mut rigs[usize::from(is_relayed)];
                let link =
                    if is_relayed { rig.introduced(None, None, "a:1") } else { rig.accept_from(None, "a:1") };
                rig.hear(link, &Frame::Hello(client(None)));
                let usage = if is_relayed { LinkUse::Relayed } else { LinkUse::Other };
                assert_eq!((rig.engine.link_use(link), rig.engine.is_member_link(link)), (usage, false));
                rig.outputs.clear();
                rig.hear_bytes(link, &frame);
                assert!(!rig.engine.is_member_link(link), "{frame:?} has made a client a member");
                let effect = (rig.sent_bytes(link), rig.is_closed(link), rig.outputs.len());
                rig.step(Input::Closed(link));
                effect
            });
            assert_eq!(relayed, direct, "{frame:?}");
        }
    }
    assert!(known >= 20, "only {known} frames decode");
}

// Threat: A client uses the rights of the server that relays it, or makes it dial strangers.
#[test]
fn a8_only_a_member_speaks_for_a_client() {
    let billing = certificate("billing");
    for (member, caller, hello, passes) in [
        (Some(SECOND_SERVER), Some(SECOND_SERVER), peer(2), true),
        (Some(SECOND_SERVER), Some(&*billing), peer(2), false),
        (Some(SECOND_SERVER), Some("atomix://test/anonymous"), peer(2), false),
        (Some(SECOND_SERVER), Some("atomix://test/server/server-3"), peer(2), false),
        (Some(SECOND_SERVER), Some("atomix://test/server/server-4"), peer(4), false),
        (Some("own name"), Some("own name"), peer(2), true),
        (Some("own name"), Some("another name"), peer(2), false),
        (Some("own name"), None, peer(2), false),
        (None, None, peer(2), true),
        (None, None, peer(3), false),
        (None, None, client(None), false),
        (None, None, Hello { cluster: Some(ClusterId(8)), ..peer(2) }, false),
        (None, None, Hello { boot_nonce: BootNonce(99), ..peer(2) }, false),
        (None, None, Hello { incarnation: peer(3).incarnation, ..peer(2) }, false),
    ] {
        let mut rig = SingleServer::member(3);
        rig.meet_second(member);
        let link = rig.accept_from(caller, "host:1");
        rig.hear(link, &Frame::RelayHello(hello.clone()));
        assert_eq!(!rig.is_closed(link), passes, "wrong verdict on {caller:?} with {hello:?}");
        assert!(!rig.engine.is_member_link(link));
    }
}

// Threat: A client uses the rights of the server that relays it, or makes it dial strangers.
#[test]
fn a8_an_introduction_gives_no_more_than_the_relay_can_know() {
    let mut rig = SingleServer::member(3);
    rig.meet_second(None);
    let named = rig.introduced(None, Some(&certificate("operator")), "a:1");
    assert!(rig.is_closed(named), "a relay without TLS has verified a certificate");
    for frame in [Frame::Hello(peer(3)), Frame::Token(AccessToken::new("late"))] {
        let link = rig.introduced(None, None, "a:1");
        rig.hear(link, &frame);
        assert!(rig.is_closed(link), "{frame:?}");
    }
    let introduction = Frame::RelayedClient(RelayedClient::default());
    for frame in [Frame::RelayHello(peer(2)), introduction.clone()] {
        for link in [rig.introduced(None, None, "a:1"), rig.greeted_by(client(None))] {
            rig.hear(link, &frame);
            assert!(rig.is_closed(link), "{frame:?}");
        }
    }
    let link = rig.accept();
    rig.hear(link, &introduction);
    assert!(rig.is_closed(link));
}

// Threat: A client uses the rights of the server that relays it, or makes it dial strangers.
#[test]
fn a8_a_server_relays_only_to_members() {
    for (member, reason) in
        [("elsewhere:1", "no member has that address"), ("server-3", "not connected to server 3")]
    {
        let mut rig = SingleServer::member(3);
        rig.meet_second(Some(SECOND_SERVER));
        let dials = rig.dials();
        let link = rig.asked_for(member);
        let refusal = rig.last_frame(link);
        assert!(
            matches!(&refusal, Frame::Refusal(refusal) if refusal.detail.contains(reason)),
            "{refusal:?}"
        );
        assert!(rig.is_closed(link) && rig.dials() == dials);
    }
    for (name, hello, passes) in [
        (SECOND_SERVER, peer(2), true),
        ("atomix://test/server/server-3", peer(2), false),
        (SECOND_SERVER, Hello { cluster: Some(ClusterId(8)), ..peer(2) }, false),
    ] {
        let mut rig = SingleServer::member(3);
        rig.meet_second(Some(SECOND_SERVER));
        let link = rig.asked_for("server-2");
        let call = rig.dialed(&address(2));
        assert_eq!(rig.engine.link_use(call), LinkUse::Relaying, "a client's frames overtake other clients'");
        rig.step(Input::Identified(call, Origin::new(Some(name), "")));
        rig.hear(call, &Frame::RelayHello(hello));
        let introduced = rig.sent(call).into_iter().find_map(|frame| match frame {
            Frame::RelayedClient(client) => Some((client.peer, client.remote)),
            _ => None,
        });
        assert_eq!(introduced, passes.then(|| (Some(certificate("billing")), "far:7".into())), "{name}");
        assert_eq!([rig.is_closed(link), rig.is_closed(call)], [!passes; 2]);
    }
}

#[test]
fn a8_calls_to_one_member_are_limited_and_end_in_time() {
    let mut rig = SingleServer::member(3);
    rig.meet_second(None);
    let before = rig.dials().len();
    let links: Vec<LinkId> = (0..40).map(|_| rig.asked_for("server-2")).collect();
    assert_eq!(rig.dials().len() - before, 32);
    rig.step(Input::Closed(links[0]));
    let calls = rig.dials().split_off(before);
    assert!(calls.len() == 33 && rig.is_closed(calls[0]));
    rig.wait(Duration::from_secs(10));
    assert!(links[1..].iter().chain(&calls).all(|link| rig.is_closed(*link)));
}

#[test]
fn a8_a_link_with_a_session_is_not_relayed() {
    let (mut rig, link, _) = leader();
    let request = Frame::Request(ClientRequest::Relay(Destination::Leader));
    rig.hear(link, &request);
    assert!(rig.is_closed(link));

    // The destination itself serves the client, after another handshake.
    let link = rig.greeted_by(client(None));
    rig.hear(link, &request);
    assert_eq!(rig.last_frame(link), Frame::Response(ClientResponse::RelayGranted));
    rig.hear(link, &Frame::Hello(client(None)));
    rig.ask(link, ClientRequest::Status);
    assert!(matches!(rig.last_frame(link), Frame::Response(ClientResponse::Status(_))));
}

#[test]
fn a8_a_removed_server_speaks_for_no_client_any_more() {
    let mut world = World::formed(3);
    let leader = world.leader().expect("a leader");
    let gateway = world.follower();
    let client = world.outsider(gateway);
    world.write(client, "a");
    let id = world.id(gateway);
    world.changed(|change| change.remove = vec![id]);
    world.run(Duration::from_millis(100));
    let sequence = world.submit(client, "b");
    world.run(Duration::from_secs(3));
    assert!(!world.clients[client].endings.contains_key(&sequence.0), "a removed server still relays");
    assert!(!world.lines(leader).contains('b'));
}

#[test]
fn a8_a_server_without_a_cluster_hears_only_servers_and_only_until_it_has_one() {
    let billing = certificate("billing");
    for (caller, passes) in [(Some(SECOND_SERVER), true), (Some(&*billing), false), (None, true)] {
        let mut rig = SingleServer::empty(3);
        let link = rig.introduced(caller, None, "a:1");
        assert_eq!(!rig.is_closed(link), passes, "wrong verdict on {caller:?}");
    }
    let mut rig = SingleServer::empty(1);
    let link = rig.introduced(None, None, "a:1");
    rig.hear(link, &Frame::Hello(client(None)));
    assert!(matches!(rig.last_frame(link), Frame::Hello(_)));
    rig.write();
    assert!(rig.is_closed(link), "a stranger still speaks for a client");
}

#[test]
fn a8_a_new_server_gets_no_token_and_must_have_no_cluster() {
    let empty = Hello { cluster: None, server: None, ..peer(4) };
    let old = Hello { feature_level: OLDEST_LEVEL - 1, ..empty.clone() };
    for (hello, passes) in
        [(empty, true), (old, false), (Hello { cluster: Some(ClusterId(8)), ..peer(4) }, false)]
    {
        let (mut rig, ..) = leader();
        let link = rig.accept_from(Some(SECOND_SERVER.replace('2', "1").as_str()), "far:7");
        rig.hear(link, &Frame::Token(AccessToken::new("secret")));
        rig.hear(link, &Frame::Hello(client(None)));
        rig.ask(link, ClientRequest::Relay(Destination::Newcomer(address(4))));
        let call = rig.dialed(&address(4));
        rig.hear(call, &Frame::RelayHello(hello));
        let token = rig.sent(call).into_iter().find_map(|frame| match frame {
            Frame::RelayedClient(client) => Some(client.token),
            _ => None,
        });
        assert_eq!(token, passes.then_some(None));
    }
}

// Threat: A client uses the rights of the server that relays it, or makes it dial strangers.
#[test]
fn a8_a_server_with_old_rules_calls_no_new_server() {
    let mut rig = SingleServer::member(3);
    let dials = rig.dials();
    let link = rig.greeted_by(client(None));
    rig.ask(link, ClientRequest::Relay(Destination::Newcomer(address(4))));
    assert!(rig.is_closed(link) && rig.dials() == dials);
}

#[test]
fn a8_a_reserve_member_asks_a_voter_about_every_client_but_a_server() {
    let billing = certificate("billing");
    for (name, has_token, asks) in
        [(&*billing, true, true), (&*billing, false, true), (SECOND_SERVER, true, false)]
    {
        let mut recovered = on_disk(3);
        recovered.configuration.as_mut().expect("a member").members[0].kind = MemberKind::Reserve;
        let mut rig = SingleServer::recovered(recovered, vec![address(1)]);
        rig.meet_second(Some(SECOND_SERVER));
        let dials = rig.dials();
        let link = rig.accept_from(Some(name), "far:7");
        if has_token {
            rig.hear(link, &Frame::Token(AccessToken::new("secret")));
        }
        rig.hear(link, &Frame::Hello(client(None)));
        assert_eq!(rig.dials() != dials, asks, "{name}, {has_token}");
        assert_eq!(matches!(rig.sent(link)[..], [Frame::Hello(_), ..]), !asks);
    }
}

#[test]
fn a8_a_reserve_member_lets_a_voter_check_tokens() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "billing", Right::Write, "/billing");
    world.add_token(permissions, "operator");
    let token = world.tokens.remove(&(CLIENTS + world.clients.len())).expect("just added");
    world.tokens.insert(world.servers.len(), token);
    world.options = |options| options.kind = MemberKind::Reserve;
    let reserve = world.joiner(&[0, 1, 2]);
    world.start(reserve);
    world.run(Duration::from_secs(3));

    world.tokens.insert(CLIENTS + world.clients.len(), AccessToken::new("guessed"));
    let stranger = world.outsider(reserve);
    assert_eq!(world.denial(stranger), Some(Denial::UnknownToken));
    assert_eq!(world.engine(reserve).stats().relays, 0);

    world.add_token(permissions, "billing");
    let client = world.outsider(reserve);
    world.open(client, Long::KIND, "/billing/sum");
    assert_eq!(world.command(client, opening(Long::KIND, "/other")), FORBIDDEN, "rights of the relay");
}

#[test]
fn i5_an_old_client_is_rejected_also_through_a_relay() {
    for feature_level in [OLDEST_LEVEL - 1, OLDEST_LEVEL] {
        let mut rig = SingleServer::member(3);
        rig.meet_second(None);
        let link = rig.introduced(None, None, "far:7");
        rig.hear(link, &Frame::Hello(Hello { feature_level, ..client(None) }));
        let is_rejected =
            matches!(rig.last_frame(link), Frame::Refusal(refusal) if refusal.detail.contains("0.1.6"));
        assert_eq!((is_rejected, rig.is_closed(link)), (feature_level < OLDEST_LEVEL, is_rejected));
    }
}

#[test]
fn i5_an_empty_server_rejects_an_old_relay() {
    let mut rig = SingleServer::empty(3);
    let link = rig.accept();
    rig.hear(link, &Frame::RelayHello(Hello { feature_level: OLDEST_LEVEL - 1, ..peer(2) }));
    assert!(matches!(rig.last_frame(link), Frame::Refusal(refusal) if refusal.detail.contains("0.1.6")));
}
