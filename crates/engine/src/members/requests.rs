//! Holds each requested membership change until the leader has heard from the servers that it depends on
//! (R7).
//!
//! A server that just stopped still appears to be responding for one election timeout, and a change that
//! depended on it could cost the cluster its quorum. Each request therefore waits for the responses to a
//! heartbeat round that starts after the request arrives.

use atomix_protocol::change::{Change, ChangeRefused, Plan};
use atomix_protocol::client::{ClientResponse, ManageOutcome, Managed};
use atomix_protocol::{Address, EntryId, LinkId, LocalTime, Round, Term};
use atomix_raft::Role;

use super::{Members, OperatorRequest, joins, retired};
use crate::autopilot::policy::Step;
use crate::autopilot::{self, removal};
use crate::node::Node;
use crate::output::Notice;
use crate::reports::audit::{self, begun_or_refused, change_in_words};
use crate::reports::vacancies;

/// A requested membership change that hasn't been started or rejected yet.
#[derive(Debug)]
pub(super) struct ChangeRequest {
    change: Change,
    pub(super) purpose: Purpose,
    /// The term and number of the first heartbeat round that started after the request arrived.
    round: (Term, Round),
    /// The deadline for responses to the heartbeat round. After it, the leader decides without the missing
    /// responses.
    deadline: LocalTime,
}

/// Who requested a change, and why.
#[derive(Debug)]
pub(super) enum Purpose {
    /// An operator wants a preview of the change.
    Plan { link: LinkId, ticket: u64 },
    /// An operator wants to make the change.
    Change { link: LinkId, ticket: u64 },
    /// The server at this address wants to join or be promoted.
    Join { link: LinkId, address: Address },
    /// The leader's role policy proposed the change.
    Step(Step),
}

impl Purpose {
    /// Returns the connection that the request arrived on.
    pub(super) fn link(&self) -> Option<LinkId> {
        match self {
            Purpose::Plan { link, .. } | Purpose::Change { link, .. } | Purpose::Join { link, .. } => {
                Some(*link)
            }
            Purpose::Step(_) => None,
        }
    }
}

impl ChangeRequest {
    /// Returns the plan for the change, or `None` while more responses to the round could alter the decision
    /// (R7).
    ///
    /// An error rejects the request even if Raft, judging by older responses, would accept it.
    fn verdict(&self, node: &Node) -> Option<Result<Plan, ChangeRefused>> {
        let (term, round) = self.round;
        let Some(raft) = node.raft.as_ref().filter(|raft| raft.role() == Role::Leader && raft.term() == term)
        else {
            return Some(Err(ChangeRefused::NotLeader { leader: node.leader_address() }));
        };
        let heard = raft.plan_since(node.now, &self.change, round);
        let presumed = raft.plan(node.now, &self.change);
        let is_late = self.deadline <= node.now;
        let is_operator = matches!(self.purpose, Purpose::Plan { .. } | Purpose::Change { .. });
        let lacks_answers = matches!(
            presumed.refused,
            Some(ChangeRefused::NoQuorum { .. } | ChangeRefused::NotCaughtUp { .. })
        );
        // Don't reject a change right after an election, when the leader simply hasn't heard from enough
        // followers yet.
        let is_early =
            (lacks_answers && raft.awaits_first_answers(node.now)) || node.unnoted_configuration().is_some();
        match self.purpose {
            _ if is_operator && is_early && !is_late => None,
            // A preview also reports how many voters are responding, so it waits for all of them.
            Purpose::Plan { .. } => (heard == presumed || is_late).then_some(Ok(heard)),
            _ if heard.refused == presumed.refused => Some(Ok(heard)),
            _ => heard.refused.filter(|_| is_late).map(Err),
        }
    }
}

impl Members {
    /// Queues a membership change and starts a heartbeat round for it. A change that doesn't affect the
    /// voters is decided without waiting for the round.
    pub(super) fn request(&mut self, node: &mut Node, mut change: Change, purpose: Purpose) {
        if matches!(purpose, Purpose::Plan { .. } | Purpose::Change { .. }) {
            autopilot::pass_only_vote(node, &self.presences, &mut change);
        }
        let now = node.now;
        let round = node.raft.as_mut().and_then(|raft| Some((raft.term(), raft.begin_round(now).ok()?)));
        let deadline = now + node.options.raft.election_timeout.1;
        // If this server isn't the leader, the request is rejected immediately, so the round doesn't matter.
        self.requests.push(ChangeRequest { change, purpose, round: round.unwrap_or_default(), deadline });
        self.decide_requests(node);
    }

    pub(crate) fn request_step(&mut self, node: &mut Node, change: Change, step: Step) {
        self.request(node, change, Purpose::Step(step));
    }

    pub(crate) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Starts or rejects each queued change for which the leader has enough responses.
    pub(crate) fn decide_requests(&mut self, node: &mut Node) {
        for request in core::mem::take(&mut self.requests) {
            // The requester disconnected. Nothing was logged yet, so the request can simply be dropped.
            if request.purpose.link().is_some_and(|link| node.links.link(link).is_none()) {
                continue;
            }
            match request.verdict(node) {
                Some(plan) => self.decide(node, request, plan),
                None => self.requests.push(request),
            }
        }
    }

    fn decide(&mut self, node: &mut Node, request: ChangeRequest, plan: Result<Plan, ChangeRefused>) {
        let ChangeRequest { change, purpose, .. } = request;
        let (link, ticket, outcome) = match purpose {
            Purpose::Plan { link, ticket } => {
                let departed = node.roster.departed_with(&change).map(ChangeRefused::AlreadyMember);
                let plan = plan.map(|plan| Plan { refused: plan.refused.clone().or(departed), ..plan });
                (
                    link,
                    ticket,
                    plan.map(Box::new).map_or_else(ManageOutcome::ChangeRefused, ManageOutcome::Planned),
                )
            }
            Purpose::Change { link, ticket } => {
                let started = plan.and_then(|_| start_for_operator(node, &change));
                // Don't audit these rejections, because the client retries the same request after them.
                if !matches!(started, Err(ChangeRefused::NotLeader { .. } | ChangeRefused::NotEstablished)) {
                    audit::report(
                        node,
                        link,
                        "member-change",
                        change_in_words(&change),
                        begun_or_refused(&started),
                    );
                }
                match started {
                    Ok(EntryId { term, index }) => {
                        return self.changes.push(OperatorRequest { link, ticket, term, awaits: index });
                    }
                    Err(refused) => (link, ticket, ManageOutcome::ChangeRefused(refused)),
                }
            }
            // A rejected step can be dropped, because the policy will propose it again if it is still due.
            Purpose::Step(_) if plan.is_err() => return,
            Purpose::Step(step) => return start_step(node, &change, step),
            Purpose::Join { link, address } => {
                let started = plan.and_then(|_| start(node, &change));
                if started.is_ok() {
                    audit::report(
                        node,
                        link,
                        "member-join",
                        change_in_words(&change),
                        begun_or_refused(&started),
                    );
                }
                return joins::report(node, link, address, &change, started);
            }
        };
        node.respond(link, ClientResponse::Managed(Managed { ticket, outcome }));
    }

    pub(super) fn next_request_deadline(&self) -> Option<LocalTime> {
        self.requests.first().map(|request| request.deadline)
    }
}

/// Starts a membership change that the role policy proposed. Unlike an operator's change, this doesn't retire
/// a removed member's address, because an automatically removed member may rejoin.
fn start_step(node: &mut Node, change: &Change, step: Step) {
    let address_of = |server| node.record(server).map(|member| member.peer_address.clone());
    let promoted = step.promote.and_then(|(server, _)| address_of(server));
    let demoted = step.demote.and_then(|(server, _)| address_of(server));
    vacancies::before_change(node, change);
    if check_departed(node, change).is_ok()
        && let Some(raft) = &mut node.raft
        && raft.change(node.now, change).is_ok()
    {
        node.notice(Notice::Step { step, promoted, demoted });
    }
}

fn start_for_operator(node: &mut Node, change: &Change) -> Result<EntryId, ChangeRefused> {
    check_departed(node, change)?;
    removal::record(node, change)?;
    vacancies::before_change(node, change);
    retired::change(node, change)
}

/// Starts a membership change, and returns the log entry of its first configuration.
fn start(node: &mut Node, change: &Change) -> Result<EntryId, ChangeRefused> {
    check_departed(node, change)?;
    retired::change(node, change)
}

/// Checks that a change doesn't add back a recently removed member. Also fails if Raft has committed a
/// configuration that this module hasn't processed yet, because that configuration may have removed a member.
fn check_departed(node: &Node, change: &Change) -> Result<(), ChangeRefused> {
    if let Some(index) = node.unnoted_configuration() {
        return Err(ChangeRefused::Pending(index));
    }
    if let Some(earlier_id) = node.roster.departed_with(change) {
        return Err(ChangeRefused::AlreadyMember(earlier_id));
    }
    Ok(())
}
