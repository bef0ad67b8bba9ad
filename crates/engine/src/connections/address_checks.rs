//! Checks whether a member can be reached at the new address that it advertises (I8).
//!
//! A check opens a separate connection, asks for the nameplate, and compares the process in it with the one that
//! reported the address. No handshake follows, so the check doesn't disturb the connections that carry consensus,
//! and a clone or a server of another cluster has nothing to accept or reject.
//!
//! The member repeats its report until the address is recorded. Those reports drive the checks, which therefore
//! need no timer and stop when the reports do.

use core::time::Duration;
use std::collections::BTreeMap;

use atomix_protocol::address_report::{AddressReport, Reach};
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::RefusalReason;
use atomix_protocol::nameplate::Nameplate;
use atomix_protocol::server_message::ServerMessage;
use atomix_protocol::{Address, BootNonce, LinkId, LocalTime, ServerId};
use bytes::Bytes;

use crate::node::Node;
use crate::node::links::LinkStage;
use crate::output::Output;

/// How many attempts in a row must succeed. One isn't enough, because the address may belong to a load balancer
/// that happened to pick the right server.
const SUCCESSES: u32 = 3;
/// How many attempts in a row must succeed after the address led to a different server.
const SUCCESSES_AFTER_OTHER_SERVER: u32 = 20;
/// The pause between attempts once the result is known.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a report from the moved member or from a voter remains valid. Both repeat their reports at much
/// shorter intervals.
const REPORT_TTL: Duration = Duration::from_secs(3);

/// Repeated attempts to reach a member at one address.
#[derive(Debug)]
pub(crate) struct Attempts {
    pub(crate) address: Address,
    /// The connection of the attempt in progress.
    link: Option<LinkId>,
    not_before: LocalTime,
    /// The result of the last attempt alone. A single success is enough to make this `Confirmed`.
    pub(crate) last: Reach,
    successes_needed: u32,
    pub(crate) failures_in_a_row: u32,
}

impl Attempts {
    fn new(address: Address, now: LocalTime) -> Self {
        Attempts {
            address,
            link: None,
            not_before: now,
            last: Reach::Pending,
            successes_needed: SUCCESSES,
            failures_in_a_row: 0,
        }
    }

    /// Returns what all attempts so far have shown.
    pub(crate) fn reach(&self) -> Reach {
        match self.last {
            Reach::Confirmed if self.successes_needed > SUCCESSES => Reach::OtherServer,
            Reach::Confirmed if self.successes_needed > 0 => Reach::Pending,
            last => last,
        }
    }

    fn finish(&mut self, result: Reach, now: LocalTime) {
        self.link = None;
        match result {
            Reach::Pending => return,
            Reach::Confirmed => {
                self.successes_needed = self.successes_needed.saturating_sub(1);
                self.failures_in_a_row = 0;
            }
            failure => {
                let is_shared = failure == Reach::OtherServer;
                let needed = if is_shared { SUCCESSES_AFTER_OTHER_SERVER } else { SUCCESSES };
                self.successes_needed = self.successes_needed.max(needed);
                self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
            }
        }
        self.last = result;
        if result != Reach::Confirmed || self.successes_needed == 0 {
            self.not_before = now + PAUSE;
        }
    }

    /// Starts an attempt, unless one is in progress or the pause isn't over.
    pub(crate) fn start(&mut self, node: &mut Node) {
        if self.link.is_none() && self.not_before <= node.now {
            let id = node.links.next_id();
            node.links.insert(id, Some(self.address.clone()), LinkStage::CheckingAddress);
            node.push(Output::Dial(id, self.address.clone()));
            self.link = Some(id);
        }
    }
}

/// What this server knows about the new address of one member.
#[derive(Debug)]
pub(crate) struct AddressCheck {
    pub(crate) server: ServerId,
    pub(crate) process: BootNonce,
    pub(crate) started: LocalTime,
    /// The time when the member last reported the address.
    heard: LocalTime,
    pub(crate) advertised: Attempts,
    /// The attempts to reach the member at its old address, which the configuration still records. Only the
    /// leader makes these attempts.
    pub(crate) recorded: Attempts,
    /// The latest report from each voter, and when it arrived.
    reports: BTreeMap<ServerId, (AddressReport, LocalTime)>,
    /// Why this leader keeps the recorded address, in words for the operator.
    pub(crate) explanation: Option<String>,
}

impl AddressCheck {
    /// Returns the check for the address that a member reported, removing it from the roster. Creates a new
    /// check if no active one matches. The caller must put the check back in the roster.
    pub(crate) fn take(
        node: &mut Node,
        server: ServerId,
        process: BootNonce,
        recorded: Address,
        advertised: &Address,
    ) -> Self {
        let now = node.now;
        let continued = node.roster.address_checks.remove(&server).filter(|check| {
            let is_same_move = check.advertised.address == *advertised && check.recorded.address == recorded;
            is_same_move && check.process == process && check.is_active(now)
        });
        match continued {
            Some(check) => AddressCheck { heard: now, ..check },
            None => AddressCheck {
                server,
                process,
                started: now,
                heard: now,
                advertised: Attempts::new(advertised.clone(), now),
                recorded: Attempts::new(recorded, now),
                reports: BTreeMap::new(),
                explanation: None,
            },
        }
    }

    /// Returns whether the member is still reporting the address.
    pub(crate) fn is_active(&self, now: LocalTime) -> bool {
        now.since(self.heard) < REPORT_TTL
    }

    /// Returns a voter's report, if it is recent.
    pub(crate) fn report_of(&self, voter: ServerId, now: LocalTime) -> Option<&AddressReport> {
        let (report, received) = self.reports.get(&voter)?;
        (now.since(*received) < REPORT_TTL).then_some(report)
    }

    /// Returns whether another server recently confirmed the new address.
    pub(crate) fn has_confirmation(&self, now: LocalTime) -> bool {
        let mut reports = self.reports.keys().filter_map(|voter| self.report_of(*voter, now));
        reports.any(|report| report.reach == Reach::Confirmed)
    }

    /// Returns what this server has found so far.
    pub(crate) fn own_report(&self, node: &Node) -> AddressReport {
        let uses_recorded_address = node.peers.outgoing.get(&self.server).is_some_and(|id| {
            let dialed = node.links.link(*id).and_then(|link| link.dialed.as_ref());
            // Check that the connection leads to the current process, because a connection to a machine that
            // vanished stays open for a few seconds.
            let is_same_process = node.links.peer(*id).is_some_and(|peer| peer.boot_nonce == self.process);
            is_same_process && dialed == Some(&self.recorded.address)
        });
        AddressReport {
            server: self.server,
            process: self.process,
            address: self.advertised.address.clone(),
            reach: self.advertised.reach(),
            uses_recorded_address,
        }
    }

    /// Tells the leader what this server has found so far, unless this server is the leader.
    pub(crate) fn report_to_leader(&self, node: &mut Node) {
        let link = node.known_leader().and_then(|leader| node.peers.links_of(leader).first().copied());
        if let Some(link) = link {
            let report = self.own_report(node);
            node.send_message(link, ServerMessage::AddressReport(report));
        }
    }

    /// Continues after a successful attempt at the new address, without waiting for the member's next report.
    ///
    /// The member is already ready, so a rolling deployment may be moving the next server. That server forgets any
    /// address that isn't recorded by the time it restarts.
    fn follow_up(&mut self, node: &mut Node) {
        match self.advertised.reach() {
            Reach::Pending => self.advertised.start(node),
            Reach::Confirmed => self.report_to_leader(node),
            _ => {}
        }
    }

    fn attempts_on(&mut self, id: LinkId) -> Option<&mut Attempts> {
        [&mut self.advertised, &mut self.recorded].into_iter().find(|attempts| attempts.link == Some(id))
    }
}

/// Keeps a voter's report, if it is about the process and the address that this server is checking.
pub(crate) fn on_report(node: &mut Node, from: ServerId, report: AddressReport) {
    if node.record(from).is_some()
        && let Some(check) = node.roster.address_checks.get_mut(&report.server)
        && check.process == report.process
        && check.advertised.address == report.address
    {
        check.reports.insert(from, (report, node.now));
    }
}

pub(super) fn on_dialed(node: &mut Node, id: LinkId) {
    node.links.set_deadline(id, Some(node.now + node.options.handshake_timeout));
    // Send an empty nameplate, as a client does, so that the request contains no cluster ID. If the address
    // leads to an empty server, our cluster ID would keep that server from forming its own cluster.
    node.send(id, &Frame::Nameplate(Nameplate::default()));
}

/// Finishes an attempt with the first frame that arrives on its connection.
pub(crate) fn on_answer(node: &mut Node, id: LinkId, bytes: &Bytes) {
    let origin = node.links.link(id).map(|link| link.origin.clone()).unwrap_or_default();
    let mut succeeded = None;
    for check in node.roster.address_checks.values_mut() {
        let is_advertised = check.advertised.link == Some(id);
        let (server, process) = (check.server, check.process);
        let Some(attempts) = check.attempts_on(id) else { continue };
        let result = match Frame::decode_first(bytes) {
            Ok(Frame::Nameplate(plate)) if plate.process != Some(process) => Reach::OtherServer,
            Ok(Frame::Nameplate(_)) if origin.fits(Some(server), Some(&attempts.address)) => Reach::Confirmed,
            Ok(Frame::Nameplate(_)) => Reach::WrongCertificate,
            // An overloaded server doesn't say who it is, so this attempt shows nothing.
            Ok(Frame::Refusal(refusal)) if refusal.reason == RefusalReason::Busy => Reach::Pending,
            _ => Reach::Unreachable,
        };
        attempts.finish(result, node.now);
        if is_advertised && result == Reach::Confirmed {
            succeeded = Some(server);
        }
    }
    node.close(id);
    if let Some(mut check) = succeeded.and_then(|server| node.roster.address_checks.remove(&server)) {
        check.follow_up(node);
        node.roster.address_checks.insert(check.server, check);
    }
}

/// Finishes an attempt whose connection closed without a response.
pub(crate) fn on_closed(node: &mut Node, id: LinkId) {
    for attempts in node.roster.address_checks.values_mut().filter_map(|check| check.attempts_on(id)) {
        attempts.finish(Reach::Unreachable, node.now);
    }
}
