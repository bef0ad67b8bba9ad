//! The checks that the leader makes before it logs a delegated session's command. They determine which
//! permissions and feature versions the command needs, and how much it could grow the state.

use atomix_protocol::access::Right;
use atomix_protocol::envelope::{OpenResource, Operation};
use atomix_protocol::feature::Feature;
use atomix_protocol::{InstanceId, Sequence, SessionId};
use atomix_session::{Growth, KindLevel};
use bytes::Bytes;

use crate::server::registry::Registry;
use crate::server::registry::machine::Kind;
use crate::state::context::Caller;
use crate::state::size::Measure;
use crate::wire::delegation::{Action, Ask, Call, Command, Name};

impl Registry {
    /// Returns whether a command is allowed. `may` reports whether the sender has a permission at a path. The
    /// sender is the gateway's client, which uses the caller's credentials.
    pub(crate) fn allows_delegation(&self, may: &impl Fn(Right, &str) -> bool, command: &Command) -> bool {
        let Command::Act(key, action) = command else { return true };
        // Like any other session, a delegated session may continue only while it has read permission for
        // every resource that it has open. Check this only if the sender knows the session's secret, because
        // a rejection would reveal the resource's path.
        let is_own =
            self.state.delegations.get(key.session).is_some_and(|session| session.secret == key.secret);
        let may_go_on = || !is_own || self.opened_by(key.session).all(|slot| may(Right::Read, &slot.path));
        let may_call = |name: &Name, number: Option<u16>| {
            let kind =
                self.kind_at(name).filter(|kind| number.is_none_or(|number| !kind.is_for_readers(number)));
            may(kind.map_or(Right::Read, |kind| kind.right), &name.path)
        };
        match action {
            Action::Renew | Action::Listen(_) => may_go_on(),
            Action::Ask(ask, _) | Action::Contend(ask, _) => {
                let kind = self.kinds.get(ask.resource_kind.as_str());
                may(kind.map_or(Right::Write, |kind| kind.right), &ask.name.path) && may_go_on()
            }
            Action::Resume(name, ..) | Action::Watch(name, _) => may_call(name, None) && may_go_on(),
            Action::Extend(name, _, call) => may_call(name, Some(call.number)) && may_go_on(),
            Action::End { name, call: Some(call), .. } => may_call(name, Some(call.number)),
            Action::Close | Action::Abandon(..) | Action::Withdraw(_) | Action::End { call: None, .. } => {
                true
            }
        }
    }

    /// Returns the feature versions that a command needs. They cover its own features, and every
    /// operation that the session may apply for this command, now or later.
    pub(crate) fn levels_of_delegation(&self, command: &Command) -> Vec<KindLevel> {
        let enabled = |feature: &Feature| KindLevel { kind: feature.name().into(), level: 1 };
        let mut levels = Vec::from_iter(command.features().iter().map(enabled));
        let level = |kind: &str, call: &Call| KindLevel { kind: kind.into(), level: call.number };
        match command {
            Command::Act(_, Action::Ask(ask, _) | Action::Contend(ask, _)) => {
                let calls = [&ask.request, &ask.cancel, &ask.release].into_iter().chain(&ask.repeat);
                levels.extend(calls.map(|call| level(&ask.resource_kind, call)));
            }
            Command::Act(_, Action::End { name, call: Some(call), .. } | Action::Extend(name, _, call)) => {
                levels.extend(self.kind_at(name).map(|kind| level(kind.name, call)));
            }
            _ => {}
        }
        levels
    }

    /// Predicts how a command could affect the size of the state. A plain renewal never counts as adding
    /// data, because a holder must be able to renew its session even when the quota is reached.
    pub(crate) fn growth_by_delegation(&self, measure: Measure, command: &Command) -> Growth {
        let growth =
            |kind: Option<&Kind>, call: &Call| kind.map(|kind| (kind.growth)(call.number, &call.body));
        match command {
            Command::Delegate(_) => Growth::Reads,
            Command::Act(key, Action::Ask(ask, _) | Action::Contend(ask, _)) => {
                let session = self.state.delegations.get(key.session);
                let call = match session.and_then(|session| session.find(&ask.name)) {
                    Some(_) => ask.repeat.as_ref(),
                    None if measure == Measure::Memory && self.adds_memory(key.session, ask) => {
                        return Growth::Stores;
                    }
                    None => Some(&ask.request),
                };
                let growth = call.and_then(|call| growth(self.kinds.get(ask.resource_kind.as_str()), call));
                growth.filter(|growth| *growth != Growth::Frees).unwrap_or(Growth::Reads)
            }
            Command::Act(
                key,
                Action::End { name, number, call: Some(call), .. } | Action::Extend(name, number, call),
            ) => match growth(self.kind_at(name), call).unwrap_or(Growth::Frees) {
                Growth::Stores => {
                    self.growth_by_holder(measure, key.session, *number, call).unwrap_or(Growth::Stores)
                }
                declared => declared,
            },
            Command::Act(..) => Growth::Frees,
        }
    }

    /// Predicts the net growth from a call about the grant with this number, as for a client's own session. For
    /// example, a task's result may be smaller than the task that it replaces.
    fn growth_by_holder(
        &self,
        measure: Measure,
        session: SessionId,
        number: u64,
        call: &Call,
    ) -> Option<Growth> {
        let (instance, ..) =
            self.state.delegations.get(session)?.grants().find(|(.., grant)| grant.number == number)?;
        self.growth_by_operation(
            measure,
            session,
            Operation { instance, number: call.number },
            call.body.clone(),
        )
    }

    /// Returns whether a new request for a grant would add data that outlives its session.
    fn adds_memory(&self, session: SessionId, ask: &Ask) -> bool {
        let resource = self.state.paths.get(ask.name.path.as_str());
        let existing = resource.and_then(|id| self.state.resources.get(id)).map(|slot| slot.machine.clone());
        // If the resource doesn't exist yet, create a temporary one to make the prediction. This is cheap for
        // the types that support delegation.
        let kind = self.kinds.get(ask.resource_kind.as_str()).filter(|kind| kind.delegated.is_some());
        let machine = existing.or_else(|| (kind?.create)(&Bytes::new()).ok());
        let caller = Caller { session, instance: InstanceId(0), sequence: Sequence::ZERO };
        let Call { number, body } = &ask.request;
        let change = machine.and_then(|machine| machine.size_change(Measure::Memory, caller, *number, body));
        change.is_some_and(|change| change.after > change.before)
    }

    /// If a command would open a resource, returns the delegated session and the open request. They are
    /// needed to enforce the caller's limits.
    pub(crate) fn opening_by_delegation(&self, command: &Command) -> Option<(SessionId, OpenResource)> {
        let (Command::Act(key, _), Some(ask)) = (command, command.ask()) else { return None };
        let is_repeated =
            self.state.delegations.get(key.session).is_some_and(|it| it.find(&ask.name).is_some());
        (!is_repeated).then(|| (key.session, ask.opening()))
    }

    fn kind_at(&self, name: &Name) -> Option<&Kind> {
        let resource = self.state.paths.get(name.path.as_str())?;
        self.kinds.get(self.state.resources.get(resource)?.kind)
    }
}
