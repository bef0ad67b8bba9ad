//! Determines which permission each command and query needs, and at which path.

use std::any::Any;
use std::cell::Cell;

use atomix_protocol::access::{AccessToken, Right};
use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Operation, Sharing};
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{EntryNumber, InstanceId, ResourceId, SessionId, codec};
use atomix_session::{Access, Action, Scope, Usage};
use bytes::Bytes;

use super::machine::Kind;
use super::state::Slot;
use super::stopped::guarded;
use crate::server::registry::Registry;
use crate::state::permissions::{PATH, Permissions};
use crate::state::resource::Resource;
use crate::wire::idempotency::Keyed;
use crate::wire::path::{counted_prefixes, is_below};
use crate::wire::request::{Query, Request};
use crate::wire::transaction::support::SupportQuery;
use crate::wire::transaction::{Commit, EncodedOperation};

/// A configuration that can't be decoded. An open request that carries it can open an existing resource, but
/// can't create one.
///
/// Servers of all releases apply such a request the same way, because they ignore an invalid configuration
/// unless they are creating a resource.
const NO_CONFIGURATION: Bytes = Bytes::from_static(&[0xff; 61]);

/// Returns the permission and path that an ACL rule must cover. Any access to the rules themselves requires
/// `manage` permission on `/`.
fn needed(right: Right, path: &str) -> (Right, &str) {
    if path == PATH { (Right::Manage, "/") } else { (right, path) }
}

impl Registry {
    pub(crate) fn permissions(&self) -> Option<&Permissions> {
        let machine: &dyn Any = &*self.state.resources.get(&self.state.permissions?)?.machine;
        machine.downcast_ref()
    }

    /// Returns the existing resource that an open request is expected to find. If that resource has a
    /// different type and might be removed automatically before the request is applied, returns `None`.
    fn existing(&self, open: &OpenResource) -> Option<ResourceId> {
        let resource = *self.state.paths.get(open.path.as_str())?;
        let kind = self.kinds.get(self.state.resources.get(&resource)?.kind)?;
        let may_go = kind.is_removed_unused || self.state.unwritten.contains(resource);
        (kind.name == open.kind || !may_go).then_some(resource)
    }

    /// Returns the permission that is needed to create the resource in an open request.
    fn right_to_create(&self, open: &OpenResource) -> Right {
        match self.kinds.get(open.kind.as_str()) {
            // A subscriber may open a topic before the first publisher does. Read permission is enough to
            // create such a resource, because it has no settings to choose and is removed once it is unused.
            Some(kind) if kind.is_removed_unused && !kind.has_settings && open.configuration.is_empty() => {
                Right::Read
            }
            Some(kind) => kind.right,
            None => Right::Write,
        }
    }

    /// Returns whether an open request with [`NO_CONFIGURATION`] would find an existing resource and could
    /// never create one. This matters because the resource may be removed before the request is applied.
    fn can_only_find(&self, open: &OpenResource) -> bool {
        let creates = |kind: &Kind| matches!(guarded(|| (kind.create)(&NO_CONFIGURATION)), Ok(Ok(_)));
        self.existing(open).is_some() && !self.kinds.get(open.kind.as_str()).is_some_and(creates)
    }

    /// Returns whether a client has a permission at a path.
    fn may(&self, client: &str, right: Right, path: &str) -> bool {
        let (right, path) = needed(right, path);
        self.permissions().is_some_and(|permissions| permissions.prefix_for(client, right, path).is_some())
    }

    /// Returns the resources that a session has open.
    pub(crate) fn opened_by(&self, session: SessionId) -> impl Iterator<Item = &Slot> {
        let opened = self.state.opened.range((session, ResourceId(0), InstanceId(0))..);
        let opened = opened.take_while(move |(owner, ..)| *owner == session);
        opened.filter_map(|(_, resource, _)| self.state.resources.get(resource))
    }

    /// Returns whether a client has no permission to change a resource, but could still delay the resource's
    /// writers by not acknowledging events.
    fn is_awaited_reader(&self, client: &str, kind: &str, path: &str) -> bool {
        self.kinds.get(kind).is_some_and(|kind| kind.confirms_delivery && !self.may(client, kind.right, path))
    }

    /// Finds the ACL rule that allows a client's open request, and counts the resources below that rule's
    /// prefix. If there is no such rule, counts all resources.
    fn resources_under_rule(&self, client: &str, open: &OpenResource) -> u64 {
        let right_of_kind = self.kinds.get(open.kind.as_str()).map_or(Right::Write, |kind| kind.right);
        let prefix_for = |right| self.permissions()?.prefix_for(client, right, &open.path);
        let prefix = prefix_for(right_of_kind).or_else(|| prefix_for(Right::Read));
        let Some(prefix) = prefix.filter(|prefix| *prefix != "/") else {
            return self.state.resources.len() as u64;
        };
        let below = format!("{prefix}/");
        let counted = counted_prefixes(&below).last();
        counted.and_then(|prefix| self.state.below.get(prefix)).copied().unwrap_or(0)
    }

    /// Returns the permission that a session's client needs to keep using a resource that it has open (A2).
    fn right_to_stay(&self, session: SessionId, slot: &Slot) -> Right {
        let kind = slot.machine.takes_part(session).then(|| self.kinds.get(slot.kind)).flatten();
        kind.map_or(Right::Read, |kind| kind.right)
    }

    /// Returns whether an action is allowed. `may` reports whether the client has a permission at a path.
    fn allows_action(&self, may: impl Fn(Right, &str) -> bool, action: Action<'_>) -> bool {
        match action {
            Action::Connect => true,
            Action::Command(session, body) => self.allows_body(may, session, body, false),
            Action::Query(session, body) => self.allows_body(may, session, body, true),
            Action::Events(session) => {
                self.opened_by(session).all(|slot| may(self.right_to_stay(session, slot), &slot.path))
            }
            // This covers `Manage` and any action that is added in the future.
            _ => may(Right::Manage, "/"),
        }
    }

    /// Returns whether an operation on an open resource is allowed.
    fn allows_operation(
        &self,
        may: &impl Fn(Right, &str) -> bool,
        session: SessionId,
        operation: Operation,
        is_query: bool,
    ) -> bool {
        // Reject unknown instances. A client could guess the ID of an instance whose open request isn't
        // applied yet, and there is no path to check in that case.
        let Some(resource) = self.state.instance_of(session, operation.instance) else { return false };
        // An operation on a deleted resource is harmless, because its response only reports the deletion.
        let Some(slot) = self.state.resources.get(&resource) else { return true };
        let Some(kind) = self.kinds.get(slot.kind) else { return false };
        may(kind.right_for(operation.number, is_query), &slot.path)
    }

    /// Returns whether an encoded command or query is allowed. `may` reports whether the client has a
    /// permission at a path.
    fn allows_body(
        &self,
        may: impl Fn(Right, &str) -> bool,
        session: SessionId,
        body: &Bytes,
        is_query: bool,
    ) -> bool {
        match Request::decode(body) {
            Request::Operation { operation, .. } => self.allows_operation(&may, session, operation, is_query),
            Request::Open { open, .. } if open.kind == Permissions::KIND => may(Right::Manage, PATH),
            // An announcement contains the path of a resource that the client has open, so check it like a
            // request to open that path.
            Request::Open { open, .. } | Request::AnnounceFencing(open) | Request::AnnounceRemovals(open) => {
                may(self.right_to_create(&open), &open.path)
                    || (may(Right::Read, &open.path) && self.can_only_find(&open))
            }
            Request::Delete(delete) => may(Right::Manage, &delete.path),
            Request::Resume(resume) => may(Right::Manage, &resume.path),
            Request::Order(open) => may(Right::Manage, &open.path),
            Request::Commit(open) => Commit::decode(&open.configuration).is_some_and(|commit| {
                let allows = |call: &EncodedOperation, is_query| {
                    self.allows_operation(&may, session, call.operation, is_query)
                };
                let may_change = |call: &EncodedOperation| {
                    self.slot_of(session, call).is_none_or(|slot| {
                        self.kinds.get(slot.kind).is_some_and(|kind| may(kind.right, &slot.path))
                    })
                };
                commit.queries().all(|query| allows(query, true))
                    && commit.commands().all(|command| allows(command, false))
                    && (!commit.acts_for_others() || commit.commands().all(may_change))
            }),
            Request::Keyed(open) => {
                Keyed::decode(&open.configuration).is_some_and(|keyed| match &keyed.command {
                    Some(command) => self.allows_body(may, session, command, false),
                    None => may(Right::Write, &open.path),
                })
            }
            Request::Delegation(command) => !is_query && self.allows_delegation(&may, &command),
            Request::Query(query) => match query {
                Query::Exists(path) => may(Right::Read, &path),
                Query::List(list) => may(Right::Read, &list.under),
                Query::Sizes(list) => may(Right::Read, &list.under),
                Query::Reading(reading) => {
                    reading.queries().all(|query| self.allows_operation(&may, session, query.operation, true))
                }
                Query::Support(query) => {
                    // A reservation delays writers, so reservation queries need the same permission as a
                    // command. Snapshot queries need only read permission.
                    let reads =
                        matches!(query, SupportQuery::TakeSnapshot(_) | SupportQuery::ReadSnapshot { .. });
                    is_query
                        && query
                            .calls()
                            .all(|call| self.allows_operation(&may, session, call.operation, reads))
                }
                Query::Progress(progress) => may(Right::Manage, progress.path()),
                Query::Troubles(_) => is_query && may(Right::Read, "/"),
                Query::Participants(list) => {
                    is_query && list.selection.path().is_none_or(|path| may(Right::Read, path))
                }
                // The leader filters the session list down to the sessions that the client may see.
                Query::Sessions | Query::Delivered | Query::Kind => is_query,
            },
            Request::Malformed => false,
        }
    }
}

impl Access for Registry {
    fn version(&self) -> EntryNumber {
        self.permissions()
            .map_or(EntryNumber::ZERO, |permissions| EntryNumber::from_application(permissions.changed))
    }

    fn has_rules(&self) -> bool {
        self.permissions().is_some_and(Permissions::has_rules)
    }

    fn client_of(&self, token: &AccessToken) -> Option<&str> {
        self.permissions()?.client_of(token)
    }

    // Implements A1 of protocol/access.md.
    fn allows(&self, client: &str, action: Action<'_>) -> bool {
        let Some(permissions) = self.permissions() else { return false };
        let may = |right, path: &str| self.may(client, right, path);
        !permissions.rules_of(client).is_empty() && self.allows_action(may, action)
    }

    fn missing_right(&self, client: &str, action: Action<'_>) -> Option<MissingRight> {
        // If several permissions would allow the action, the checks try the weakest one last. That is the one
        // to report, so remember the last permission that was missing.
        let last = Cell::new(None);
        let may = |right, path: &str| {
            let has = self.may(client, right, path);
            if !has {
                let (right, path) = needed(right, path);
                last.set(Some(MissingRight::new(client, right, path)));
            }
            has
        };
        if self.allows_action(may, action) {
            return None;
        }
        let missing = last.into_inner()?;
        // No resource can have the path `/`. The only reason to query that path is to get the latest log
        // index for a backup, so report the permission that a backup needs.
        if let Action::Query(_, body) = action
            && matches!(Request::decode(body), Request::Query(Query::Exists(path)) if path == "/")
        {
            return Some(MissingRight::new(client, Right::Manage, "/"));
        }
        // Use the resource type from the request, so that the response doesn't reveal what is at the path.
        if missing.right() == Right::Read
            && let Action::Command(_, body) = action
            && let Request::Open { open, .. } = Request::decode(body)
            && let Some(kind) = self.kinds.get(open.kind.as_str())
        {
            return Some(missing.with_right_to_change(kind.right));
        }
        Some(missing)
    }

    fn folders_of(&self, client: &str, most: usize) -> Vec<String> {
        let mut folders = Vec::<String>::new();
        // Every permission includes `read`, and the rules are sorted so that a folder precedes those below it.
        for rule in self.permissions().map_or(&[][..], |permissions| permissions.rules_of(client)) {
            if folders.len() < most && !folders.iter().any(|folder| is_below(&rule.prefix, folder)) {
                folders.push(rule.prefix.clone());
            }
        }
        folders
    }

    fn is_for_readers(&self, session: SessionId, command: &Bytes) -> bool {
        let operation = match Request::decode(command) {
            Request::Operation { operation, .. } => operation,
            Request::Delegation(command) => return command.keeps_or_frees(),
            _ => return false,
        };
        let resource = self.state.instance_of(session, operation.instance);
        let kind = resource.and_then(|resource| self.kinds.get(self.state.resources.get(&resource)?.kind));
        kind.is_some_and(|kind| kind.is_for_readers(operation.number))
    }

    fn usage(&self, client: &str, session: SessionId, command: &Bytes) -> Option<Usage> {
        let (session, open) = match Request::decode(command) {
            Request::Open { open, .. } => (session, open),
            Request::Delegation(command) => self.opening_by_delegation(&command)?,
            _ => return None,
        };
        let found = self.existing(&open);
        let is_open = open.sharing == Sharing::Shared
            && found.is_some_and(|found| self.state.shared.contains_key(&(session, found)));
        let handles =
            if is_open { None } else { Some(self.state.handles.get(&session).copied().unwrap_or(0)) };
        // Exempt the ACL resource, so that an operator can add rules even after a client has used up the
        // limit.
        let adds_resource = found.is_none() && open.path != PATH;
        let resources = if adds_resource { Some(self.resources_under_rule(client, &open)) } else { None };
        Some(Usage { handles, resources })
    }

    fn confine(&self, client: &str, command: &Bytes) -> Option<Bytes> {
        let (Request::Open { open, .. } | Request::AnnounceFencing(open) | Request::AnnounceRemovals(open)) =
            Request::decode(command)
        else {
            return None;
        };
        if self.may(client, self.right_to_create(&open), &open.path) {
            return None;
        }
        Some(Envelope::Open(OpenResource { configuration: NO_CONFIGURATION, ..open }).encode())
    }

    fn is_refusal(&self, reply: &Bytes) -> bool {
        codec::from_bytes(reply) == Ok(OpenReply::BadConfiguration)
    }

    // Implements A9 of protocol/access.md.
    fn hides_events(&self, client: &str, instance: InstanceId) -> bool {
        let resource = self.state.instances.get(&instance).map(|instance| instance.resource);
        let Some(slot) = resource.and_then(|resource| self.state.resources.get(&resource)) else {
            return false;
        };
        let is_hidden =
            |kind: &Kind| kind.only_for_readers.is_some() && !self.may(client, kind.right, &slot.path);
        self.kinds.get(slot.kind).is_some_and(is_hidden)
    }

    // Implements A5 of protocol/access.md.
    fn only_reads(&self, client: &str, scope: Scope<'_>) -> bool {
        match scope {
            Scope::Cluster => self.permissions().is_some_and(|permissions| {
                permissions.rules_of(client).iter().all(|rule| rule.right == Right::Read)
            }),
            Scope::Opening(command) => {
                let Request::Open { open, .. } = Request::decode(command) else { return false };
                self.may(client, Right::Read, &open.path)
                    && self.is_awaited_reader(client, &open.kind, &open.path)
            }
            Scope::Session(session) => {
                self.opened_by(session).any(|slot| self.is_awaited_reader(client, slot.kind, &slot.path))
            }
            Scope::Instance(instance) => {
                let resource = self.state.instances.get(&instance).map(|instance| instance.resource);
                let slot = resource.and_then(|resource| self.state.resources.get(&resource));
                let needed = slot.and_then(|slot| Some((self.kinds.get(slot.kind)?.right, &*slot.path)));
                let (right, path) = needed.unwrap_or((Right::Manage, "/"));
                !self.may(client, right, path)
            }
            _ => false,
        }
    }
}
