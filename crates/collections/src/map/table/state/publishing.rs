//! Finds the watches that a change to a table affects, and publishes the corresponding event to them.

use atomix_resource::parts::Watchers;
use atomix_resource::{Caller, Context, Participants, SessionId, Slice};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::entries::Entries;
use crate::map::table::op::{Entry, MapEvent, Scope};
use crate::map::table::span::Span;
use crate::map::table::spans::Spans;

/// A table's watches, indexed so that we can find the watches on a key without scanning all of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Watchers<Scope>", into = "Watchers<Scope>")]
pub(super) struct Watches {
    watchers: Watchers<Scope>,
    /// An index of the watched ranges in `watchers`. The index isn't serialized, but is rebuilt on restore.
    spans: Spans,
}

impl From<Watchers<Scope>> for Watches {
    fn from(watchers: Watchers<Scope>) -> Self {
        let mut spans = Spans::default();
        for scope in watchers.scopes() {
            if let Scope::Span(span) = scope {
                spans.insert(span);
            }
        }
        Watches { watchers, spans }
    }
}

impl From<Watches> for Watchers<Scope> {
    fn from(watches: Watches) -> Self {
        watches.watchers
    }
}

/// Ignores `spans`, because it is derived from `watchers` and its shape depends on the order of changes.
impl PartialEq for Watches {
    fn eq(&self, other: &Self) -> bool {
        self.watchers == other.watchers
    }
}

impl Eq for Watches {}

impl Watches {
    pub(super) fn add(&mut self, watcher: Caller, scope: Scope) {
        if let Scope::Span(span) = &scope {
            self.spans.insert(span);
        }
        self.watchers.add(watcher, scope);
    }

    pub(super) fn remove(&mut self, watcher: Caller) {
        let scope = self.watchers.take(watcher);
        self.forget_unwatched(scope);
    }

    pub(super) fn list_in(&self, list: &mut Participants) {
        self.watchers.list_in(list);
    }

    pub(super) fn end_session(&mut self, session: SessionId) -> Slice {
        let (slice, scopes) = self.watchers.take_session(session);
        self.forget_unwatched(scopes);
        slice
    }

    pub(super) fn len(&self) -> usize {
        self.watchers.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Caller> + '_ {
        self.watchers.all()
    }

    fn tell(&mut self, cx: &mut Context<'_>, scopes: Vec<Scope>, event: &MapEvent) {
        let lost = self.watchers.tell_and_take(cx, scopes, event);
        self.forget_unwatched(lost);
    }

    /// Removes each range in `scopes` from the index if it no longer has any watches.
    fn forget_unwatched(&mut self, scopes: impl IntoIterator<Item = Scope>) {
        for scope in scopes {
            if let Scope::Span(span) = &scope
                && self.watchers.of_scope(scope.clone()).next().is_none()
            {
                self.spans.remove(span);
            }
        }
    }

    /// Returns every watched scope that contains at least one of `entries`. The result may also include
    /// scopes that nobody watches. To save time, this iterates over whichever is smaller: the set of entries
    /// or the set of watches.
    fn scopes_with(&self, entries: &Entries) -> Vec<Scope> {
        if entries.len() >= self.len() {
            let has_entry = |scope: &&Scope| match scope {
                Scope::All => true,
                Scope::Key(key) => entries.contains_key(key),
                Scope::Span(span) => entries.range(span, false).next().is_some(),
            };
            return self.watchers.scopes().filter(has_entry).cloned().collect();
        }
        let mut scopes = vec![Scope::All];
        let mut remaining = self.spans.clone();
        for (key, _) in entries.range(&Span::default(), false) {
            let mut found = Vec::new();
            remaining.containing(&key, &mut |span| found.push(span.clone()));
            for span in &found {
                remaining.remove(span);
            }
            scopes.extend(found.into_iter().map(Scope::Span));
            scopes.push(Scope::Key(key));
        }
        scopes
    }
}

/// Publishes a change to the clients that watch `key`. `before` and `now` are its old and new entries.
pub(super) fn changed(
    watchers: &mut Watches,
    cx: &mut Context<'_>,
    key: Bytes,
    before: Option<&Entry>,
    now: Option<Entry>,
) {
    if watchers.is_empty() {
        return;
    }
    let event = match (before.cloned(), now) {
        (None, None) => return,
        (None, Some(entry)) => MapEvent::Added { key: key.clone(), entry },
        (Some(old), Some(new)) => MapEvent::Updated { key: key.clone(), old, new },
        (Some(old), None) => MapEvent::Removed { key: key.clone(), old },
    };
    let mut scopes = Vec::new();
    watchers.spans.containing(&key, &mut |span| scopes.push(Scope::Span(span.clone())));
    scopes.extend([Scope::All, Scope::Key(key)]);
    watchers.tell(cx, scopes, &event);
}

/// Publishes `Cleared` to the clients that watch at least one of the removed entries, which are in `held`.
pub(super) fn cleared(watchers: &mut Watches, cx: &mut Context<'_>, held: &Entries) {
    if !held.is_empty() {
        watchers.tell(cx, watchers.scopes_with(held), &MapEvent::Cleared);
    }
}
