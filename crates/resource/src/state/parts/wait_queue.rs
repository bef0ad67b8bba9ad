//! A queue of commands that are waiting for something, such as a lock or permits.

use std::time::Duration;

use atomix_protocol::{Index, InstanceId, Sequence, SessionId};
use atomix_session::{Participants, Slice, TimerId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::state::context::{Caller, Context};
use crate::state::delegation::{Absence, Standing};

/// The maximum number of an ended session's commands to remove in one log entry.
const PER_SLICE: usize = 128;

/// A first-come, first-served queue of commands that are waiting for something, such as a lock or permits.
///
/// Keep the queue in your resource's state. Each waiting command can have a timeout. `T` describes what a
/// command is waiting for, such as a number of permits. Use `()` if all commands wait for the same thing.
///
/// ```
/// use atomix_resource::parts::WaitQueue;
/// use atomix_resource::Context;
///
/// /// Offers a free table to the first guest in the queue. Returns that guest if the table is large enough.
/// fn seat(waiting: &mut WaitQueue<u8>, cx: &mut Context<'_>, seats: u8) -> Option<atomix_resource::Caller> {
///     let (guest, wanted) = waiting.first(cx)?;
///     let fits = *wanted <= seats;
///     fits.then(|| waiting.leave(cx, guest).map(|_| guest)).flatten()
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(serialize = "T: Clone + Serialize", deserialize = "T: Clone + Deserialize<'de>"))]
pub struct WaitQueue<T: Clone> {
    /// The waiting commands, keyed by position. A command's position starts out as its entry number, but
    /// `promote` and `demote` reassign positions.
    #[serde(with = "crate::state::ordered")]
    queue: OrdMap<Index, (Caller, T)>,
    /// Each command's position in `queue`, and its timeout timer if it has one. Invariant: has exactly the
    /// commands that are in `queue`.
    #[serde(with = "crate::state::ordered")]
    places: OrdMap<Caller, (Index, Option<TimerId>)>,
    /// The command that each timeout timer belongs to. Invariant: has exactly the timers that are in
    /// `places`.
    #[serde(with = "crate::state::ordered")]
    limited: OrdMap<TimerId, Caller>,
    #[serde(skip)]
    arrivals: Arrivals,
}

/// Records the entry number at which a command started waiting, for commands that were moved within the
/// queue. Other commands don't need an entry, because their position is that index.
///
/// This is only shown to operators. It isn't part of the replicated state, because the released snapshot
/// format has no field for it.
#[derive(Clone, Default)]
struct Arrivals(OrdMap<Caller, Index>);

/// Omits the contents, so that equal states have the same debug output.
impl std::fmt::Debug for Arrivals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Arrivals").finish_non_exhaustive()
    }
}

impl PartialEq for Arrivals {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Arrivals {}

impl<T: Clone> Default for WaitQueue<T> {
    fn default() -> Self {
        WaitQueue {
            queue: OrdMap::new(),
            places: OrdMap::new(),
            limited: OrdMap::new(),
            arrivals: Arrivals::default(),
        }
    }
}

impl<T: Clone> WaitQueue<T> {
    /// Adds the command that is being applied to the end of the queue.
    ///
    /// If you pass a `limit`, a timer fires when that time has elapsed. Your timer callback must pass the
    /// timer to [`WaitQueue::timed_out`], which removes the command.
    pub fn join(&mut self, cx: &mut Context<'_>, command: Caller, wants: T, limit: Option<Duration>) {
        let timer = limit.map(|limit| cx.set_timer_after(limit));
        self.queue.insert(cx.index(), (command, wants));
        self.places.insert(command, (cx.index(), timer));
        if let Some(timer) = timer {
            self.limited.insert(timer, command);
        }
    }

    /// Removes a command from the queue and cancels its timeout. Returns what the command was waiting for, or
    /// `None` if it wasn't in the queue.
    pub fn leave(&mut self, cx: &mut Context<'_>, command: Caller) -> Option<T> {
        let (place, timer) = self.places.remove(&command)?;
        self.arrivals.0.remove(&command);
        if let Some(timer) = timer {
            self.limited.remove(&timer);
            cx.cancel_timer(timer);
        }
        self.queue.remove(&place).map(|(_, wants)| wants)
    }

    /// Moves a command to the front of the queue. Returns `false` if the command isn't in the queue.
    pub fn promote(&mut self, command: Caller) -> bool {
        let Some((place, _)) = self.places.get(&command).copied() else { return false };
        let places: Vec<Index> = self.queue.range(..=place).map(|(place, _)| *place).collect();
        let mut moving = self.queue.get(&place).cloned();
        // Put the command in the first position, and shift each command that was ahead of it back by one.
        for place in places {
            if let Some((command, wants)) = moving {
                if let Some((before, _)) = self.places.get_mut(&command) {
                    self.arrivals.0.entry(command).or_insert(*before);
                    *before = place;
                }
                moving = self.queue.insert(place, (command, wants));
            }
        }
        true
    }

    /// Returns the command at the front of the queue, along with what it is waiting for.
    ///
    /// This method first removes any commands at the front whose session has ended, because nothing may be
    /// granted to them.
    // Implements S9 of protocol/sessions.md.
    pub fn first(&mut self, cx: &mut Context<'_>) -> Option<(Caller, &T)> {
        while let Some(command) = self.queue.get_min().map(|(_, (command, _))| *command) {
            if !cx.has_ended(command.session) {
                break;
            }
            self.leave(cx, command);
        }
        self.queue.get_min().map(|(_, (command, wants))| (*command, wants))
    }

    /// Returns the next command that should be granted a lock or permit, along with what it is waiting for.
    ///
    /// Like [`WaitQueue::first`], this method removes commands at the front whose session has ended. It also
    /// removes those of [expelled](crate::revocation) sessions, which would hold the lock without using it
    /// until they expire.
    ///
    /// An HTTP caller keeps its position in the queue between two of its requests, but this method skips it
    /// during that time.
    pub fn next_holder(&mut self, cx: &mut Context<'_>) -> Option<(Caller, &T)> {
        self.next_holder_from(cx, &mut Index(0), |_| true)
    }

    /// Like [`WaitQueue::next_holder`], but starts searching at `place` and advances it. When several
    /// requests are granted in a row, this avoids rescanning the absent commands that were already skipped.
    ///
    /// An absent command is returned only if this isn't its first absence and `fits` returns `false` for it.
    /// Such a command can't be granted, but it blocks the commands behind it.
    pub(crate) fn next_holder_from(
        &mut self,
        cx: &mut Context<'_>,
        place: &mut Index,
        fits: impl Fn(&T) -> bool,
    ) -> Option<(Caller, &T)> {
        while let Some((command, _)) = self.first(cx)
            && cx.is_expelled(command.session)
        {
            self.leave(cx, command);
        }
        self.first_contender(cx, place, fits)
    }

    /// Returns whether any waiting command takes precedence over a new one.
    pub(crate) fn has_contender(&mut self, cx: &mut Context<'_>, fits: impl Fn(&T) -> bool) -> bool {
        self.first(cx).is_some() && self.first_contender(cx, &mut Index(0), fits).is_some()
    }

    /// Returns the first command that later ones must not overtake. That is normally the command at the front
    /// of the queue. If that one is absent, the search continues from `place`, and moves `place` to the
    /// command that it finds.
    fn first_contender(
        &self,
        cx: &Context<'_>,
        place: &mut Index,
        fits: impl Fn(&T) -> bool,
    ) -> Option<(Caller, &T)> {
        let (_, (first, wants)) = self.queue.get_min()?;
        if cx.absence(*first).is_none() {
            return Some((*first, wants));
        }
        let (found, (command, wants)) = self.queue.range(*place..).find(|(_, (command, wants))| {
            let is_passed = cx.absence(*command).is_some_and(|it| it == Absence::First || fits(wants));
            !is_passed && !cx.has_ended(command.session) && !cx.is_expelled(command.session)
        })?;
        *place = *found;
        Some((*command, wants))
    }

    /// Moves all of a session's commands to the end of the queue. Returns `false` if the session has no
    /// commands in the queue.
    pub fn demote(&mut self, session: SessionId) -> bool {
        let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        if self.places.get_next(&first).is_none_or(|(command, _)| command.session != session) {
            return false;
        }
        let places: Vec<Index> = self.queue.keys().copied().collect();
        let mut commands: Vec<_> = self.queue.values().cloned().collect();
        commands.sort_by_key(|(command, _)| command.session == session);
        for (place, (command, wants)) in places.into_iter().zip(commands) {
            if let Some((before, _)) = self.places.get_mut(&command) {
                self.arrivals.0.entry(command).or_insert(*before);
                *before = place;
            }
            self.queue.insert(place, (command, wants));
        }
        true
    }

    /// Removes and returns the command that timed out when `timer` fired. Returns `None` if the timer doesn't
    /// belong to this queue.
    pub fn timed_out(&mut self, cx: &mut Context<'_>, timer: TimerId) -> Option<Caller> {
        let command = self.limited.get(&timer).copied()?;
        self.leave(cx, command);
        Some(command)
    }

    /// Removes the commands of a session that has ended.
    ///
    /// Call this method from [`Resource::session_ended`](crate::Resource::session_ended), and return its
    /// result. Each call removes a limited number of commands, and the servers call `session_ended` again in
    /// later log entries until the result is [`Slice::Done`].
    pub fn end_session(&mut self, cx: &mut Context<'_>, session: SessionId) -> Slice {
        let first = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        for _ in 0..PER_SLICE {
            let next = self.places.range(first..).next().map(|(command, _)| *command);
            let Some(command) = next.filter(|command| command.session == session) else { return Slice::Done };
            self.leave(cx, command);
        }
        Slice::More
    }

    /// Returns the number of waiting commands.
    #[must_use]
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns `true` if no commands are waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Returns an iterator over the waiting commands, from the front of the queue to the back.
    pub fn commands(&self) -> impl Iterator<Item = Caller> + '_ {
        self.queue.values().map(|(command, _)| *command)
    }

    /// Adds the waiting commands to `list`, so that operators can see them.
    ///
    /// Call this method from [`Resource::participants`](crate::Resource::participants). `detail` should
    /// describe in a few words what a command is waiting for.
    pub fn list_in<D: AsRef<str>>(&self, list: &mut Participants, detail: impl Fn(&T) -> D) {
        for (place, (command, wants)) in &self.queue {
            // After a snapshot is loaded, `arrivals` is empty, and the position of a command that was moved
            // may make it look older than it is. Use the instance ID as a lower bound, because that ID is the
            // entry number at which the instance was opened.
            let since =
                self.arrivals.0.get(command).copied().unwrap_or(*place).max(Index(command.instance.0));
            list.waiter(command.session).detail(detail(wants)).since_entry(since);
        }
    }

    /// Returns the waiting commands in queue order, each with what it is waiting for.
    pub(crate) fn wants(&self) -> impl Iterator<Item = (Caller, &T)> {
        self.queue.values().map(|(command, wants)| (*command, wants))
    }

    /// Returns whether a command is still waiting or has left the queue. Call this method only for a command
    /// that doesn't hold a lock or permit.
    #[doc(hidden)]
    #[must_use]
    pub fn standing(&self, command: Caller) -> Standing {
        if self.places.contains_key(&command) { Standing::Waiting } else { Standing::Gone }
    }
}
