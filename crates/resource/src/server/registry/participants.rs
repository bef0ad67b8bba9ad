//! Lists the *participants* of resources, which are the sessions that hold, wait for or watch them.

use std::collections::BTreeMap;
use std::ops::Bound;

use atomix_protocol::overview::{ListParticipants, Position, Role, Selection};
use atomix_protocol::{Index, InstanceId, ResourceId, SessionId};
use atomix_session::{Participants, ResourceParticipants};

use super::state::State;
use super::stopped::guarded;
use crate::server::revocation::Revocations;
use crate::state::resource::kind_name;

impl State {
    /// Returns the holders, waiters and watchers of each resource that the query selects. The list starts at
    /// the position that the query specifies.
    pub(crate) fn participants<'a>(
        &'a self,
        ListParticipants { selection, from, .. }: &ListParticipants,
    ) -> Box<dyn Iterator<Item = ResourceParticipants<'a>> + 'a> {
        let mut revoked = self.revocations.revoked_tokens();
        // These resources mark their revoked grants themselves.
        revoked.retain(|(resource, _), _| !self.revokes_singly(*resource));
        Box::new(
            self.select(selection, from).map(move |found| mark_revoked(found, &revoked, &self.revocations)),
        )
    }

    fn select<'a>(
        &'a self,
        selection: &Selection,
        from: &Position,
    ) -> Box<dyn Iterator<Item = ResourceParticipants<'a>> + 'a> {
        let of_all = |resource| self.ask(resource, None);
        match selection {
            Selection::Below(under) => Box::new(self.resources_below(under, &from.path).filter_map(of_all)),
            Selection::At(path) | Selection::Awaited(path) => {
                Box::new(self.paths.get(path.as_str()).copied().and_then(of_all).into_iter())
            }
            &Selection::Session(session) => {
                let resources = self.resources_of(session, from.resource);
                Box::new(resources.filter_map(move |resource| self.ask(resource, Some(session))))
            }
            _ => Box::new(std::iter::empty()),
        }
    }

    /// Returns the resources at and below the path `under`, starting at the path `first`.
    fn resources_below<'a>(&'a self, under: &str, first: &str) -> impl Iterator<Item = ResourceId> + use<'a> {
        let under = under.trim_end_matches('/');
        let prefix = format!("{under}/");
        let itself = self.paths.get(under).filter(|_| first <= under);
        let from = Bound::Included(first.max(&prefix));
        let behind = self.paths.range::<_, str>((from, Bound::Unbounded));
        let below = behind.take_while(move |(path, _)| path.starts_with(&prefix));
        itself.into_iter().chain(below.map(|(_, resource)| resource)).copied()
    }

    /// Returns the resources that a session has open, without duplicates, starting at the ID `first`.
    fn resources_of(&self, session: SessionId, first: ResourceId) -> impl Iterator<Item = ResourceId> {
        let opened = self.opened.range((session, first, InstanceId(0))..);
        let resources =
            opened.take_while(move |(owner, ..)| *owner == session).map(|(_, resource, _)| *resource);
        let mut last = None;
        resources.filter(move |resource| last.replace(*resource) != Some(*resource))
    }

    fn ask(&self, resource: ResourceId, only: Option<SessionId>) -> Option<ResourceParticipants<'_>> {
        let slot = self.resources.get(&resource)?;
        let mut list = only.map_or_else(Participants::default, Participants::of_session);
        // This call can't change the state, so a panic doesn't stop the resource. Keep the partial list.
        let _ = guarded(|| slot.machine.participants(&mut list));
        Some(ResourceParticipants::new(resource, &slot.path, kind_name(slot.kind), list))
    }
}

/// Flags revoked grants, as well as the grants and waiting requests of expelled sessions. The resource can't
/// do this itself, because only the registry tracks grace periods and expulsions.
fn mark_revoked<'a>(
    mut found: ResourceParticipants<'a>,
    revoked: &BTreeMap<(ResourceId, SessionId), Index>,
    revocations: &Revocations,
) -> ResourceParticipants<'a> {
    for entry in &mut found.entries {
        let through = revoked.get(&(found.resource, entry.session));
        entry.is_revoked |= entry.token.zip(through).is_some_and(|(token, through)| token <= *through);
        entry.is_revoked |= entry.role != Role::Watcher && revocations.is_expelled(entry.session);
    }
    found
}
