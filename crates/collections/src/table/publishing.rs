//! Finds the watches that a change of a table concerns, and publishes the event to them.

use atomix_resource::Context;
use atomix_resource::parts::Watchers;
use bytes::Bytes;

use super::entries::Entries;
use super::op::Scope;
use super::span::Span;
use crate::map::op::{Entry, MapEvent};

/// The watches of a table.
pub(super) type Watches = Watchers<Scope>;

/// Publishes the old and the new entry of a key to the clients that watch it.
pub(super) fn changed(
    watchers: &mut Watches,
    cx: &mut Context<'_>,
    key: Bytes,
    before: Option<Entry>,
    now: Option<Entry>,
) {
    if watchers.is_empty() {
        return;
    }
    let event = match (before, now) {
        (None, None) => return,
        (None, Some(entry)) => MapEvent::Added { key: key.clone(), entry },
        (Some(old), Some(new)) => MapEvent::Updated { key: key.clone(), old, new },
        (Some(old), None) => MapEvent::Removed { key: key.clone(), old },
    };
    let ranges = watchers.scopes_from(Scope::Span(Span::default()));
    let mut scopes: Vec<Scope> = ranges.filter(|scope| scope.covers(&key)).cloned().collect();
    scopes.extend([Scope::All, Scope::Key(key)]);
    watchers.tell(cx, scopes, &event);
}

/// Publishes the removal of all entries to the clients that watch one of them.
pub(super) fn cleared(watchers: &mut Watches, cx: &mut Context<'_>, held: &Entries) {
    let concerned = |scope: &&Scope| match scope {
        Scope::All => !held.is_empty(),
        Scope::Key(key) => held.contains_key(key),
        Scope::Span(span) => held.range(span).next().is_some(),
    };
    let scopes: Vec<Scope> = watchers.scopes().filter(concerned).cloned().collect();
    watchers.tell(cx, scopes, &MapEvent::Cleared);
}
