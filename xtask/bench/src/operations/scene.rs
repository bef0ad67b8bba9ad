//! Defines a *scene*, which is a resource with a large state, and its *cases*, which are the requests to
//! measure on that resource.
//!
//! Most operation types are private, so a scene writes an operation's fields as a tuple, and an enum as the
//! index of its variant. Each case also states how the response must start, which confirms that the resource
//! understood the request.

use atomix_protocol::codec::to_bytes;
use atomix_protocol::envelope::{DeleteResource, Envelope, OperationStatus};
use atomix_protocol::session::{Close, SessionEntry};
use atomix_protocol::{Index, ResourceId};
use bytes::Bytes;
use serde::Serialize;

use super::stage::{Done, Request, Stage, User, opening};

/// The usual size of a state. The smallest is 1.
pub(super) const USUAL: u32 = 10;
/// Number of entries or items in a state of size 1.
pub(super) const ITEMS: u32 = 1_000;
/// Number of clients that watch, hold or wait in such a state.
pub(super) const CLIENTS: u32 = 30;

/// `Wait::Forever`.
pub(super) const FOREVER: u8 = 2;
/// The first variant: `Ok` of a `Result`, `Granted` of a `Verdict`, or `Always` of a `When`.
pub(super) const FIRST: u8 = 0;
/// `Verdict::Waiting`.
pub(super) const WAITING: u8 = 1;
/// `Some` of an `Option`.
pub(super) const SOME: u8 = 1;
pub(super) const NONE: u8 = 0;

pub(super) struct Scene {
    pub(super) kind: &'static str,
    pub(super) stage: Stage,
    pub(super) cases: Vec<Case>,
    /// A user that holds nothing.
    pub(super) me: User,
    path: &'static str,
    opening: Bytes,
}

pub(super) struct Case {
    /// The number of the operation, if it is one of the resource.
    pub(super) number: Option<u16>,
    pub(super) name: &'static str,
    pub(super) request: Request,
    pub(super) reply_begins: Bytes,
    /// Why the cost may grow faster than the result.
    pub(super) reason: Option<&'static str>,
}

impl Case {
    pub(super) fn gives(&mut self, beginning: impl Serialize) -> &mut Self {
        self.reply_begins = to_bytes(&(OperationStatus::Ok, beginning));
        self
    }

    pub(super) fn because(&mut self, reason: &'static str) {
        self.reason = Some(reason);
    }
}

impl Scene {
    pub(super) fn new(stage: Stage, kind: &'static str, configuration: impl Serialize) -> Self {
        Scene::at(stage, "/it", kind, configuration)
    }

    pub(super) fn at(
        mut stage: Stage,
        path: &'static str,
        kind: &'static str,
        configuration: impl Serialize,
    ) -> Self {
        let opening = opening(path, kind, &configuration);
        let me = stage.user(&opening);
        Scene { kind, stage, cases: Vec::new(), me, path, opening }
    }

    pub(super) fn user(&mut self) -> User {
        self.stage.user(&self.opening)
    }

    /// Applies a command, to build the state.
    pub(super) fn send(&mut self, user: User, number: u16, body: impl Serialize) -> Done {
        self.prepare(&Request::Command(user.session, user.envelope(number, &body)), number)
    }

    pub(super) fn ask(&mut self, number: u16, body: impl Serialize) -> Done {
        self.prepare(&Request::Query(self.me.session, self.me.envelope(number, &body)), number)
    }

    fn prepare(&mut self, request: &Request, number: u16) -> Done {
        let done = self.stage.run(request);
        assert_eq!(done.status(), Some(OperationStatus::Ok), "operation {number} of {}", self.kind);
        done
    }

    /// Lets new users send a command each.
    pub(super) fn crowd<B: Serialize>(
        &mut self,
        count: u32,
        number: u16,
        body: impl Fn(u32) -> B,
    ) -> Vec<(User, Done)> {
        let join = |place| {
            let user = self.user();
            (user, self.send(user, number, body(place)))
        };
        (0..count).map(join).collect()
    }

    /// Returns the fencing token of a lock that stays held.
    pub(super) fn fence(&mut self) -> (ResourceId, Index) {
        let holder = self.stage.user(&opening("/fence", "std/lock", &()));
        (holder.resource, self.send(holder, 1, FOREVER).index)
    }

    pub(super) fn command(
        &mut self,
        number: u16,
        name: &'static str,
        user: User,
        body: impl Serialize,
    ) -> &mut Case {
        self.add(Some(number), name, Request::Command(user.session, user.envelope(number, &body))).gives(())
    }

    pub(super) fn query(&mut self, number: u16, name: &'static str, body: impl Serialize) -> &mut Case {
        self.add(Some(number), name, Request::Query(self.me.session, self.me.envelope(number, &body)))
            .gives(())
    }

    pub(super) fn add(&mut self, number: Option<u16>, name: &'static str, request: Request) -> &mut Case {
        self.cases.push(Case { number, name, request, reply_begins: Bytes::new(), reason: None });
        self.cases.last_mut().expect("just added")
    }

    /// Adds what can happen to any resource: a user comes, closes its handle, or ends its session, and the
    /// resource is deleted. Returns the case of the session's end.
    pub(super) fn endings(&mut self, close: Option<u16>, user: User) -> &mut Case {
        if let Some(close) = close {
            self.command(close, "close", user, ());
        }
        self.add(None, "open", Request::Command(self.me.session, self.opening.clone()));
        let delete = Envelope::Delete(DeleteResource { path: self.path.into(), force: true });
        self.add(None, "delete", Request::Command(self.me.session, delete.encode()));
        self.add(
            None,
            "end of a session",
            Request::Entry(SessionEntry::Close(Close { session: user.session })),
        )
    }
}

/// Returns the one in the middle, which a search from either end finds late.
pub(super) fn middle<T>(all: &[T]) -> &T {
    &all[all.len() / 2]
}

/// Returns a key or name. They all have one length, and sort as their numbers.
pub(super) fn key(number: u32) -> String {
    format!("key-{number:08}")
}

/// Returns a value of 100 bytes.
pub(super) fn value(number: u32) -> String {
    format!("{number:0100}")
}
