//! [`Invariant::LockExclusion`]: two clients never believe that they hold the same lock at the same time.
//!
//! Similarly, clients together never hold more of a resource, such as a semaphore's permits, than it offers.

use atomix_protocol::client::EndReason;
use atomix_resource::fencing::FencingToken;
use atomix_session::core::Core;

use crate::sim::checks::{Check, Invariant};
use crate::sim::history::inspection;
use crate::sim::history::session_model::Model;
use crate::sim::nodes::client::Client;
use crate::sim::run::settings::Time;
use crate::sim::workload::kinds::Kinds;
use crate::sim::workload::programs::Share;

impl Client {
    /// Why a committed entry has ended the session.
    pub(crate) fn end_reason(&self, model: &Model) -> Option<EndReason> {
        self.record(model)?.ended.map(|(_, reason)| reason)
    }

    /// Whether the session is certainly still open.
    fn is_promised(&self, now: Time, model: &Model) -> bool {
        let Some(until) = self.session.id.and(self.ask_core(Core::valid_until)) else { return false };
        let taken_over = self.end_reason(model) == Some(EndReason::TakenOver);
        // A client that takes over a session confirms that its last process is dead. After a restore, the
        // grants of the undone history are unknown.
        self.clock.read(now) < until && !taken_over && !self.session.ahead && !self.is_over()
    }

    /// The locks that the client holds.
    fn counts_on(&self) -> impl Iterator<Item = FencingToken> + '_ {
        let of_workloads = self.application.iter().flat_map(|program| program.board.borrow().held.clone());
        self.contender.guards().chain(of_workloads)
    }

    /// The shares of resources that the client holds.
    fn shares(&self) -> impl Iterator<Item = Share> + '_ {
        self.application.iter().flat_map(|program| program.board.borrow().shares.clone())
    }

    /// An expelled session has not expired while the validity lasts that its client had last.
    fn check_expelled(&self, now: Time, model: &Model) -> Check {
        let Some((session, _)) = self.expelled.filter(|(_, until)| self.clock.read(now) < *until) else {
            return Ok(());
        };
        let ended = model.sessions.get(&session).and_then(|record| record.ended);
        let expired = matches!(ended, Some((_, EndReason::Expired)));
        check!(
            Invariant::LockExclusion,
            !expired,
            "counts on the expelled session {session}, which has expired"
        )
    }

    /// A valid session has not expired, and each lock that the client holds is granted to it.
    pub(crate) fn check_promises(&self, now: Time, model: &Model) -> Check {
        self.check_expelled(now, model)?;
        let Some(session) = self.session.id.filter(|_| self.is_promised(now, model)) else { return Ok(()) };
        let expired = self.end_reason(model) == Some(EndReason::Expired);
        check!(Invariant::LockExclusion, !expired, "counts on session {session}, which has expired")?;
        for held in self.counts_on() {
            let lock = self.session.handles.values().find(|at| at.resource == held.lock);
            let Some(lock) = lock else { continue };
            let reference = &model.reference;
            // The query of today's lock does not show a holder whose grant is revoked.
            let revoked = || {
                reference.lock_of(lock.instance).filter(|(_, kinds)| *kinds == Kinds::Current)?;
                inspection::holder(&reference.registry, &lock.place.path())
            };
            let holder = reference.holder(session, lock.instance).or_else(revoked);
            let is_holder = holder == Some((session, held.token));
            check!(
                Invariant::LockExclusion,
                is_holder,
                "counts on {held:?} in session {session}, but the holder is {holder:?}"
            )?;
        }
        Ok(())
    }
}

/// No two clients hold the same lock, and their shares do not exceed the resource.
pub(crate) fn check_exclusive(clients: &[Client], number: usize, now: Time, model: &Model) -> Check {
    let promised = |client: &&Client| client.is_promised(now, model);
    let Some(client) = clients.get(number).filter(promised) else { return Ok(()) };
    for own in client.counts_on() {
        let others = clients.iter().filter(|other| other.number != number).filter(promised);
        let twice = others.flat_map(Client::counts_on).find(|theirs| theirs.lock == own.lock);
        check!(
            Invariant::LockExclusion,
            twice.is_none(),
            "counts on {own:?}, and another client on {twice:?}"
        )?;
    }
    for own in client.shares() {
        let all = clients.iter().filter(promised).flat_map(Client::shares);
        let all: Vec<Share> = all.filter(|share| share.path == own.path).collect();
        let sum: u64 = all.iter().map(|share| u64::from(share.part)).sum();
        check!(
            Invariant::LockExclusion,
            sum <= u64::from(own.whole),
            "clients count on all of these: {all:?}"
        )?;
    }
    Ok(())
}
