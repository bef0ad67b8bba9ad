//! Tests an operator revoking permits and ending sessions: the permission that this needs, how long the next
//! holder waits, and what clients are told (L19).

use std::time::Duration;

use atomix_coordination::semaphore::Semaphore;
use atomix_coordination::semaphore::op::{Acquire, Inspect};
use atomix_engine::{Input, Notice};
use atomix_protocol::access::Right;
use atomix_protocol::client::Consistency;
use atomix_protocol::codec;
use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Sharing};
use atomix_protocol::expulsion::REVOCATIONS;
use atomix_protocol::{EntryNumber, Index, SessionId};
use atomix_resource::Resource;
use atomix_resource::grant::{Verdict, Wait};
use atomix_resource::permissions::PATH;
use atomix_session::SessionEnd;
use atomix_variables::long::Long;
use bytes::Bytes;

use crate::support::access_rules::{FORBIDDEN, Open, opening};
use crate::support::world::{CLIENTS, World};

const PERMIT: &str = "/permit";

fn open_with(kind: &str, path: &str, configuration: Bytes) -> Bytes {
    let (path, kind) = (path.into(), kind.into());
    Envelope::Open(OpenResource { path, kind, configuration, sharing: Sharing::Shared }).encode()
}

/// Returns the order to revoke the only grant at a path, with the default grace period.
fn revocation(path: &str) -> Bytes {
    open_with(REVOCATIONS, path, Bytes::from_static(&[0; 5]))
}

fn ending(path: &str, session: SessionId) -> Bytes {
    open_with(REVOCATIONS, path, codec::tagged(1, &session, &[]))
}

fn set_up() -> (World, Open) {
    let (mut world, permissions) = World::with_rules(1, |options| options.snapshot_log_bytes = 4_096);
    world.until("the level", |world| world.engine(0).table().levels().of(REVOCATIONS) > 0);
    world.permit(permissions, "anonymous", Right::Own, "/");
    (world, permissions)
}

/// Returns whether no server that runs has applied the end of a session.
fn is_open(world: &World, session: SessionId) -> bool {
    let mut tables = world.servers.iter().filter_map(|server| Some(server.engine.as_ref()?.table()));
    tables.all(|table| table.applied_number() < EntryNumber(session.0) || table.session(session).is_some())
}

/// Requests the only permit of a semaphore. The client never gives it back.
fn acquire(world: &mut World, client: usize) -> (Open, Verdict<()>) {
    let opening = open_with(Semaphore::KIND, PERMIT, codec::to_bytes(&Some(1_u32)));
    let reply = world.command(client, opening).expect("allowed");
    let Ok(OpenReply::Opened { instance, .. }) = codec::from_bytes(&reply.body) else { panic!("{reply:?}") };
    let open = Open { client, instance };
    (open, world.call(open, &Acquire { permits: 1, wait: Wait::Forever }))
}

/// How a holder reaches the cluster.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Route {
    Direct,
    /// It has a second link, to a follower.
    ReadsFromFollower,
    Relayed,
    /// It is cut off just before the order.
    Lost,
}

impl Route {
    fn client(self, world: &mut World) -> usize {
        let follower = (world.leader().expect("a leader") + 1) % 3;
        match self {
            Route::Direct | Route::Lost => world.client(None),
            Route::ReadsFromFollower => world.client(Some(follower)),
            Route::Relayed => {
                world.servers[follower].alias = Some("tunnel".into());
                for server in (0..3).filter(|server| *server != follower) {
                    world.cut(server, CLIENTS + world.clients.len());
                }
                world.client_with(|_, options| options.servers = vec!["tunnel".into()])
            }
        }
    }
}

/// What happens to the servers after an order.
#[derive(Clone, Copy, Debug)]
enum Upset {
    Nothing,
    LeaderCrashes,
    /// The leader loses the other servers, and keeps its clients.
    LeaderIsCutOff,
    AllRestart,
    AllRestartFromSnapshots,
}

const UPSETS: [Upset; 5] = [
    Upset::Nothing,
    Upset::LeaderCrashes,
    Upset::LeaderIsCutOff,
    Upset::AllRestart,
    Upset::AllRestartFromSnapshots,
];

impl Upset {
    fn cause(self, world: &mut World, operator: usize, order: Index) {
        let leader = world.leader().expect("a leader");
        match self {
            Upset::Nothing => {}
            Upset::LeaderCrashes => world.crash(leader),
            Upset::LeaderIsCutOff => {
                world.cut(leader, (leader + 1) % 3);
                world.cut(leader, (leader + 2) % 3);
                world.until("another leader", |world| world.leader().is_some_and(|next| next != leader));
            }
            Upset::AllRestart => {
                (0..3).for_each(|server| world.crash(server));
                world.start_all();
            }
            Upset::AllRestartFromSnapshots => {
                let filler = opening(Long::KIND, &format!("/{}", "a".repeat(200)));
                while (0..3).any(|server| world.status(server).snapshot_index < order) {
                    world.command(operator, filler.clone()).expect("allowed");
                }
                Upset::AllRestart.cause(world, operator, order);
            }
        }
        world.until("a leader", |world| world.leader().is_some());
    }
}

#[test]
fn l19_an_order_needs_the_right_to_manage() {
    let (mut world, permissions) = set_up();
    world.permit(permissions, "team", Right::Manage, "/team");
    world.permit(permissions, "team", Right::Own, "/");
    let team = world.named("team");
    world.session(team);
    let target = world.session(permissions.client);
    assert!(world.command(team, revocation("/team/lock")).is_ok());
    assert_eq!(world.command(team, revocation("/other/lock")), FORBIDDEN);
    assert_eq!(world.command(team, ending(PATH, target)), FORBIDDEN);
    // The right at another path does not end a session.
    assert!(world.command(team, ending("/team", target)).is_ok());
    assert_eq!(world.engine(0).table().withheld().count(), 0);
}

#[test]
fn l19_the_next_holder_waits_until_the_last_one_no_longer_counts_on_its_grant() {
    for reason in [SessionEnd::EndedByOperator, SessionEnd::RevocationIgnored] {
        for route in test_sizes::cases([Route::Direct, Route::ReadsFromFollower, Route::Relayed, Route::Lost])
        {
            for upset in UPSETS {
                println!("{reason:?}, {route:?}, {upset:?}");
                hand_over(reason, route, upset);
            }
        }
    }
}

fn hand_over(reason: SessionEnd, route: Route, upset: Upset) {
    let (mut world, Open { client: operator, .. }) = set_up();
    let holder = route.client(&mut world);
    let session = world.session(holder);
    let (permit, verdict) = acquire(&mut world, holder);
    assert_eq!(verdict, Verdict::Granted(()));
    world.query(holder, permit.body(&Inspect {}), Consistency::Sequential).expect("an answer");
    let waiter = world.client(None);
    assert_eq!(acquire(&mut world, waiter).1, Verdict::Waiting);
    world.run(Duration::from_millis(100));
    assert!(world.clients[holder].core.valid_until() > world.now);

    if route == Route::Lost {
        world.cut_off(holder);
    }
    let is_ended = reason == SessionEnd::EndedByOperator;
    let order = if is_ended { ending(PATH, session) } else { revocation(PERMIT) };
    let order = world.command(operator, order).expect("allowed").index;
    let order = world
        .engine(world.leader().expect("a leader"))
        .table()
        .index_of(EntryNumber::from_application(order));
    upset.cause(&mut world, operator, order);

    world.until("the end", |world| !is_open(world, session) || !world.clients[waiter].events.is_empty());
    assert!(world.clients[holder].core.valid_until() <= world.now);
    world.until("the grant", |world| !world.clients[waiter].events.is_empty());
    world.heal();
    world.until("the reason", |world| world.clients[holder].core.end().is_some());
    assert_eq!(world.clients[holder].core.end(), Some(reason));
}

#[test]
fn each_server_reports_operator_and_client_also_with_full_disks() {
    let (mut world, permissions) = set_up();
    world.permit(permissions, "team", Right::Own, "/");
    let holder = world.named("team");
    let session = world.session(holder);
    acquire(&mut world, holder);
    let leader = world.leader().expect("a leader");
    for server in [leader + 1, leader + 2, leader] {
        world.step(server % 3, Input::Room(false));
        world.run(Duration::from_millis(200));
    }
    world.command(permissions.client, revocation(PERMIT)).expect("an order needs no room");
    world.until("the end", |world| !is_open(world, session));
    for server in &world.servers {
        let reports = server.notices.iter().filter_map(|notice| {
            let Notice::Intervention(report) = notice else { return None };
            Some([&report.operator, &report.client].map(|client| client.as_ref()?.name.as_deref()))
        });
        assert_eq!(Vec::from_iter(reports), [[Some("operator"), Some("team")], [None, Some("team")]]);
    }
}

#[test]
fn a_follower_that_catches_up_audits_only_new_acts() {
    let (mut world, permissions) = World::with_rules(1, |_| {});
    let absent = (world.leader().expect("a leader") + 1) % 3;
    world.isolate(absent);
    world.permit(permissions, "early", Right::Own, "/");
    world.run(Duration::from_secs(3));
    world.heal();
    world.run(Duration::from_secs(3));
    // An act that is only slow to commit is still new.
    world.servers.iter_mut().for_each(|server| server.sync = Duration::from_secs(3));
    world.permit(permissions, "late", Right::Own, "/");
    world.run(Duration::from_secs(7));
    for (index, server) in world.servers.iter().enumerate() {
        let has_record = |client: &str| {
            let mut notices = server.notices.iter();
            notices.any(|notice| matches!(notice, Notice::Audit(record) if record.object.starts_with(client)))
        };
        assert_eq!([has_record("early"), has_record("late")], [index != absent, true], "server {index}");
    }
}
