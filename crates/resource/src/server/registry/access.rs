//! Which right each command and query needs, and at which path.

use std::any::Any;
use std::cell::Cell;

use atomix_protocol::access::{AccessToken, Right};
use atomix_protocol::envelope::{Envelope, OpenReply, OpenResource, Operation, Sharing};
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{Index, InstanceId, ResourceId, SessionId, codec};
use atomix_session::{Access, Action, Scope, Usage};
use bytes::Bytes;

use super::machine::Kind;
use super::state::Slot;
use super::stopped::guarded;
use crate::server::registry::Registry;
use crate::state::permissions::{PATH, Permissions};
use crate::state::resource::Resource;
use crate::wire::path::counted_prefixes;
use crate::wire::receipts::Keyed;
use crate::wire::request::{Query, Request};
use crate::wire::transaction::support::SupportQuery;
use crate::wire::transaction::{Commit, EncodedOperation};

/// A configuration that does not decode. An opening with it finds a resource that exists, and creates none.
/// Servers of all releases apply it alike, because they read a configuration only to create a resource.
const NO_CONFIGURATION: Bytes = Bytes::from_static(&[0xff; 61]);

/// Returns the right and the path that a rule must cover. The rules themselves are for managers alone.
fn needed(right: Right, path: &str) -> (Right, &str) {
    if path == PATH { (Right::Manage, "/") } else { (right, path) }
}

impl Registry {
    pub(crate) fn permissions(&self) -> Option<&Permissions> {
        let machine: &dyn Any = &*self.state.resources.get(&self.state.permissions?)?.machine;
        machine.downcast_ref()
    }

    /// Returns the resource that a command will find. One of another kind does not count if it can go before
    /// the command is applied.
    fn existing(&self, open: &OpenResource) -> Option<ResourceId> {
        let resource = *self.state.paths.get(open.path.as_str())?;
        let kind = self.kinds.get(self.state.resources.get(&resource)?.kind)?;
        let may_go = kind.is_removed_unused || self.state.unwritten.contains(resource);
        (kind.name == open.kind || !may_go).then_some(resource)
    }

    /// Returns the right that creates a resource.
    fn right_to_create(&self, open: &OpenResource) -> Right {
        match self.kinds.get(open.kind.as_str()) {
            // A subscriber may come before the first publisher. It chooses no settings, and the resource goes
            // with it.
            Some(kind) if kind.is_removed_unused && !kind.has_settings && open.configuration.is_empty() => {
                Right::Read
            }
            Some(kind) => kind.right,
            None => Right::Write,
        }
    }

    /// Returns whether the resource exists, and an opening with [`NO_CONFIGURATION`] can't create it again if
    /// it goes meanwhile.
    fn can_only_find(&self, open: &OpenResource) -> bool {
        let creates = |kind: &Kind| matches!(guarded(|| (kind.create)(&NO_CONFIGURATION)), Ok(Ok(_)));
        self.existing(open).is_some() && !self.kinds.get(open.kind.as_str()).is_some_and(creates)
    }

    /// Returns whether a client has a right at a path.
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

    /// Returns whether the writers of a resource may wait for a client that can't change it.
    fn is_awaited_reader(&self, client: &str, kind: &str, path: &str) -> bool {
        self.kinds.get(kind).is_some_and(|kind| kind.confirms_delivery && !self.may(client, kind.right, path))
    }

    /// Counts the resources below the prefix of the rule that covers a client's opening. Without such a rule,
    /// it counts all resources.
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

    /// Decides about an action. `may` returns whether the client has a right at a path.
    fn allows_action(&self, may: impl Fn(Right, &str) -> bool, action: Action<'_>) -> bool {
        match action {
            Action::Connect => true,
            Action::Command(session, body) => self.allows_body(may, session, body, false),
            Action::Query(session, body) => self.allows_body(may, session, body, true),
            Action::Events(session) => self.opened_by(session).all(|slot| may(Right::Read, &slot.path)),
            // `Manage`, and each action of a later version.
            _ => may(Right::Manage, "/"),
        }
    }

    /// Decides about an operation of an open resource.
    fn allows_operation(
        &self,
        may: &impl Fn(Right, &str) -> bool,
        session: SessionId,
        operation: Operation,
        is_query: bool,
    ) -> bool {
        // A client can guess the id of an instance whose opening is not applied yet. Its path is still
        // unknown.
        let Some(resource) = self.state.instance_of(session, operation.instance) else { return false };
        // The reply only reports the deletion.
        let Some(slot) = self.state.resources.get(&resource) else { return true };
        let Some(kind) = self.kinds.get(slot.kind) else { return false };
        let reads = is_query || kind.is_for_readers(operation.number);
        may(if reads { Right::Read } else { kind.right }, &slot.path)
    }

    /// Decides about the body of a command or query. `may` returns whether the client has a right at a path.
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
            // An announcement names a path that its client has open.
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
                    // A turn delays writers, so only a writer may take one.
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
                // The leader leaves out the sessions that the client may not see.
                Query::Sessions | Query::Delivered | Query::Kind => is_query,
            },
            Request::Malformed => false,
        }
    }
}

impl Access for Registry {
    fn version(&self) -> Index {
        self.permissions().map_or(Index::ZERO, |permissions| permissions.changed)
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
        // The decision tries the least right last.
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
        // No resource has the path `/`. Only a backup asks for it, to learn the latest index.
        if let Action::Query(_, body) = action
            && matches!(Request::decode(body), Request::Query(Query::Exists(path)) if path == "/")
        {
            return Some(MissingRight::new(client, Right::Manage, "/"));
        }
        // The kind is the one in the request, so the answer does not reveal what is at the path.
        if missing.right() == Right::Read
            && let Action::Command(_, body) = action
            && let Request::Open { open, .. } = Request::decode(body)
            && let Some(kind) = self.kinds.get(open.kind.as_str())
        {
            return Some(missing.with_right_to_change(kind.right));
        }
        Some(missing)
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
        // An operator must be able to add rules to a cluster that a client has filled.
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
