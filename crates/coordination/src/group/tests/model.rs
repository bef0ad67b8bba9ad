//! Checks a group's operations against a reference model of its members and their tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_resource::delegation::{Held, Standing};
use atomix_resource::grant::{GrantEvent, Verdict};
use atomix_resource::{Bytes, Index, Registry, Resource, Sequence, SessionId};
use atomix_testkit::loopback::Loopback;
use test_histories::{Client, State, Step};

use crate::group::Group;
use crate::group::op::*;
use crate::register::loopback;

/// The only name of a task.
const TASK: &str = "t";
/// Data that fills a page. A group has room for one such member.
const LARGE: usize = 520 << 10;
const NOT_BEGUN: TaskEnd = TaskEnd::Lost { may_have_run: false };

#[derive(Clone)]
struct Member {
    data: Bytes,
    /// `None` while the member is dead.
    client: Option<SessionId>,
    persistence: Option<Option<u64>>,
    forgotten_at: Option<u64>,
}

impl Member {
    fn listed(&self) -> Listed {
        Listed { data: self.data.clone(), status: self.client.map_or(Status::Dead, |_| Status::Alive) }
    }
}

struct Task {
    index: Index,
    to: String,
    call: (SessionId, Sequence),
    /// `None` unless the task is scheduled.
    due: Option<u64>,
    is_in_hand: bool,
}

#[derive(Default)]
struct Model {
    now: u64,
    longest_data: usize,
    /// Size of the empty group.
    first_bytes: u64,
    members: BTreeMap<String, Member>,
    /// The `Serve` of each client, and whether its handler is stuck.
    serving: BTreeMap<SessionId, (Sequence, bool)>,
    tasks: Vec<Task>,
    /// The events of the present step, each for one client or for all watchers.
    events: Vec<(Option<SessionId>, GroupEvent)>,
}

impl Model {
    fn id_of(&self, session: SessionId) -> Option<String> {
        self.members.iter().find(|(_, member)| member.client == Some(session)).map(|(id, _)| id.clone())
    }

    fn any_id(&self, step: &Step) -> String {
        self.members.keys().nth(step.index(self.members.len())).map_or("a".into(), String::clone)
    }

    fn data(&self, step: &Step) -> Bytes {
        vec![step.below(256) as u8; step.pick(&[1, self.longest_data])].into()
    }

    /// Adds or replaces a member. Returns whether there was room.
    fn put(&mut self, id: &str, member: Member) -> bool {
        let has_large = self.members.iter().any(|(other, found)| other != id && found.data.len() == LARGE);
        if has_large && member.data.len() == LARGE {
            return false;
        }
        self.events.push((None, GroupEvent::Member(id.into(), member.listed())));
        self.members.insert(id.into(), member);
        true
    }

    fn end_tasks(&mut self, end: &TaskEnd, ends: &dyn Fn(&Task) -> bool) {
        for Task { call: (session, request), .. } in self.tasks.extract_if(.., |task| ends(task)) {
            let decided = GrantEvent::Decided { request, verdict: Verdict::Granted(end.clone()) };
            self.events.push((Some(session), GroupEvent::Ended(decided)));
        }
    }

    fn lose_in_hand(&mut self, id: &str) {
        self.end_tasks(&TaskEnd::Lost { may_have_run: true }, &|task| task.to == id && task.is_in_hand);
    }

    fn leave(&mut self, id: &str, may_stay: bool) {
        self.lose_in_hand(id);
        let member = self.members.remove(id).unwrap();
        if let Some(forget_after) = member.persistence.filter(|_| may_stay) {
            let forgotten_at = forget_after.map(|after| self.now + after);
            self.put(id, Member { client: None, forgotten_at, ..member });
            self.end_tasks(&NOT_BEGUN, &|task| task.to == id && task.due.is_none());
        } else {
            self.events.push((None, GroupEvent::Left(id.into())));
            self.end_tasks(&NOT_BEGUN, &|task| task.to == id);
        }
    }

    fn join(&mut self, client: &Client<Group>, step: &Step) {
        let session = client.session();
        let present = self.id_of(session);
        let data = self.data(step);
        let forget_after_ms = step.pick(&[None, Some(2)]);
        let named = step.pick(&[None, Some("a"), Some("b")]);
        let how = named.map_or(How::Temporary, |id| How::Persistent { id: id.into(), forget_after_ms });
        let reply = client.run(Join { how, data: data.clone() });
        let (id, persistence) = match (named, present) {
            (Some(id), Some(present)) if id != present => {
                return assert_eq!(reply, Err(JoinRefusal::IsMember(present)));
            }
            (Some(id), _) => (id.to_owned(), Some(forget_after_ms)),
            (None, Some(present)) => (present.clone(), self.members[&present].persistence),
            (None, None) => (format!("member-{}", client.index().0), None),
        };
        let replaced =
            self.members.get(&id).and_then(|member| member.client).filter(|other| *other != session);
        if !self.put(&id, Member { data, client: Some(session), persistence, forgotten_at: None }) {
            return assert_eq!(reply, Err(JoinRefusal::Full));
        }
        if replaced.is_some() {
            self.lose_in_hand(&id);
            self.events.push((replaced, GroupEvent::Dismissed));
        }
        assert_eq!(reply, Ok(id));
    }

    fn take(&mut self, client: &Client<Group>, step: &Step) {
        let present = self.id_of(client.session());
        match step.name {
            "Join" => self.join(client, step),
            "SetData" => {
                let data = self.data(step);
                let is_set = client.run(SetData { data: data.clone() });
                let changed = present.map(|id| (Member { data, ..self.members[&id].clone() }, id));
                assert_eq!(is_set, changed.is_some_and(|(member, id)| self.put(&id, member)));
            }
            "Leave" => {
                let how = step.pick(&[Leaving::Gone, Leaving::Stays]);
                assert_eq!(client.run(Leave { how }), present.is_some());
                if let Some(id) = present {
                    self.leave(&id, how == Leaving::Stays);
                }
            }
            "Remove" => {
                let id = self.any_id(step);
                assert_eq!(client.run(Remove { id: id.clone() }), self.members.contains_key(&id));
                if let Some(member) = self.members.get(&id) {
                    self.events.extend(member.client.map(|session| (Some(session), GroupEvent::Dismissed)));
                    self.leave(&id, false);
                }
            }
            "Watch" => client.watch(Watch {}),
            "Unwatch" => client.run(Unwatch { watch: client.draw_watch(step) }),
            "Members" => self.compare_members(client),
            "Execute" => self.execute(client, step),
            _ => self.work(client, present, step),
        }
    }

    fn execute(&mut self, client: &Client<Group>, step: &Step) {
        let to = self.any_id(step);
        let after_ms = step.pick(&[0, 0, 1, 2]);
        let verdict =
            client.run(Execute { to: to.clone(), name: TASK.into(), body: "body".into(), after_ms });
        let refusal = match self.members.get(&to).map(|member| member.client) {
            None => Some(TaskRefusal::NoMember),
            Some(_) if after_ms > 0 => None,
            Some(None) => Some(TaskRefusal::Dead),
            Some(Some(session)) => (!self.serving.contains_key(&session)).then_some(TaskRefusal::NotServed),
        };
        if let Some(refusal) = refusal {
            return assert_eq!(verdict, Verdict::Granted(TaskEnd::Refused(refusal)));
        }
        assert_eq!(verdict, Verdict::Waiting);
        let call = (client.session(), client.sequence());
        let due = (after_ms > 0).then_some(self.now + after_ms);
        self.tasks.push(Task { index: client.index(), to, call, due, is_in_hand: false });
    }

    /// Takes a step that serves or ends tasks. `present` is the member that the client is.
    fn work(&mut self, client: &Client<Group>, present: Option<String>, step: &Step) {
        let session = client.session();
        let current = self.serving.get(&session).map(|(serve, _)| *serve);
        let serve = step.request(current);
        let named = self.tasks.get(step.index(self.tasks.len()));
        match step.name {
            "Serve" => {
                assert_eq!(client.run(Serve { names: vec![TASK.into()] }), current.is_none());
                self.serving.entry(session).or_insert((client.sequence(), false));
            }
            "Report" => {
                let is_stuck = step.one_in(2);
                let handlers = is_stuck.then(|| TASK.to_owned()).into_iter().collect();
                client.run(Report { serve, stalls: Stalls { handlers, ..Stalls::default() } });
                if current == Some(serve) {
                    self.serving.insert(session, (serve, is_stuck));
                }
            }
            "StopServing" => {
                client.run(StopServing { serve });
                if current == Some(serve)
                    && let Some(id) = self.serving.remove(&session).and(present)
                {
                    self.lose_in_hand(&id);
                    let refused = TaskEnd::Refused(TaskRefusal::NotServed);
                    self.end_tasks(&refused, &|task| task.to == id && task.due.is_none());
                }
            }
            "Finish" => {
                let index = Index(step.around(named.map_or(0, |task| task.index.0)));
                let named = self.tasks.iter().find(|task| task.index == index);
                let has_task =
                    named.is_some_and(|task| task.is_in_hand && Some(&task.to) == present.as_ref());
                let end = TaskEnd::Done(vec![0; step.pick(&[1, 256])].into());
                assert_eq!(client.run(Finish { task: index, end: end.clone() }), has_task);
                self.end_tasks(&end, &|task| has_task && task.index == index);
            }
            "Cancel" => {
                let request = step.request(named.map(|task| task.call.1));
                let is_free = |task: &mut Task| task.call == (session, request) && !task.is_in_hand;
                let cancelled = self.tasks.extract_if(.., is_free).count();
                assert_eq!(client.run(Cancel { task: request }), cancelled == 1);
            }
            _ => step.unknown(),
        }
    }

    /// Forgets the dead members and hands out the tasks whose time has come.
    fn settle(&mut self) {
        for (id, member) in self.members.clone() {
            if member.forgotten_at == Some(self.now) {
                self.leave(&id, false);
            }
        }
        for task in &mut self.tasks {
            let client = self.members[&task.to].client;
            let Some(&(serve, false)) = client.and_then(|session| self.serving.get(&session)) else {
                continue;
            };
            if !task.is_in_hand && task.due.is_none_or(|due| due <= self.now) {
                task.is_in_hand = true;
                let event =
                    GroupEvent::Task { serve, task: task.index, name: TASK.into(), body: "body".into() };
                self.events.push((client, event));
            }
        }
    }

    fn compare_members(&self, client: &Client<Group>) {
        let mut expected = self.members.iter().map(|(id, member)| (id.clone(), member.listed()));
        let mut page = client.ask(Members { after: None });
        while let Some((last, _)) = page.last().cloned() {
            assert!(expected.by_ref().take(page.len()).eq(page), "the page up to {last} differs");
            page = client.ask(Members { after: Some(last) });
        }
        assert_eq!(expected.count(), 0, "members are missing");
    }

    fn compare_state(&self, state: &State<Group>, clients: &[Client<Group>]) {
        assert_eq!(state.0.is_idle(), self.members.is_empty());
        for client in clients {
            let id = self.id_of(client.session());
            let roles = usize::from(id.is_some()) + usize::from(client.is_watching());
            assert_eq!(state.participations(client.session()), roles);
            let held = id.map(|id| Standing::Held(Held { details: id.into(), ..Held::default() }));
            assert_eq!(state.standing(&client.handle, client.sequence()), held.unwrap_or(Standing::Gone));
        }
        // A member counts 64 bytes and a request of 32 bytes, a watch one request, and a task three.
        let members: usize =
            self.members.iter().map(|(id, member)| id.len() + member.data.len() + 64 + 32).sum();
        let watches = clients.iter().map(Client::watches).sum::<usize>() * 32;
        let tasks = self.tasks.len() * (TASK.len() + "body".len() + 3 * 32);
        assert_eq!(
            clients[0].size(),
            [self.members.len() as u64, self.first_bytes + (members + watches + tasks) as u64]
        );
    }

    /// Compares the events of one step, in any order.
    fn compare_events(&self, client: &Client<Group>) {
        let mut found = client.events();
        // That no caller waits for a task is only advice.
        found.retain(|event| !matches!(event, GroupEvent::Ended(GrantEvent::Revoked { .. })));
        for (to, event) in &self.events {
            if to.map_or(client.is_watching(), |session| session == client.session()) {
                let position = found.iter().position(|other| other == event);
                found.remove(position.unwrap_or_else(|| panic!("{client:?} lacks {event:?}")));
            }
        }
        assert!(found.is_empty(), "{client:?} has also got {found:?}");
    }
}

#[test]
fn a_group_and_its_tasks_do_what_their_model_does() {
    let weights = [
        ("Join", 7),
        ("Leave", 2),
        ("Serve", 6),
        ("Report", 5),
        ("StopServing", 2),
        ("Execute", 10),
        ("Finish", 10),
        ("Cancel", 5),
        ("Pass", 4),
        ("EndSession", 1),
    ];
    test_histories::check(GroupOperations::LIST, &weights, |limits, steps| {
        // The audit of a large state takes too long.
        let is_large = limits.one_in(4);
        let loopback = if is_large { Loopback::new(crate::register(Registry::new())) } else { loopback() };
        let mut model = Model { longest_data: if is_large { LARGE } else { 2 }, ..Model::default() };
        let mut clients = [0; 2].map(|_| Client::<Group>::open(&loopback, &()));
        let first_size = clients[0].size();
        model.first_bytes = first_size[1];
        for step in steps {
            let client = &mut clients[step.index(2)];
            match step.name {
                "Pass" => {
                    loopback.advance(Duration::from_millis(1));
                    model.now += 1;
                }
                "EndSession" => {
                    loopback.close(client.session());
                    if let Some(id) = model.id_of(client.session()) {
                        model.leave(&id, true);
                    }
                    *client = Client::open(&loopback, &());
                }
                _ => model.take(client, step),
            }
            model.settle();
            model.compare_members(client);
            clients.iter().for_each(|client| model.compare_events(client));
            if !is_large && step.one_in(8) {
                model.compare_state(&State::read(&loopback.snapshot()), &clients);
            }
            model.events.clear();
        }
        for id in model.members.into_keys() {
            assert!(clients[0].run(Remove { id }));
        }
        for client in &clients {
            while client.is_watching() {
                client.run(Unwatch { watch: client.pop_watch() });
            }
        }
        clients[0].assert_size(first_size);
        if !is_large {
            loopback.assert_undone();
        }
    });
}
