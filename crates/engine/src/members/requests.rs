//! Requested changes of the configuration, until the leader has heard from the servers that they need.
//!
//! A server that has just stopped still counts as answering for an election timeout. A change that relies on
//! it would leave the cluster without a majority. So each request waits for a round that begins after it.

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

/// A change that is neither logged nor refused yet.
#[derive(Debug)]
pub(super) struct ChangeRequest {
    change: Change,
    pub(super) purpose: Purpose,
    /// The first round after the request, and its term.
    round: (Term, Round),
    /// When the leader decides without the servers that have not answered the round.
    deadline: LocalTime,
}

/// What a request is for.
#[derive(Debug)]
pub(super) enum Purpose {
    /// An operator wants to know what the change would do.
    Plan { link: LinkId, ticket: u64 },
    /// An operator wants the change.
    Change { link: LinkId, ticket: u64 },
    /// The server at this address joins, or wants a higher role.
    Join { link: LinkId, address: Address },
    /// This leader's policy wants the change.
    Step(Step),
}

impl Purpose {
    /// Returns the link on which the request has come.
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
    /// Returns the plan of the change, once no further answer to the round can alter the decision. An error
    /// refuses the request, whatever consensus would presume of the servers (R7).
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
        // Right after an election, the leader knows too little to refuse a change.
        let is_early =
            (lacks_answers && raft.awaits_first_answers(node.now)) || node.unnoted_configuration().is_some();
        match self.purpose {
            _ if is_operator && is_early && !is_late => None,
            // A plan also shows how many voters answer, so it waits for each of them.
            Purpose::Plan { .. } => (heard == presumed || is_late).then_some(Ok(heard)),
            _ if heard.refused == presumed.refused => Some(Ok(heard)),
            _ => heard.refused.filter(|_| is_late).map(Err),
        }
    }
}

impl Members {
    /// Takes a request for a change. A change that leaves the voters alone needs no answer to the round.
    pub(super) fn request(&mut self, node: &mut Node, mut change: Change, purpose: Purpose) {
        if matches!(purpose, Purpose::Plan { .. } | Purpose::Change { .. }) {
            autopilot::pass_only_vote(node, &self.presences, &mut change);
        }
        let now = node.now;
        let round = node.raft.as_mut().and_then(|raft| Some((raft.term(), raft.begin_round(now).ok()?)));
        let deadline = now + node.options.raft.election_timeout.1;
        // A server that does not lead refuses at once, so it needs no round.
        self.requests.push(ChangeRequest { change, purpose, round: round.unwrap_or_default(), deadline });
        self.decide_requests(node);
    }

    pub(crate) fn request_step(&mut self, node: &mut Node, change: Change, step: Step) {
        self.request(node, change, Purpose::Step(step));
    }

    pub(crate) fn has_requests(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Starts or refuses the changes for which the leader has heard enough.
    pub(crate) fn decide_requests(&mut self, node: &mut Node) {
        for request in core::mem::take(&mut self.requests) {
            // The requester has disconnected, and nothing is logged yet.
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
                // After these refusals, the client sends the same request again.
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
            // The policy asks again for a step that is refused.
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

/// Starts a step of the policy. It retires no address, because a member that it removes may join again.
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

/// Starts a change. Returns the entry of its first configuration.
fn start(node: &mut Node, change: &Change) -> Result<EntryId, ChangeRefused> {
    check_departed(node, change)?;
    retired::change(node, change)
}

/// Checks that a change adds no member that was removed lately.
fn check_departed(node: &Node, change: &Change) -> Result<(), ChangeRefused> {
    if let Some(index) = node.unnoted_configuration() {
        return Err(ChangeRefused::Pending(index));
    }
    if let Some(earlier_id) = node.roster.departed_with(change) {
        return Err(ChangeRefused::AlreadyMember(earlier_id));
    }
    Ok(())
}
