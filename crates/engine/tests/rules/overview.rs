//! Tests the information that operators get about clients, holders and waiters, including after failures and
//! during upgrades.

use std::time::Duration;

use atomix_coordination::election::op::{Promote, Stand, Watch};
use atomix_coordination::legacy::lock::op::{Acquire, Wait};
use atomix_engine::{Notice, Options};
use atomix_protocol::SessionId;
use atomix_protocol::access::Right;
use atomix_protocol::client::Consistency;
use atomix_protocol::envelope::{Envelope, OpenResource, Sharing};
use atomix_protocol::expulsion::REVOCATIONS;
use atomix_protocol::introduction::Introduction;
use atomix_protocol::overview::{
    Elapsed, ListParticipants, ListSessions, Page, Participant, Position, Role, Selection, SessionSummary,
};
use atomix_resource::permissions::{PATH, Permissions};
use atomix_resource::prelude::{CommandContext, Participants, resource};
use atomix_resource::{Registry, Resource};
use atomix_session::CLIENTS as LEVEL;
use atomix_session::core::Core;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::support::access_rules::{FORBIDDEN, Open, certificate};
use crate::support::world::{CLIENTS, World};

/// An empty map in MessagePack.
const NO_ARGUMENTS: [u8; 1] = [0x80];
const SECOND: Duration = Duration::from_secs(1);

/// A program's own resource, whose list panics after the guests.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Hall(Vec<SessionId>);

#[resource(kind = "test/hall", handle = pub(crate) DistributedHall)]
impl Hall {
    /// Takes a seat.
    #[command(1)]
    fn enter(&mut self, cx: &mut CommandContext<'_>) {
        self.0.push(cx.caller().session);
    }

    #[participants]
    fn guests(&self, list: &mut Participants) {
        for guest in &self.0 {
            list.holder(*guest).detail("seat ".repeat(1_000));
        }
        panic!("a bug in the list");
    }
}

fn registry() -> Registry {
    atomix_coordination::register(Registry::new().with::<Permissions>().with::<Hall>())
}

fn formed(registry: fn() -> Box<dyn atomix_session::StateMachine>, options: fn(&mut Options)) -> World {
    let mut world = World::new(3);
    world.machine = Some(registry);
    world.options = options;
    world.start_all();
    world.until("levels", |world| (0..3).all(|at| world.engine(at).table().levels().of("lock") > 0));
    world
}

fn current(options: fn(&mut Options)) -> World {
    formed(|| registry().into(), options)
}

impl World {
    /// Starts a client with a certificate, a label and a long session timeout.
    fn labelled(&mut self, name: &str, label: &str) -> usize {
        self.certificates.insert(CLIENTS + self.clients.len(), certificate(name));
        let mut options = None;
        let client = self.client_with(|_, given| {
            given.session_timeout = 3_600 * SECOND;
            options = Some(given.clone());
        });
        let mut introduction = Introduction::default();
        introduction.label = label.into();
        // The new core asks for the same link as the one that it replaces.
        let mut core =
            Core::new(options.clone().expect("options"), options.expect("options").attempt, self.now);
        core.drain(self.now);
        self.clients[client].core = core.with_introduction(&introduction);
        self.session(client);
        client
    }

    fn acquire(&mut self, client: usize, path: &str) -> Open {
        let lock = self.open(client, "lock", path);
        self.call(lock, &Acquire { wait: Wait::Forever });
        lock
    }

    /// Returns all participants, and the number of pages.
    fn pages(&mut self, client: usize, selection: &Selection) -> (Vec<Participant>, usize) {
        let mut rows = Vec::new();
        let mut pages = 0;
        let mut next = Some(Position::default());
        while let Some(from) = next {
            let query = ListParticipants::new(selection.clone(), from).encode();
            let answer = self.query(client, query, Consistency::Linearizable).expect("allowed");
            let page = Page::decode(&answer.body).expect("a page");
            rows.extend(page.rows);
            pages += 1;
            next = page.next;
        }
        (rows, pages)
    }

    fn below(&mut self, client: usize, under: &str) -> Vec<Participant> {
        self.pages(client, &Selection::Below(under.into())).0
    }

    fn summaries(&mut self, client: usize) -> Vec<SessionSummary> {
        let mut rows = Vec::new();
        let mut next = Some(SessionId(0));
        while let Some(first) = next {
            let query = ListSessions::new(first, SessionId(u64::MAX)).encode();
            let answer = self.query(client, query, Consistency::Linearizable).expect("allowed");
            let page = Page::decode(&answer.body).expect("a page");
            rows.extend(page.rows);
            next = page.next;
        }
        rows
    }

    fn restart_all(&mut self) {
        (0..3).for_each(|server| self.crash(server));
        self.start_all();
        self.until("a leader", |world| world.leader().is_some());
    }
}

fn label(participant: &Participant) -> Option<&str> {
    Some(&participant.client.reported.as_ref()?.label)
}

/// Returns whole seconds of simulated time.
fn seconds(elapsed: Elapsed) -> Option<u64> {
    (!elapsed.is_lower_bound).then_some(elapsed.time.as_secs())
}

// Rule: S16
#[test]
fn names_and_durations_outlast_the_leader_and_a_restart_from_snapshots() {
    let mut world = current(|options| options.snapshot_log_bytes = 2_048);
    let holder = world.labelled("billing", "hangs");
    world.acquire(holder, "/job");
    world.run(10 * SECOND);
    let waiter = world.labelled("reports", "waits");
    world.acquire(waiter, "/job");
    // Neither client can tell a later leader anything.
    world.cut_off(holder);
    world.cut_off(waiter);
    world.run(5 * SECOND);
    let check = |world: &mut World, held: u64| {
        let operator = world.named("operator");
        let found = world.below(operator, "/");
        let row = |it| (Participant::clone(it).client.name, label(it), it.role, seconds(it.duration));
        let expected = [
            (Some("billing".into()), Some("hangs"), Role::Holder, Some(held)),
            (Some("reports".into()), Some("waits"), Role::Waiter, Some(held - 10)),
        ];
        assert_eq!(Vec::from_iter(found.iter().map(row)), expected);
        assert_eq!(seconds(world.summaries(operator)[0].age), Some(held));
        operator
    };
    check(&mut world, 15);
    let leader = world.leader().expect("a leader");
    world.crash(leader);
    world.until("another leader", |world| world.leader().is_some());
    world.start(leader);
    let operator = check(&mut world, 15);

    let (described, _) = world.engine((leader + 1) % 3).table().applied();
    for _ in 0..60 {
        world.open(operator, "lock", "/other");
    }
    world.until("snapshots", |world| (0..3).all(|server| world.status(server).snapshot_index > described));
    world.restart_all();
    check(&mut world, 15);

    // An idle cluster has no entries from which the time could continue, but for those of the leader.
    world.run(125 * SECOND);
    world.restart_all();
    let operator = world.named("operator");
    assert!(seconds(world.below(operator, "/job")[0].duration) >= Some(135));
}

// Rule: S16
#[test]
fn nothing_is_logged_or_kept_before_all_members_know_it() {
    let mut world = formed(|| registry().as_of(LEVEL, 0).into(), |_| ());
    let holder = world.labelled("billing", "early");
    world.acquire(holder, "/job");
    let old = world.client(None);
    world.acquire(old, "/job");
    world.machine = Some(|| registry().into());
    for server in 0..3 {
        let found = world.below(holder, "/job");
        assert_eq!((label(&found[0]), found[0].duration), (Some("early"), Elapsed::default()));
        for engine in (0..3).map(|at| world.engine(at)) {
            let mut snapshot = Vec::new();
            engine.table().snapshot(engine.machine()).write_to(&mut snapshot).expect("in memory");
            assert!(!snapshot.windows(7).any(|name| name == b"clients"), "before server {server}");
        }
        assert!(world.servers[server].disk.entries.iter().all(|entry| !entry.payload.ends_with(b"early\0")));
        world.crash(server);
        world.start(server);
        world.run(2 * SECOND);
    }
    // The clients are described now, without a new session.
    world.run(2 * SECOND);
    let session = world.session(holder);
    for table in (0..3).map(|at| world.engine(at).table()) {
        assert_eq!(table.digest(), world.engine(0).table().digest());
        assert!(!table.lacks_description(session));
    }
    let found = world.below(holder, "/job");
    assert!(found[0].duration.is_lower_bound && found[0].duration.time >= 2 * SECOND, "{found:?}");
    assert_eq!((label(&found[0]), label(&found[1])), (Some("early"), None));
}

#[test]
fn rights_decide_which_sessions_and_resources_a_client_sees() {
    let mut world = current(|_| ());
    let operator = world.labelled("operator", "");
    let permissions = world.open(operator, Permissions::KIND, PATH);
    world.permit(permissions, "operator", Right::Manage, "/");
    world.permit(permissions, "billing", Right::Own, "/billing");
    world.permit(permissions, "anonymous", Right::Read, "/billing");
    world.acquire(operator, "/secret");
    world.acquire(operator, "/billing/job");
    let billing = world.labelled("billing", "");
    let clients = [operator, billing, world.labelled("billing", ""), world.client(None), world.client(None)];
    let sessions = clients.map(|client| world.session(client));
    for (client, visible) in
        [(operator, &sessions[..]), (billing, &sessions[1..3]), (clients[3], &sessions[3..4])]
    {
        assert_eq!(Vec::from_iter(world.summaries(client).iter().map(|it| it.client.session)), visible);
    }
    let of_operator = Selection::Session(sessions[0]);
    assert_eq!(
        (world.pages(operator, &of_operator).0.len(), world.pages(billing, &of_operator).0.len()),
        (2, 0)
    );
    assert_eq!(world.below(billing, "/billing")[0].client.name.as_deref(), Some("operator"));
    let secret = || "/secret".to_owned();
    let of_secret =
        [Selection::At, Selection::Awaited, Selection::LateWatchers].map(|select| select(secret()));
    for selection in of_secret.into_iter().chain([Selection::Below("/".into())]) {
        let query = ListParticipants::new(selection, Position::default()).encode();
        assert_eq!(world.query(billing, query, Consistency::Linearizable), FORBIDDEN);
    }
    // A position does not lead out of the selected paths.
    let query = ListParticipants::new(
        Selection::Below("/billing".into()),
        Position::new("/c", Default::default(), 0),
    );
    let answer = world.query(billing, query.encode(), Consistency::Linearizable).expect("allowed");
    assert_eq!(Page::<Participant, Position>::decode(&answer.body), Some(Page::default()));
}

#[test]
fn long_lists_come_in_pages_that_fit_and_miss_nothing() {
    let mut world = current(|options| options.reply_bytes = 2_000);
    let clients = Vec::from_iter((0..12).map(|_| world.labelled("worker", &"x".repeat(5_000))));
    let paths = ["/j", "/j/a", "/j/b", "/j/c", "/j/d", "/j/e", "/j/f"];
    let mut expected = Vec::new();
    for (path, count) in paths.into_iter().zip([5, 1, 2, 12, 1, 3, 1]) {
        for client in &clients[..count] {
            world.acquire(*client, path);
            expected.push((path.to_owned(), world.session(*client)));
        }
    }
    world.acquire(clients[1], "/j-other");
    let (found, pages) = world.pages(clients[0], &Selection::Below("/j".into()));
    assert_eq!(Vec::from_iter(found.into_iter().map(|it| (it.path, it.client.session))), expected);
    assert!(pages > 5);
    let own = Selection::Session(expected[0].1);
    assert_eq!(Vec::from_iter(world.pages(clients[1], &own).0.into_iter().map(|it| it.path)), paths);
    assert_eq!(world.summaries(clients[0]).len(), 12);

    let awaited = Selection::Awaited("/j/c".into());
    let counts = [0, 1, 2].map(|place| world.pages(clients[place], &awaited).0.len());
    assert_eq!(counts, [0, 2, 3]);
    assert_eq!(
        world.pages(clients[11], &awaited).0.last().map(|it| it.client.session),
        Some(world.session(clients[11]))
    );
}

#[test]
fn the_rate_of_a_session_includes_its_queries_at_a_follower() {
    let mut world = current(|_| ());
    let follower = (world.leader().expect("a leader") + 1) % 3;
    let clients = [world.client(None), world.client(None), world.client(Some(follower))];
    let sessions = clients.map(|client| world.session(client));
    for _ in 0..100 {
        world.open(clients[1], "lock", "/job");
        for _ in 0..3 {
            world.read(clients[2], Consistency::Sequential);
        }
        world.run(SECOND / 20);
    }
    assert!(world.engine(follower).stats().queries_answered > 250);
    let found = world.summaries(clients[0]);
    let rate =
        |session| found.iter().find(|it| it.client.session == session).expect("open").requests_per_second;
    let [idle, writer, reader] = sessions.map(rate);
    assert!(idle <= 1.0 && (15.0..21.0).contains(&writer) && reader > 2.0 * writer, "{found:?}");
}

#[test]
fn promoted_candidates_keep_their_durations_and_watches_show_in_their_session() {
    let mut world = current(|_| ());
    let clients = ["a", "b", "c"].map(|label| world.labelled("service", label));
    let elections = clients.map(|client| world.open(client, "std/election", "/service"));
    for election in elections {
        world.call(election, &Stand {});
        world.run(2 * SECOND);
    }
    let last = world.session(clients[2]);
    assert!(world.call(elections[0], &Promote { session: last }));
    world.call(elections[2], &Watch {});
    let found = world.below(clients[0], "/service");
    let rows = Vec::from_iter(found.iter().map(|it| (label(it), seconds(it.duration))));
    assert_eq!(rows, [(Some("a"), Some(6)), (Some("c"), Some(2)), (Some("b"), Some(4))]);
    let (found, _) = world.pages(clients[0], &Selection::Session(last));
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.role)), [Role::Waiter, Role::Watcher]);
}

#[test]
fn a_revoked_grant_shows_as_revoked_and_waiters_keep_their_durations() {
    let mut world = current(|_| ());
    let clients = ["holder", "other"].map(|label| world.labelled("service", label));
    for client in [clients[0], clients[0], clients[1]] {
        world.acquire(client, "/job");
        world.run(2 * SECOND);
    }
    let configuration = Bytes::from_static(&[0; 5]);
    let order = OpenResource {
        path: "/job".into(),
        kind: REVOCATIONS.into(),
        configuration,
        sharing: Sharing::Shared,
    };
    world.command(clients[1], Envelope::Open(order).encode()).expect("applied");
    let found = world.below(clients[1], "/job");
    let rows = Vec::from_iter(found.iter().map(|it| (label(it), it.is_revoked, seconds(it.duration))));
    let expected =
        [(Some("holder"), true, Some(6)), (Some("other"), false, Some(2)), (Some("holder"), false, Some(4))];
    assert_eq!(rows, expected);
}

#[test]
fn a_programs_own_resource_takes_part_and_its_panic_does_no_harm() {
    let mut world = current(|_| ());
    let guest = world.labelled("guest", "");
    let instance = world.open(guest, Hall::KIND, "/hall").instance;
    let enter = atomix_protocol::envelope::Operation { instance, number: 1 };
    for seats in 1..=2 {
        let command = Envelope::encode_operation(&enter, &NO_ARGUMENTS).expect("it encodes");
        world.command(guest, command).expect("applied");
        let found = world.below(guest, "/");
        assert_eq!((found.len(), found[0].kind.as_str(), found[0].detail.len()), (seats, "test/hall", 200));
    }
}

#[test]
fn the_notice_of_an_expiry_names_the_client() {
    let mut world = current(|options| options.session_timeouts.1 = SECOND);
    let client = world.labelled("billing", "gone");
    world.cut_off(client);
    world.run(3 * SECOND);
    for server in &world.servers {
        let Some(Notice::Expired(_, client)) = server.notices.last() else { panic!("{:?}", server.notices) };
        let words = client.to_string();
        assert!(words.starts_with("billing") && words.ends_with("(reports label gone)"), "{words}");
    }
}
