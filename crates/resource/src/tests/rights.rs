//! Tests which permissions each request needs, using every combination of a client's permissions at two
//! paths.

use atomix_protocol::overview::{ListParticipants, Position, Selection};
use atomix_protocol::trouble::FindTroubles;
use atomix_session::table::{Limits, Table};
use atomix_session::{Access, Action, Scope, Usage};

use super::*;
use crate::Right::{Manage, Own, Read, Write};
use crate::permissions::{PATH, Permissions, Rule};
use crate::wire::delegation::{self, Ask, Command, Key, Name, Origin, Poll, Terms};
use crate::wire::idempotency::Keyed;
use crate::wire::permissions::Add;
use crate::wire::transaction::support::SupportQuery;
use crate::wire::transaction::{Commit, Condition, Effect, EncodedOperation, Expectation, Reading};

/// A kind that needs the right `own`. As in a task queue, a reader may complete what it has taken.
#[derive(Clone, Serialize, Deserialize)]
struct Jobs;

const TAKE: u16 = 1;
const COMPLETE: u16 = 2;
const SECRET: [u8; 16] = [1; 16];

impl Resource for Jobs {
    const KIND: &'static str = "jobs";
    const RIGHT: Right = Own;
    const IS_REMOVED_UNUSED: bool = true;
    const CONFIRMS_DELIVERY: bool = false;
    const COMMANDS_OF_READERS: &'static [u16] = &[COMPLETE];
    type Operations = NoOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Jobs)
    }
}

/// A registry in which a session has jobs at `/a` and a desk at `/b` open.
struct Scene {
    registry: Registry,
    session: SessionId,
    jobs: InstanceId,
    desk: InstanceId,
    /// A session that is not delegated.
    later: SessionId,
    /// Its instance of a deleted resource.
    deleted: InstanceId,
    /// The rules of each client.
    clients: Vec<Vec<Rule>>,
}

impl Scene {
    fn new() -> Self {
        let mut clients = vec![vec![Rule::new("operator", Manage, "/")], vec![Rule::new("all", Read, "/")]];
        for [a, b] in (0..25).map(|number| [number / 5, number % 5]) {
            let rights = [(Right::ALL.get(a), "/a"), (Right::ALL.get(b), "/b"), (Some(&Manage), "/other")];
            let rules = rights.map(|(right, path)| Some(Rule::new(&format!("{a}-{b}"), *right?, path)));
            clients.push(rules.into_iter().flatten().collect());
        }
        let mut registry = registry().with::<Jobs>().with::<Permissions>();
        let loopback = Loopback::new(registry.clone());
        let operator = loopback.session();
        let rules = ready(Handle::<Permissions>::open(&operator, PATH, &(), Sharing::Shared)).unwrap();
        assert_eq!(ready(rules.command(&Add { rules: clients.concat() })).unwrap().1, Ok(true));
        let session = loopback.session();
        let jobs = ready(Handle::<Jobs>::open(&session, "/a", &(), Sharing::Shared)).unwrap();
        let desk = open_desk(&session, "/b");
        // What a later session has open does not count.
        let later = loopback.session();
        let _desk = open_desk(&later, "/later");
        let deleted = open_desk(&later, "/deleted");
        assert_eq!(ready(management::delete(&operator, "/deleted", true)), Ok(management::Deleted::Gone));
        let terms = Terms {
            secret: SECRET,
            caller: SECRET,
            ttl_ms: 1_000,
            origin: Origin { gateway: 1, caller: 1 },
            gateway_sessions: 1,
            caller_sessions: 1,
        };
        ready(crate::delegation::send(&*session, &Command::Delegate(terms))).unwrap();
        Table::new(Limits { sessions: 3, window: 8 }).restore(&loopback.snapshot(), &mut registry).unwrap();
        Scene {
            registry,
            session: session.id(),
            jobs: jobs.instance(),
            desk: desk.instance(),
            later: later.id(),
            deleted: deleted.instance(),
            clients,
        }
    }

    /// Checks that exactly the clients with all the `needed` rights may act.
    #[track_caller]
    fn check(&self, action: Action<'_>, needed: &[(Right, &str)]) {
        for rules in &self.clients {
            let has = |&(right, path): &(Right, &str)| {
                let mut covering = rules.iter().filter(|rule| rule.prefix == "/" || rule.prefix == path);
                covering.any(|rule| right == Read || [right, Manage].contains(&rule.right))
            };
            let is_allowed = self.registry.allows(&rules[0].client, action);
            assert_eq!(is_allowed, needed.iter().all(has), "the request needs {needed:?}: {rules:?}");
        }
    }

    #[track_caller]
    fn command(&self, body: &Bytes, needed: &[(Right, &str)]) {
        self.check(Action::Command(self.session, body), needed);
    }

    #[track_caller]
    fn query(&self, body: &Bytes, needed: &[(Right, &str)]) {
        self.check(Action::Query(self.session, body), needed);
    }
}

fn call(instance: InstanceId, number: u16) -> EncodedOperation {
    EncodedOperation { operation: envelope::Operation { instance, number }, body: Bytes::new() }
}

fn opening(kind: &str, path: &str) -> Bytes {
    let open = OpenResource {
        path: path.into(),
        kind: kind.into(),
        configuration: Bytes::new(),
        sharing: Sharing::Shared,
    };
    Envelope::Open(open).encode()
}

fn condition(call: &EncodedOperation) -> Condition {
    Condition::Query(call.clone(), Expectation::done(&[]))
}

// Threat: A client does what it may not.
#[test]
fn a1_a_transaction_needs_the_rights_of_all_its_parts() {
    let scene = Scene::new();
    let take = &call(scene.jobs, TAKE);
    let complete = &call(scene.jobs, COMPLETE);
    let sit = &call(scene.desk, Sit::NUMBER);
    let for_another = || vec![Condition::Delegated(Index(1))];
    let keyed =
        |command| Keyed { key: SECRET, fingerprint: SECRET, note: Bytes::new(), command, number: None };
    for (conditions, commands, needed) in [
        (vec![condition(take), condition(sit)], vec![], [(Read, "/a"), (Read, "/b")]),
        (vec![condition(sit)], vec![take], [(Own, "/a"), (Read, "/b")]),
        (vec![], vec![take, sit], [(Own, "/a"), (Write, "/b")]),
        (vec![], vec![complete, sit], [(Read, "/a"), (Write, "/b")]),
        // The right to change one resource must not complete another session's task in a second one.
        (for_another(), vec![complete, sit], [(Own, "/a"), (Write, "/b")]),
        (for_another(), vec![sit, complete], [(Own, "/a"), (Write, "/b")]),
    ] {
        let effect = |call| Effect { call, expectation: Expectation::done(&[]), wants_reply: false };
        let effects = commands.into_iter().cloned().map(effect).collect();
        let commit = Commit { conditions, effects }.encode("/other");
        scene.command(&commit, &needed);
        scene.command(&keyed(Some(commit)).encode("/other"), &needed);
    }
    scene.command(&keyed(None).encode("/b"), &[(Write, "/b")]);
    // The reply only reports the deletion.
    let call = call(scene.deleted, Sit::NUMBER);
    let effects = vec![Effect { call, expectation: Expectation::done(&[]), wants_reply: false }];
    let commit = Commit { conditions: for_another(), effects }.encode("/other");
    scene.check(Action::Command(scene.later, &commit), &[]);
    let unreadable = opening(atomix_session::TRANSACTIONS, "/other");
    for body in [unreadable, keyed(Some(Bytes::new())).encode("/other")] {
        assert!(!scene.registry.allows("operator", Action::Command(scene.session, &body)));
    }
}

#[test]
fn a1_a_query_needs_a_right_at_each_path_that_it_reveals() {
    let scene = Scene::new();
    let calls = vec![call(scene.jobs, TAKE), call(scene.desk, Look::NUMBER)];
    let reading = Reading { conditions: vec![condition(&calls[0])], reads: vec![(calls[1].clone(), None)] };
    let reads = [(Read, "/a"), (Read, "/b")];
    let changes = [(Own, "/a"), (Write, "/b")];
    scene.check(Action::Events(scene.session), &reads);
    scene.query(&reading.encode(), &reads);
    let participants = |selection| ListParticipants::new(selection, Position::default()).encode();
    for (body, needed) in [
        (SupportQuery::TakeSnapshot(reading).encode(), &reads[..]),
        (SupportQuery::Reserve { renews: None, reads: calls.clone(), hold_ms: 1 }.encode(), &changes),
        (SupportQuery::MayWrite(calls).encode(), &changes),
        (FindTroubles::default().encode(), &[(Read, "/")]),
        (participants(Selection::At("/a".into())), &[(Read, "/a")]),
        (participants(Selection::Session(scene.session)), &[]),
    ] {
        scene.query(&body, needed);
        assert!(!scene.registry.allows("operator", Action::Command(scene.session, &body)));
    }
}

#[test]
fn a1_a_delegated_session_needs_rights_to_go_on_but_none_to_give_back() {
    use delegation::Action::{Close, End, Extend, Renew, Resume, Withdraw};

    let scene = Scene::new();
    let name = || Name { kind: 0, path: "/a".into(), key: None };
    let call = |number| delegation::Call { number, body: Bytes::new() };
    let end = |call| End { name: name(), number: 1, how: 0, call };
    let act = |secret, action| Command::Act(Key { session: scene.session, secret, caller: SECRET }, action);
    let poll = Poll { number: 1, wait_ms: 0 };
    let ask = Ask {
        name: name(),
        terms: SECRET,
        resource_kind: Jobs::KIND.into(),
        request: call(TAKE),
        repeat: None,
        cancel: call(COMPLETE),
        release: call(COMPLETE),
        is_released_at_close: false,
        max_holdings: 1,
    };
    let reads = [(Read, "/a"), (Read, "/b")];
    let takes = [(Own, "/a"), (Read, "/b")];
    for (action, needed) in [
        (Renew, &reads[..]),
        (delegation::Action::Ask(ask.clone().into(), poll), &takes),
        (Resume(name(), SECRET, poll), &takes),
        (Extend(name(), 1, call(TAKE)), &takes),
        (Extend(name(), 1, call(COMPLETE)), &reads),
        (end(Some(call(TAKE))), &[(Own, "/a")]),
        (end(Some(call(COMPLETE))), &[(Read, "/a")]),
        (end(None), &[]),
        (Withdraw(name()), &[]),
        (Close, &[]),
    ] {
        let opens = matches!(action, delegation::Action::Ask(..));
        let body = act(SECRET, action).encode();
        scene.command(&body, needed);
        assert!(!scene.registry.allows("operator", Action::Query(scene.session, &body)));
        assert_eq!(scene.registry.is_for_readers(scene.session, &body), !opens);
        assert_eq!(scene.registry.usage("operator", scene.session, &body).is_some(), opens);
    }
    // A refusal would name a path of the session to a sender without its secret.
    for secret in [[0; 16], [2; 16]] {
        scene.command(&act(secret, Renew).encode(), &[]);
    }
    // A session that is not delegated has no secret, and no request to repeat.
    let act =
        |action| Command::Act(Key { session: scene.later, secret: SECRET, caller: SECRET }, action).encode();
    scene.command(&act(Renew), &[]);
    let body = act(delegation::Action::Ask(ask.into(), poll));
    assert!(scene.registry.usage("operator", scene.session, &body).is_some());
}

#[test]
fn a1_a_reader_opens_only_what_exists_or_goes_with_it() {
    let scene = Scene::new();
    for (kind, path, right) in [
        (Jobs::KIND, "/a", Read),
        (Jobs::KIND, "/new", Read),
        (Desk::KIND, "/b", Read),
        (Desk::KIND, "/new", Write),
        // The jobs can go before the opening is applied, whereas the desk stays.
        (Desk::KIND, "/a", Write),
        ("unknown", "/b", Read),
    ] {
        scene.command(&opening(kind, path), &[(right, path)]);
    }
}

#[test]
fn a5_a_client_counts_as_a_reader_only_where_writers_wait_for_it() {
    let scene = Scene::new();
    for (scope, is_awaited) in [
        (Scope::Session(scene.session), true),
        (Scope::Opening(&opening(Jobs::KIND, "/a")), false),
        (Scope::Opening(&opening(Desk::KIND, "/b")), true),
        (Scope::Opening(&opening("unknown", "/b")), false),
    ] {
        assert_eq!(scene.registry.only_reads("all", scope), is_awaited, "{scope:?}");
        // This client may read the jobs, and write the desk.
        assert!(!scene.registry.only_reads("0-1", scope), "{scope:?}");
    }
}

#[test]
fn a_command_is_for_readers_only_if_its_open_resource_says_so() {
    let scene = Scene::new();
    for (session, number, expected) in
        [(scene.session, COMPLETE, true), (scene.session, TAKE, false), (scene.later, COMPLETE, false)]
    {
        let body = Envelope::encode_operation(&call(scene.jobs, number).operation, &()).unwrap();
        assert_eq!(scene.registry.is_for_readers(session, &body), expected, "{session:?}, {number}");
    }
}

#[test]
fn a4_only_new_handles_and_resources_count_against_the_limits() {
    let scene = Scene::new();
    for (path, sharing, handles, resources) in [
        ("/b", Sharing::Shared, None, None),
        ("/b", Sharing::Own, Some(2), None),
        ("/later", Sharing::Shared, Some(2), None),
        ("/new", Sharing::Shared, Some(2), Some(4)),
    ] {
        let open =
            OpenResource { path: path.into(), kind: Desk::KIND.into(), configuration: Bytes::new(), sharing };
        let usage = scene.registry.usage("operator", scene.session, &Envelope::Open(open).encode());
        assert_eq!(usage, Some(Usage { handles, resources }), "{path}, {sharing:?}");
    }
}

#[test]
fn a_path_has_a_reader_if_one_of_its_clients_may_not_write() {
    let scene = Scene::new();
    let permissions = scene.registry.permissions().unwrap();
    assert!(permissions.has_reader_of("/a"));
    assert!(!Permissions::default().has_reader_of("/a"));
}
