//! Test fixtures: two resource types, and a registry to which tests can apply log entries.

use super::*;

/// A desk with a few seats. If all are taken, the caller waits for one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Desk {
    pub(super) seats: u8,
    pub(super) seated: BTreeSet<Caller>,
    pub(super) waiting: Vec<Caller>,
    pub(super) reminders: u32,
    pub(super) goodbyes: u32,
}

/// Takes a seat. Replies whether one was free.
#[derive(Serialize, Deserialize)]
pub(super) struct Sit;
/// Sets a reminder after this many milliseconds.
#[derive(Serialize, Deserialize)]
pub(super) struct Remind(pub(super) u64);
/// Cancels a reminder.
#[derive(Serialize, Deserialize)]
pub(super) struct Forget(pub(super) TimerId);
/// Draws a random number.
#[derive(Serialize, Deserialize)]
pub(super) struct Draw;
/// Can't be encoded if it holds `true`.
#[derive(Deserialize)]
pub(super) struct Shy(pub(super) bool);
/// Returns the whole state.
#[derive(Serialize, Deserialize)]
pub(super) struct Look;

impl Serialize for Shy {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            true => Err(serde::ser::Error::custom("shy")),
            false => serializer.serialize_bool(false),
        }
    }
}

operations! {
    /// The operations of a desk.
    pub(super) struct DeskOperations;
    commands {
        1: Sit -> bool,
        2: Remind -> TimerId,
        3: Forget -> bool,
        4: Draw -> u64,
        5: Shy -> (),
    }
    queries { 32: Look -> Desk }
}

impl Resource for Desk {
    const KIND: &'static str = "desk";
    type Operations = DeskOperations;
    type Configuration = Option<u8>;
    type Event = NoEvent;

    fn create(seats: Option<u8>) -> Result<Self, BadConfiguration> {
        match seats.unwrap_or(1) {
            0 => Err(BadConfiguration),
            seats => {
                Ok(Desk { seats, seated: BTreeSet::new(), waiting: Vec::new(), reminders: 0, goodbyes: 0 })
            }
        }
    }

    /// Removes one caller per slice, so that a clean-up takes many slices.
    fn session_ended(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let of_session = |caller: &Caller| caller.session == session;
        let Some(caller) = self.seated.iter().find(|caller| of_session(caller)).copied() else {
            self.waiting.retain(|caller| !of_session(caller));
            self.goodbyes += 1;
            return Slice::Done;
        };
        self.seated.remove(&caller);
        if let Some(next) = self.waiting.iter().position(|caller| !cx.has_ended(caller.session)) {
            self.seated.insert(self.waiting.remove(next));
        }
        Slice::More
    }

    fn timer_fired(&mut self, _: &mut Context<'_>, _: TimerId) {
        self.reminders += 1;
    }
}

impl Apply<Sit> for Desk {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Sit: Sit) -> bool {
        let free = self.seated.len() < self.seats.into();
        match free {
            true => drop(self.seated.insert(cx.caller())),
            false => self.waiting.push(cx.caller()),
        }
        free
    }
}

impl Apply<Remind> for Desk {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Remind(millis): Remind) -> TimerId {
        cx.set_timer_after(Duration::from_millis(millis))
    }
}

impl Apply<Forget> for Desk {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Forget(timer): Forget) -> bool {
        cx.cancel_timer(timer)
    }
}

impl Apply<Draw> for Desk {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Draw: Draw) -> u64 {
        cx.random().next_u64()
    }
}

impl Apply<Shy> for Desk {
    fn apply(&mut self, _: &mut CommandContext<'_>, _: Shy) {}
}

impl Answer<Look> for Desk {
    fn answer(&self, _: &QueryContext, Look: Look) -> Desk {
        self.clone()
    }
}

/// Another kind, without state or operations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Nothing;

operations! {
    /// No operations.
    pub(super) struct NoOperations;
    commands {}
    queries {}
}

impl Resource for Nothing {
    const KIND: &'static str = "nothing";
    const VERSION: u16 = 7;
    type Operations = NoOperations;
    type Configuration = ();
    type Event = NoEvent;

    fn create((): ()) -> Result<Self, BadConfiguration> {
        Ok(Nothing)
    }
}

pub(super) fn registry() -> Registry {
    Registry::new().with::<Desk>().with::<Nothing>()
}

/// A registry without sessions and handles. The tests apply log entries to it directly.
pub(super) struct Bare {
    pub(super) registry: Registry,
    pub(super) levels: Levels,
    pub(super) timers: Timers,
    pub(super) published: Published,
    pub(super) index: Index,
}

pub(super) const ADA: SessionId = SessionId(1);
pub(super) const BOB: SessionId = SessionId(2);

impl Bare {
    pub(super) fn new() -> Self {
        Bare {
            registry: registry(),
            levels: registry().kinds().into_iter().collect(),
            timers: Timers::default(),
            published: Published::default(),
            index: Index(100),
        }
    }

    pub(super) fn entry<T>(
        &mut self,
        session: Option<SessionId>,
        change: impl FnOnce(&mut Registry, &mut EntryContext<'_>) -> T,
    ) -> T {
        self.index = self.index.next();
        let time = ClusterTime(self.index.0);
        let mut cx = EntryContext::new(
            self.index,
            time,
            session,
            Sequence(self.index.0),
            &self.levels,
            &mut self.timers,
            &mut self.published,
        );
        change(&mut self.registry, &mut cx)
    }

    pub(super) fn command(&mut self, session: SessionId, command: &Bytes) -> Bytes {
        self.entry(Some(session), |registry, cx| registry.apply(cx, command))
    }

    pub(super) fn query(&self, session: SessionId, query: &Bytes) -> Bytes {
        let index = self.index;
        let time = ClusterTime(self.index.0);
        let cx = EntryQueryContext { index, time, session, levels: &self.levels };
        self.registry.query(&cx, query)
    }

    pub(super) fn open(&mut self, session: SessionId, path: &str, kind: &str, sharing: Sharing) -> OpenReply {
        let open =
            OpenResource { path: path.into(), kind: kind.into(), configuration: Bytes::new(), sharing };
        codec::from_bytes(&self.command(session, &Envelope::Open(open).encode())).unwrap()
    }

    pub(super) fn desk(&mut self, session: SessionId, path: &str) -> InstanceId {
        self.opened(session, path, Sharing::Own)
    }

    pub(super) fn opened(&mut self, session: SessionId, path: &str, sharing: Sharing) -> InstanceId {
        match self.open(session, path, Desk::KIND, sharing) {
            OpenReply::Opened { instance, .. } => instance,
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn end(&mut self, session: SessionId) -> Slice {
        self.entry(None, |registry, cx| registry.session_ended(cx, session))
    }

    pub(super) fn snapshot(&self) -> Bytes {
        written(&mut *self.registry.snapshot())
    }

    pub(super) fn restored(&self, snapshot: Bytes) -> Result<Bare, RestoreError> {
        let mut restored = registry();
        restored.restore(snapshot)?;
        Ok(Bare {
            registry: restored,
            levels: self.levels.clone(),
            timers: self.timers.clone(),
            published: Published::default(),
            index: self.index,
        })
    }
}

pub(super) fn written(source: &mut dyn atomix_session::SnapshotSource) -> Bytes {
    let mut out = Vec::new();
    source.write_to(&mut out).unwrap();
    out.into()
}

pub(super) fn operation(instance: InstanceId, number: u16, body: &'static [u8]) -> Bytes {
    Envelope::Operation(envelope::Operation { instance, number }, Bytes::from_static(body)).encode()
}

pub(super) fn status(reply: &Bytes) -> OperationStatus {
    codec::take_from_bytes(reply).unwrap().0
}

pub(super) fn open_desk(session: &Arc<dyn Session>, path: &str) -> Handle<Desk> {
    ready(Handle::open(session, path, &None, Sharing::Shared)).unwrap()
}

pub(super) fn look(desk: &Handle<Desk>) -> Desk {
    ready(desk.query(&Look, Consistency::Linearizable)).unwrap().1
}

pub(super) fn desk(bare: &Bare, session: SessionId, instance: InstanceId) -> Desk {
    let reply = bare.query(session, &operation(instance, 32, &[]));
    codec::from_bytes::<(OperationStatus, Desk)>(&reply).unwrap().1
}

impl Registry {
    /// Returns whether the state holds no instance, no timer and no ended session.
    pub(super) fn has_no_session_state(&self) -> bool {
        let server::registry::state::State {
            resources: _,
            paths: _,
            alive: _,
            instances,
            opened,
            shared,
            openings,
            users,
            timers,
            ending,
            stopped: _,
            digester: _,
            handles,
            below: _,
            permissions: _,
            tokens: _,
            unwritten: _,
            deleted_kinds,
            revocations: _,
            idempotency: _,
            delegations,
            totals: _,
            releases: _,
            completions: _,
            journals: _,
            garbage: _,
            last_call: _,
        } = &self.state;
        instances.is_empty()
            && delegations.is_empty()
            && openings.is_empty()
            && users.is_empty()
            && deleted_kinds.is_empty()
            && handles.is_empty()
            && opened.is_empty()
            && shared.is_empty()
            && timers.is_empty()
            && ending.is_empty()
    }
}

/// A registry with two kinds, a timer, and a session whose clean-up has begun.
pub(super) fn furnished() -> Bare {
    let mut bare = Bare::new();
    let desk = bare.desk(ADA, "/desk");
    bare.open(ADA, "/nothing", Nothing::KIND, Sharing::Shared);
    bare.command(ADA, &operation(desk, 1, &[]));
    bare.command(ADA, &operation(desk, 2, &[5]));
    let waits = bare.desk(BOB, "/desk");
    bare.command(BOB, &operation(waits, 1, &[]));
    let bob = bare.desk(BOB, "/bob");
    bare.command(BOB, &operation(bob, 1, &[]));
    assert_eq!(bare.end(BOB), Slice::More);
    bare
}
