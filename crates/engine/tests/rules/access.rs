//! Tests which requests a server rejects because of ACL rules and access tokens.

use std::time::Duration;

use atomix_engine::Notice;
use atomix_protocol::access::{AccessToken, Denial, Right};
use atomix_protocol::client::{
    Attach, BackupAnswer, BackupRequest, ClientRequest, ClientResponse, Consistency,
};
use atomix_protocol::codec::Frame;
use atomix_protocol::envelope::{DeleteResource, Envelope};
use atomix_protocol::handshake::{Hello, RefusalReason};

use atomix_protocol::question::{Delivered, FindKind, List};
use atomix_protocol::relay::Destination;
use atomix_protocol::{ClientId, DecodeError, EntryNumber, InstanceId};
use atomix_resource::Resource;
use atomix_resource::permissions::op::{Add as AddRules, AddToken, RemoveToken};
use atomix_resource::permissions::{PATH, Permissions};
use atomix_variables::long::Long;
use atomix_variables::long::op::{Add, Get, Watch};
use bytes::Bytes;

use crate::support::access_rules::{FORBIDDEN, Open, certificate, opening, rule};
use crate::support::single_server::{CLUSTER, SingleServer, client};
use crate::support::world::{CLIENTS, World};

fn denied(denial: Denial) -> Frame {
    Frame::Response(ClientResponse::Denied(denial))
}

/// Returns one frame of each kind that the decoder knows. So a new kind is a part of these tests at once.
fn every_kind() -> Vec<Frame> {
    let decode = |kind: u8, length: u8, fill: u8| {
        Frame::decode(&[vec![kind, 0, 0, 0, 0, length, 0, 0, 0], vec![fill; length.into()]].concat().into())
    };
    let known = (0..=u8::MAX).filter(|kind| decode(*kind, 0, 0) != Err(DecodeError::UnknownKind(*kind)));
    let sample = |kind| (0..100).find_map(|length| decode(kind, length, 0).or(decode(kind, length, 1)).ok());
    known.map(|kind| sample(kind).expect("zeros or ones are a header")).collect()
}

// Threat: A client does what it may not.
// Threat: Errors or logs reveal data.
#[test]
fn a1_a_client_without_rights_is_refused_for_every_kind_of_request() {
    let (mut world, _) = World::with_rules(1, |_| ());
    let leader = world.leader().expect("a leader");
    let hello = Frame::Hello(client(None));
    let before = world.status(leader).last_index;
    let kinds = every_kind();
    assert!(kinds.contains(&Frame::Request(ClientRequest::Status)), "{kinds:?}");
    for frame in &kinds {
        for (peer, token, denial) in [
            (Some("atomix://test/client/stranger"), None, Denial::Forbidden),
            (Some("atomix://test/anonymous"), None, Denial::Anonymous),
            (None, None, Denial::Anonymous),
            (None, Some(Frame::Token(AccessToken::new("guessed"))), Denial::UnknownToken),
        ] {
            let frames: Vec<Frame> = token.into_iter().chain([hello.clone(), frame.clone()]).collect();
            assert_eq!(world.exchange(peer, &frames).1, [denied(denial)], "a stranger was served: {frame:?}");
        }
    }
    assert_eq!(world.status(leader).last_index, before);
    assert_eq!(world.counter("requests_denied_total"), 4 * kinds.len() as u64);
}

// Threat: A client does what it may not.
#[test]
fn a1_only_a_manager_of_all_paths_manages_the_cluster() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "team", Right::Write, "/");
    world.permit(permissions, "team", Right::Manage, "/.atomix");
    for frame in every_kind() {
        use ClientRequest as Asked;
        let Frame::Request(request) = &frame else { continue };
        let manages = match request {
            Asked::Manage(_) | Asked::Backup(_) | Asked::BackupReport => true,
            Asked::Setup | Asked::Upgrade(_) | Asked::Skip(_) => true,
            Asked::Relay(to) => matches!(to, Destination::Newcomer(_)),
            Asked::Seen(_) | Asked::Open(_) | Asked::Attach(_) | Asked::Status | Asked::Counters => false,
            Asked::Introduction(_) | Asked::Spare => false,
            Asked::Command(_)
            | Asked::Query(..)
            | Asked::KeepAlive(_)
            | Asked::Acknowledge { .. }
            | Asked::Close => false,
        };
        for (name, is_denied) in [("team", manages), ("operator", false)] {
            let (_, heard) =
                world.exchange(Some(&certificate(name)), &[Frame::Hello(client(None)), frame.clone()]);
            assert_eq!(heard.contains(&denied(Denial::Forbidden)), is_denied, "{name}: {request:?}");
        }
    }
    let team = world.named("team");
    for (kind, path) in [(Permissions::KIND, PATH), (Permissions::KIND, "/own"), (Long::KIND, PATH)] {
        assert_eq!(world.command(team, opening(kind, path)), FORBIDDEN, "{kind} at {path}");
    }
}

// Threat: A client does what it may not.
#[test]
fn a1_every_kind_of_command_and_query_needs_a_right_at_its_path() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    let secret = world.open(permissions.client, Long::KIND, "/ab");
    world.permit(permissions, "team", Right::Manage, "/a");
    let team = world.named("team");
    // A body is a tag, as a rule a path, and more fields. All tags are tried, also those that have no meaning
    // yet.
    let bodies = (0..=u8::MAX)
        .flat_map(|tag| (0..4).map(move |zeros| [&[tag, 3][..], b"/ab", &vec![0; zeros]].concat()));
    for body in bodies.map(Bytes::from).chain([secret.body(&Get {}), secret.body(&Watch {})]) {
        assert_eq!(world.command(team, body.clone()), FORBIDDEN, "{body:?}");
        // That query names a kind, and no path.
        if FindKind::decode(&body).is_none() {
            assert_eq!(world.query(team, body.clone(), Consistency::Causal), FORBIDDEN, "{body:?}");
        }
    }
    let list = |under: &str| List { under: under.into(), after: String::new() }.encode();
    assert_eq!(world.query(team, list("/"), Consistency::Linearizable), FORBIDDEN);
    for body in
        [list("/a"), Envelope::Exists("/a/b".into()).encode(), Delivered { index: EntryNumber(1) }.encode()]
    {
        world.query(team, body, Consistency::Linearizable).expect("allowed");
    }
}

#[test]
fn a1_each_right_allows_only_its_own_operations() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.open(permissions.client, Long::KIND, "/a/number");
    for right in Right::ALL {
        world.permit(permissions, right.name(), right, "/a");
        let client = world.named(right.name());
        let number = world.open(client, Long::KIND, "/a/number");
        world.call(number, &Watch {});
        world.query(client, number.body(&Get {}), Consistency::Linearizable).expect("every right reads");
        let delete = Envelope::Delete(DeleteResource { path: "/a/number".into(), force: false });
        let bodies =
            [number.body(&Add { delta: 1 }), opening(Long::KIND, &format!("/a/{right}")), delete.encode()];
        let writes = matches!(right, Right::Write | Right::Manage);
        assert_eq!(
            bodies.map(|body| world.command(client, body) != FORBIDDEN),
            [writes, writes, right == Right::Manage],
            "{right}"
        );
    }
}

#[test]
fn a1_a_guessed_instance_does_not_let_a_reader_write() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.open(permissions.client, Long::KIND, "/number");
    world.permit(permissions, "reader", Right::Read, "/");
    let client = world.named("reader");
    // The description of the client comes before the opening.
    let instance = InstanceId(world.session(client).0 + 2);
    world.begin(client, opening(Long::KIND, "/number"));
    assert_eq!(
        world.command(client, Open { client, instance }.body(&Add { delta: 1 })),
        FORBIDDEN,
        "a reader wrote"
    );
    assert_eq!(world.open(client, Long::KIND, "/number").instance, instance, "the guess was right");
}

#[test]
fn a1_a_follower_applies_the_rules_to_reads() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "team", Right::Read, "/a");
    world.add_token(permissions, "team");
    let follower = (world.leader().expect("a leader") + 1) % 3;
    let team = world.client(Some(follower));
    world.run(Duration::from_millis(500));
    let before = world.engine(follower).stats().denied;
    assert_eq!(world.query(team, Envelope::Exists("/b".into()).encode(), Consistency::Causal), FORBIDDEN);
    assert_eq!(world.engine(follower).stats().denied, before + 1);
}

#[test]
fn a1_a_client_does_not_take_over_the_session_of_another_name() {
    // Without a pause, both openings are in flight together.
    for (owner, pause) in [("owner", 1), ("anonymous", 1), ("owner", 0)] {
        let (mut world, permissions) = World::with_rules(1, |_| ());
        world.permit(permissions, owner, Right::Own, "/");
        world.permit(permissions, "other", Right::Own, "/");
        let leader = world.servers[world.leader().expect("a leader")].address.clone();
        let [owner, other] = [owner, "other"].map(|name| {
            world
                .certificates
                .extend((name != "anonymous").then(|| (CLIENTS + world.clients.len(), certificate(name))));
            let client = world.client_with(|_, options| {
                (options.client, options.servers) = (ClientId(7), vec![leader.clone()])
            });
            world.run(Duration::from_secs(pause));
            client
        });
        assert_eq!(world.denial(other), Some(Denial::Forbidden));
        assert_eq!(world.clients[owner].core.end(), None);
    }
}

#[test]
fn a1_the_key_of_a_named_session_serves_only_its_owner_and_managers() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    for name in ["owner", "other", "anonymous"] {
        world.permit(permissions, name, Right::Own, "/");
    }
    let leader = world.leader().expect("a leader");
    for (owner, name, attaches) in [
        (Some("owner"), Some("owner"), true),
        (Some("owner"), Some("operator"), true),
        (Some("owner"), Some("other"), false),
        (Some("owner"), None, false),
        // The client may have got its name after it opened the session.
        (None, Some("other"), true),
    ] {
        let opener = match owner {
            Some(owner) => world.named(owner),
            None => world.client(None),
        };
        let session = world.session(opener);
        let key = world.engine(leader).table().session(session).expect("open").key;
        let attach =
            ClientRequest::Attach(Attach { session, key, last_event: EntryNumber::ZERO, read_only: false });
        let frames = [Frame::Hello(client(None)), Frame::Request(attach)];
        world.servers[leader].notices.clear();
        let (_, heard) = world.exchange(name.map(certificate).as_deref(), &frames);
        let is_attached =
            heard.iter().any(|frame| matches!(frame, Frame::Response(ClientResponse::Attached(_))));
        assert_eq!(is_attached, attaches, "{name:?} at the session of {owner:?}: {heard:?}");
        let is_logged =
            world.servers[leader].notices.iter().any(|notice| matches!(notice, Notice::Denied { .. }));
        assert_eq!(is_logged, !attaches);
        let is_takeover =
            |notice: &Notice| matches!(notice, Notice::Audit(record) if record.act == "session-take");
        assert_eq!(world.servers[leader].notices.iter().any(is_takeover), name == Some("operator"));
    }
}

#[test]
fn a1_without_rules_tls_still_needs_a_certificate_or_a_token() {
    let (mut world, permissions) = World::without_rules(1, |_| ());
    world.certificates.extend([1, 2].map(|client| (CLIENTS + client, "atomix://test/anonymous".into())));
    let stranger = world.client(None);
    assert_eq!(world.denial(stranger), Some(Denial::Anonymous));
    world.add_token(permissions, "team");
    let team = world.client(None);
    world.open(team, Long::KIND, "/number");
}

#[test]
fn a1_changes_to_the_acl_share_a_snapshot_but_the_first_rule_does_not_wait() {
    let (mut world, permissions) = World::without_rules(1, |_| ());
    // The state grows to more than 200 KB, so the pause after a snapshot is more than 200 ms.
    for number in 0..1000 {
        world.open(permissions.client, Long::KIND, &format!("/{number:0200}"));
    }
    let snapshots_after = |world: &mut World, milliseconds| {
        world.run(Duration::from_millis(milliseconds));
        world.status(world.leader().expect("a leader")).counters.snapshots_taken
    };
    world.add_token(permissions, "team");
    assert_eq!(snapshots_after(&mut world, 30), 1);
    world.permit(permissions, "operator", Right::Manage, "/");
    assert_eq!(snapshots_after(&mut world, 30), 2);
    for _ in 0..5 {
        world.add_token(permissions, "team");
    }
    assert_eq!(snapshots_after(&mut world, 30), 2);
    assert_eq!(snapshots_after(&mut world, 10_000), 3);
}

#[test]
fn a1_a_superuser_needs_no_rule() {
    let (mut world, _) = World::with_rules(1, |options| options.superusers = vec!["anonymous".into()]);
    let client = world.client(None);
    world.open(client, Permissions::KIND, PATH);
    world.open(client, Long::KIND, "/new");
}

#[test]
fn a2_the_session_of_a_removed_token_gets_no_events_and_lasts_for_its_timeout() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    let number = world.open(permissions.client, Long::KIND, "/number");
    world.permit(permissions, "team", Right::Read, "/");
    let id = world.add_token(permissions, "team");
    let team = world.client(None);
    let watched = world.open(team, Long::KIND, "/number");
    let session = world.session(team);
    world.call(watched, &Watch {});
    world.call(number, &Add { delta: 1 }).expect("it fits");
    let valid_until = world.clients[team].core.valid_until();
    assert!(world.call(permissions, &RemoveToken { id }));
    world.call(number, &Add { delta: 1 }).expect("it fits");
    assert_eq!((world.denial(team), world.clients[team].events.len()), (Some(Denial::UnknownToken), 1));
    assert_eq!(world.clients[team].core.missing_right(), None, "no rule would help");
    world.until("an expiry", |world| world.engine(0).table().session(session).is_none());
    assert!(world.now >= valid_until);
}

#[test]
fn a2_a_watch_that_was_logged_behind_the_first_rule_ends() {
    let (mut world, permissions) = World::without_rules(1, |_| ());
    let client = world.named("team");
    // The description of the client and the rules come before the opening.
    let instance = InstanceId(world.session(client).0 + 3);
    let rules = [rule("operator", Right::Manage, "/"), rule("team", Right::Read, "/team")].concat();
    world.begin(permissions.client, permissions.body(&AddRules { rules }));
    world.run(Duration::from_micros(900));
    let opened = world.begin(client, opening(Long::KIND, "/secret"));
    world.begin(client, Open { client, instance }.body(&Watch {}));
    assert_eq!(world.ending(client, opened).map(|outcome| outcome.index.0), Ok(instance.0));
    assert_eq!(world.denial(client), Some(Denial::Forbidden));
}

#[test]
fn a2_a_client_with_a_token_outlasts_servers_that_have_not_applied_their_logs() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.permit(permissions, "team", Right::Write, "/");
    world.add_token(permissions, "team");
    let team = world.client(None);
    let number = world.open(team, Long::KIND, "/number");
    (0..3).for_each(|server| world.crash(server));
    world.start(0);
    world.run(Duration::from_secs(10));
    world.start(1);
    assert_eq!(world.call(number, &Add { delta: 1 }), Ok(1));
}

#[test]
fn a_server_that_others_reach_without_tls_warns_in_its_status() {
    let (mut world, permissions) = World::without_rules(1, |options| options.exposed = true);
    let leader = world.leader().expect("a leader");
    assert!(world.status(leader).notice.starts_with("warning: neither TLS nor access rules"));
    world.permit(permissions, "operator", Right::Manage, "/");
    assert!(world.status(leader).notice.contains("tokens are sent unencrypted"));
}

#[test]
fn a1_a_server_that_may_have_old_rules_sends_no_backup() {
    let mut rig = SingleServer::member(3);
    let link = rig.greeted_by(client(None));
    rig.ask(link, ClientRequest::Backup(BackupRequest::Read(Default::default(), 0)));
    assert_eq!(rig.told(link), [ClientResponse::Backup(BackupAnswer::NotYet, Bytes::new())]);
}

#[test]
fn a2_the_client_of_another_cluster_is_not_told_to_give_up() {
    let (mut world, _) = World::with_rules(1, |_| ());
    let (_, heard) = world.exchange(None, &[Frame::Hello(client(Some(CLUSTER)))]);
    assert!(
        matches!(&heard[..], [Frame::Refusal(refusal)] if refusal.reason == RefusalReason::ForeignCluster)
    );
}

#[test]
fn a7_a_probe_is_answered_and_leaves_room_for_the_token() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    world.add_token(permissions, "operator");
    let token = Frame::Token(world.tokens[&(CLIENTS + 1)].clone());
    let (link, heard) = world.exchange(None, &[Frame::Hello(Hello::plain_probe())]);
    assert_eq!(heard, [Frame::Pong(0)]);
    let heard = world.go_on(link, &[token, Frame::Hello(client(None))]);
    assert!(matches!(heard[..], [Frame::Hello(_), ..]), "{heard:?}");
    assert_eq!(world.counter("requests_denied_total"), 0);
}

#[test]
fn a_link_takes_one_token_of_limited_length() {
    for (lengths, is_refused) in
        [(&[AccessToken::LONGEST][..], false), (&[AccessToken::LONGEST + 1], true), (&[16, 16], true)]
    {
        let mut rig = SingleServer::member(3);
        let link = rig.accept();
        for length in lengths {
            rig.hear(link, &Frame::Token(AccessToken::new(&"t".repeat(*length))));
        }
        assert_eq!(rig.is_closed(link), is_refused, "{lengths:?}");
    }
}

#[test]
fn the_audit_log_tells_a_new_token_from_a_known_one() {
    let (mut world, permissions) = World::with_rules(1, |_| ());
    let add = AddToken { client: "team".into(), hash: [1; 32] };
    let id = world.call(permissions, &add).expect("a token");
    assert_eq!(world.call(permissions, &add), Ok(id));
    let leader = world.leader().expect("a leader");
    let records = world.servers[leader].notices.iter().filter_map(|notice| match notice {
        Notice::Audit(record) => Some([&*record.object, &*record.result]),
        _ => None,
    });
    let token = &*format!("token {id} of team");
    assert_eq!(
        Vec::from_iter(records),
        [["operator manage /", "done"], [token, "done"], [token, "unchanged"]]
    );
}
