//! Tracks the clients that watch a resource for changes.

use atomix_protocol::{InstanceId, Sequence, SessionId};
use atomix_session::{Participants, Slice};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::state::context::{Caller, Context};
use crate::state::ordered::Ordered;

/// The maximum number of an ended session's watches to remove in one log entry.
const PER_SLICE: usize = 128;

/// The lowest possible `Caller`, for use as the start of a range.
const FIRST: Caller = Caller { session: SessionId(0), instance: InstanceId(0), sequence: Sequence::ZERO };

/// Tracks which clients watch a resource for changes, and publishes events to them.
///
/// Keep this in your resource's state. Each watch has a *scope* of type `S`, such as a key, that determines
/// which events it receives.
///
/// If a client falls too far behind its events, it loses its watches on this resource, and their streams end
/// with a lag error. The client keeps its session and everything else that the session holds.
///
/// ```
/// use atomix_resource::parts::Watchers;
/// use atomix_resource::{Caller, Context};
///
/// /// Publishes an event to the clients that watch this room, and to those that watch the whole house.
/// fn tell(watchers: &mut Watchers<Option<u32>>, cx: &mut Context<'_>, room: u32, event: &String) {
///     watchers.tell(cx, [None, Some(room)], event);
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Ordered<Caller, S>", into = "Ordered<Caller, S>")]
pub struct Watchers<S: Ord + Clone> {
    /// The scope of each watch, keyed by the command that started the watch.
    scopes: OrdMap<Caller, S>,
    /// The watches ordered by scope. Invariant: derived from `scopes`.
    by_scope: OrdSet<(S, Caller)>,
}

impl<S: Ord + Clone> From<Ordered<Caller, S>> for Watchers<S> {
    fn from(Ordered(scopes): Ordered<Caller, S>) -> Self {
        let by_scope = scopes.iter().map(|(watcher, scope)| (scope.clone(), *watcher)).collect();
        Watchers { scopes, by_scope }
    }
}

impl<S: Ord + Clone> From<Watchers<S>> for Ordered<Caller, S> {
    fn from(watchers: Watchers<S>) -> Self {
        Ordered(watchers.scopes)
    }
}

impl<S: Ord + Clone> Default for Watchers<S> {
    fn default() -> Self {
        Watchers { scopes: OrdMap::new(), by_scope: OrdSet::new() }
    }
}

impl<S: Ord + Clone> Watchers<S> {
    /// Adds a watch on `scope`. `watcher` is the command that started the watch, and identifies the watch
    /// from then on.
    pub fn add(&mut self, watcher: Caller, scope: S) {
        self.remove(watcher);
        self.by_scope.insert((scope.clone(), watcher));
        self.scopes.insert(watcher, scope);
    }

    /// Removes a watch. Does nothing if the watch doesn't exist.
    pub fn remove(&mut self, watcher: Caller) {
        self.take(watcher);
    }

    /// Removes a watch and returns its scope, or `None` if the watch doesn't exist.
    #[doc(hidden)]
    pub fn take(&mut self, watcher: Caller) -> Option<S> {
        let scope = self.scopes.remove(&watcher)?;
        self.by_scope.remove(&(scope.clone(), watcher));
        Some(scope)
    }

    /// Returns the number of watches.
    #[must_use]
    pub fn len(&self) -> usize {
        self.scopes.len()
    }

    /// Returns `true` if there are no watches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.scopes.is_empty()
    }

    /// Returns an iterator over all watches. Pass it to [`Context::publish`] to send an event to every
    /// watcher, regardless of scope.
    pub fn all(&self) -> impl Iterator<Item = Caller> + '_ {
        self.scopes.keys().copied()
    }

    /// Adds the watchers to `list`, so that operators can see them. Call this method from
    /// [`Resource::participants`](crate::Resource::participants).
    pub fn list_in(&self, list: &mut Participants) {
        list.watchers(self.all().map(|watcher| watcher.session));
    }

    /// Returns an iterator over the distinct scopes that are being watched, in ascending order.
    pub fn scopes(&self) -> impl Iterator<Item = &S> + '_ {
        let mut last = None;
        self.by_scope.iter().map(|(scope, _)| scope).filter(move |scope| last.replace(*scope) != Some(*scope))
    }

    /// Returns an iterator over the distinct watched scopes that are greater than or equal to `first`, in
    /// ascending order.
    pub fn scopes_from(&self, first: S) -> impl Iterator<Item = &S> + '_ {
        let mut last = None;
        let scopes = self.by_scope.range((first, FIRST)..).map(|(scope, _)| scope);
        scopes.filter(move |scope| last.replace(*scope) != Some(*scope))
    }

    /// Publishes an event to the watchers of the given scopes.
    ///
    /// Handles that share an [instance](crate::Handle::instance) get only one copy of the event, even if they
    /// watch several of the scopes.
    ///
    /// If a client is too far behind to accept the event, all the watches of that instance are removed, and
    /// their streams end with a lag error.
    // Implements E7 of protocol/events.md.
    pub fn tell<E: Serialize>(
        &mut self,
        cx: &mut Context<'_>,
        scopes: impl IntoIterator<Item = S>,
        event: &E,
    ) {
        self.tell_and_take(cx, scopes, event);
    }

    /// Publishes an event to the watchers of the given scopes, like [`Watchers::tell`]. If any watches are
    /// removed because they lagged, returns their scopes.
    #[doc(hidden)]
    pub fn tell_and_take<E: Serialize>(
        &mut self,
        cx: &mut Context<'_>,
        scopes: impl IntoIterator<Item = S>,
        event: &E,
    ) -> Vec<S> {
        let watchers = scopes.into_iter().flat_map(|scope| self.of_scope(scope)).collect::<Vec<_>>();
        let mut lost = Vec::new();
        for (session, instance) in cx.publish_optional(watchers, event) {
            let first = Caller { session, instance, sequence: Sequence::ZERO };
            let last = Caller { sequence: Sequence(u64::MAX), ..first };
            lost.extend(self.scopes.range(first..=last).map(|(watcher, _)| *watcher));
        }
        lost.into_iter().filter_map(|watcher| self.take(watcher)).collect()
    }

    /// Removes the watches of a session that has ended.
    ///
    /// Call this method from [`Resource::session_ended`](crate::Resource::session_ended), and return its
    /// result. Each call removes a limited number of watches, and the servers call `session_ended` again in
    /// later log entries until the result is [`Slice::Done`].
    pub fn end_session(&mut self, session: SessionId) -> Slice {
        self.take_session(session).0
    }

    /// Removes some of the watches of a session that has ended, as [`Watchers::end_session`] does, and also
    /// returns their scopes.
    #[doc(hidden)]
    pub fn take_session(&mut self, session: SessionId) -> (Slice, Vec<S>) {
        let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        let watchers = self.scopes.range(first..).map(|(watcher, _)| *watcher);
        let of_session = watchers.take_while(|watcher| watcher.session == session);
        let ended: Vec<_> = of_session.take(PER_SLICE + 1).collect();
        let scopes = ended.iter().take(PER_SLICE).filter_map(|watcher| self.take(*watcher)).collect();
        (if ended.len() <= PER_SLICE { Slice::Done } else { Slice::More }, scopes)
    }

    /// Returns an iterator over the watches on one scope.
    #[doc(hidden)]
    pub fn of_scope(&self, scope: S) -> impl Iterator<Item = Caller> + '_ {
        let found = self.by_scope.range((scope.clone(), FIRST)..);
        found.take_while(move |(found, _)| *found == scope).map(|(_, watcher)| *watcher)
    }
}
