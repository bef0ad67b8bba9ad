//! Determines which features and code revisions a registry supports, and which feature versions (*levels*) a
//! request needs (M2, M3).

use atomix_protocol::envelope::Operation;
use atomix_protocol::feature::{Feature, Offer};
use atomix_protocol::stop::revision_of;
use atomix_protocol::{Index, SessionId};
use atomix_session::{Context as EntryContext, KindLevel, QueryContext as EntryQueryContext};
use bytes::Bytes;

use super::Registry;
use super::machine::Kind;
use crate::wire::fencing::innermost;
use crate::wire::idempotency::Keyed;
use crate::wire::request::{Query, Request};
use crate::wire::transaction::{Commit, EncodedOperation};

impl Registry {
    /// Makes the registry behave like an older binary, in which `level` is the highest operation number of
    /// the resource type `kind`.
    ///
    /// A `level` of zero removes the resource type, or the feature with that name, entirely.
    #[doc(hidden)]
    #[must_use]
    pub fn as_of(mut self, kind: &str, level: u16) -> Self {
        if level == 0 {
            self.kinds.remove(kind);
            self.lacking.extend(Feature::named(kind));
        }
        if let Some(kind) = self.kinds.get_mut(kind) {
            kind.level = level.min(kind.level);
        }
        let resources = self.state.resources.iter().filter(|(_, slot)| slot.kind == kind);
        for resource in Vec::from_iter(resources.map(|(resource, _)| *resource)) {
            let known = &mut self.state.resources[&resource].known;
            known.highest = level.min(known.highest);
        }
        self
    }

    /// Returns whether this registry supports a feature and has resource types that could use it.
    pub(crate) fn offers(&self, feature: Feature) -> bool {
        let has_use = match feature.offer() {
            Offer::Sessions => false,
            Offer::Registry => !self.kinds.is_empty(),
            Offer::OwnKinds => self.kinds.values().any(|kind| kind.revision.is_some()),
            Offer::UnwrittenKinds => self.kinds.values().any(|kind| kind.is_removed_unwritten),
        };
        has_use && !self.lacking.contains(&feature)
    }

    /// Returns whether a feature is enabled for the current log entry and offered by this registry.
    pub(crate) fn is_on(&self, cx: &EntryContext<'_>, feature: Feature) -> bool {
        cx.level(feature.name()) > 0 && self.offers(feature)
    }

    /// Returns the levels to report for code revisions and features. Each custom resource type reports its
    /// code revision, and each supported feature reports level 1.
    pub(super) fn revisions_and_features(&self) -> Vec<KindLevel> {
        let revision = |kind: &Kind| Some(KindLevel { kind: revision_of(kind.name), level: kind.revision? });
        let features = Feature::ALL.iter().filter(|feature| self.offers(**feature));
        let features = features.map(|feature| KindLevel { kind: feature.name().into(), level: 1 });
        self.kinds.values().filter_map(revision).chain(features).collect()
    }

    /// Returns whether `name` looks like the name of a feature or a code revision, rather than a resource
    /// type.
    ///
    /// Such a name can have a level. A logged request to open it would then stop every server, as if they
    /// were all missing a resource type (M2).
    pub(super) fn is_only_a_level(&self, name: &str) -> bool {
        let is_level = name.starts_with('(') || name.ends_with(&revision_of(""));
        is_level && !self.kinds.contains_key(name)
    }

    /// Returns the resource types and features that a request uses, each with the level that the request
    /// needs.
    pub(super) fn levels_of(&self, session: SessionId, request: &Request) -> Vec<KindLevel> {
        let of_call = |call: &EncodedOperation| self.level_of(session, call.operation, &call.body);
        let existence = |kind: &str| KindLevel { kind: kind.into(), level: 1 };
        match request {
            Request::Operation { operation, body, .. } => {
                Vec::from_iter(self.level_of(session, *operation, body))
            }
            Request::Open { open, .. }
            | Request::AnnounceFencing(open)
            | Request::AnnounceRemovals(open)
            | Request::Order(open) => vec![existence(&open.kind)],
            Request::Commit(open) => {
                let commit = Commit::decode(&open.configuration);
                let calls = commit.iter().flat_map(|commit| commit.queries().chain(commit.commands()));
                calls.filter_map(of_call).chain([existence(&open.kind)]).collect()
            }
            Request::Keyed(open) => {
                let inner = Keyed::decode(&open.configuration).and_then(|keyed| keyed.command);
                let levels = inner.map(|inner| self.levels_of(session, &Request::decode(&inner)));
                levels.into_iter().flatten().chain([existence(&open.kind)]).collect()
            }
            Request::Delegation(command) => self.levels_of_delegation(command),
            Request::Query(Query::Reading(reading)) => reading.queries().filter_map(of_call).collect(),
            Request::Query(Query::Support(query)) => query.calls().filter_map(of_call).collect(),
            Request::Delete(_) | Request::Resume(_) | Request::Query(_) | Request::Malformed => Vec::new(),
        }
    }

    fn level_of(&self, session: SessionId, operation: Operation, body: &Bytes) -> Option<KindLevel> {
        let resource = self.state.instance_of(session, operation.instance)?;
        let kind = match self.state.resources.get(&resource) {
            Some(slot) => slot.kind.into(),
            None => self.state.deleted_kinds.get(&resource)?.to_string(),
        };
        Some(KindLevel { kind, level: innermost(operation.number, body.clone()).0 })
    }

    /// Returns whether the cluster has enabled a query's operation, but this binary doesn't support it.
    pub(super) fn is_query_unsupported(&self, cx: &EntryQueryContext<'_>, operation: Operation) -> bool {
        let resource = self.state.instance_of(cx.session, operation.instance);
        let Some(slot) = resource.and_then(|resource| self.state.resources.get(&resource)) else {
            return false;
        };
        let known = self.kinds.get(slot.kind).map_or(0, |kind| kind.level);
        known < operation.number && operation.number <= cx.level(slot.kind)
    }

    /// Checks that this binary supports operation `number` of the resource type `kind`, which the cluster has
    /// enabled.
    ///
    /// Panics if it doesn't, because continuing would make this server's state diverge. The engine normally
    /// stops before it gets to such an entry (M2).
    pub(super) fn expect_known(&self, index: Index, kind: &str, level: u16, number: u16) {
        let known = self.kinds.get(kind).map_or(0, |kind| kind.level);
        assert!(
            number <= known,
            "log entry {index} uses operation {number} of a {kind}. The cluster has enabled {level} \
             operations for that type, but this binary supports only {known}; start this server with a \
             newer release"
        );
    }
}
