//! Spare connections to the other voters, which let clients fail over without a new handshake (S18).
//!
//! In a cluster with many sessions, the leader sends each client an *invitation* that lists the voters to
//! connect to. This module opens and closes the spares. [`failover`] switches to one of them after a leader
//! change, and [`silent`] keeps the connection to an unresponsive leader as a spare.

mod failover;
mod silent;

use std::mem;
use std::time::Duration;

use atomix_protocol::client::{ClientRequest, ClientResponse};
use atomix_protocol::codec::Frame;
use atomix_protocol::spares::Invitation;
use atomix_protocol::{Address, LinkId, LocalTime, ServerId, Term, limits};

use self::failover::Wait;
use super::handshake::{self, HandshakeOutcome};
use super::link::Link;
use super::{Core, Input, Output};

/// The minimum delay before a spare is dialed. By then, a short-lived client has exited and the burst of
/// reconnects after a failover is over.
const QUIET: Duration = Duration::from_secs(5);
/// A client waits for a random time before it opens a spare connection, up to this duration multiplied by the
/// number of sessions. Each voter therefore gets about 200 handshakes per second.
const DIAL_SPACING: Duration = Duration::from_millis(5);
/// How many times the delay can double while a voter keeps rejecting the spare or remains unreachable.
const MAX_DOUBLINGS: u32 = 6;
/// The client opens no spare connections if its latest keep-alive was confirmed slowly, meaning that the
/// confirmation took longer than this duration plus four round trips.
const SLOW_CONFIRMATION: Duration = Duration::from_millis(250);
/// Spares are only dialed while the process uses less than this fraction of its open file limit.
const PLENTY_OF_FILES: f64 = 0.5;
/// Spares are closed when the process uses more than this fraction of its open file limit.
const SHORT_OF_FILES: f64 = 0.75;

/// The spare connections of a session.
#[derive(Debug, Default)]
pub(super) struct Spares {
    voters: Vec<Voter>,
    /// The number of sessions in the cluster, according to the latest invitation.
    sessions: u32,
    /// Whether the server on the current main connection invited this client to open spare connections.
    is_invited: bool,
    /// The term of the most recent invitation or announcement.
    term: Term,
    /// Set while the client is waiting for a new leader to announce itself.
    wait: Option<Wait>,
    /// The fraction of its open file limit that the process uses.
    open_files: f64,
    /// The most recent spare that failed, for `Core::is_scout`.
    pub(super) failed: Option<LinkId>,
}

#[derive(Debug)]
struct Voter {
    id: ServerId,
    address: Address,
    spare: Spare,
    /// The number of consecutive spares that failed to open, or that closed within `QUIET` of their
    /// handshake.
    failures: u32,
}

#[derive(Debug, Default)]
enum Spare {
    /// There is no spare, and none is scheduled.
    #[default]
    Absent,
    /// A spare will be dialed at this time.
    Due(LocalTime),
    /// The spare is being dialed or is waiting for the server's handshake.
    Opening(Link),
    Ready(Link),
}

impl Spare {
    fn link(&self) -> Option<&Link> {
        match self {
            Spare::Absent | Spare::Due(_) => None,
            Spare::Opening(link) | Spare::Ready(link) => Some(link),
        }
    }

    fn deadline(&self) -> Option<LocalTime> {
        match self {
            Spare::Due(at) => Some(*at),
            Spare::Opening(link) => Some(link.give_up),
            Spare::Absent | Spare::Ready(_) => None,
        }
    }
}

impl Spares {
    pub(super) fn deadline(&self) -> Option<LocalTime> {
        self.voters.iter().filter_map(|voter| voter.spare.deadline()).min()
    }

    /// Returns the position in `voters` of the voter whose spare has this link ID.
    pub(super) fn position(&self, id: LinkId) -> Option<usize> {
        self.voters.iter().position(|voter| voter.spare.link().is_some_and(|link| link.id == id))
    }

    /// Cancels all scheduled dials until the next invitation arrives. Existing spares remain open.
    fn pause(&mut self) {
        self.is_invited = false;
        for voter in self.voters.iter_mut().filter(|voter| matches!(voter.spare, Spare::Due(_))) {
            voter.spare = Spare::Absent;
        }
    }
}

impl Core {
    /// Returns `true` if the client maintains spare connections, in which case the driver should call
    /// [`Core::note_open_files`] regularly.
    #[doc(hidden)]
    #[must_use]
    pub fn keeps_spares(&self) -> bool {
        !self.spares.voters.is_empty()
    }

    /// Reports the fraction of its open file limit that the process uses. If the fraction is too high, the
    /// client closes its spares to leave file descriptors for the application.
    #[doc(hidden)]
    pub fn note_open_files(&mut self, now: LocalTime, share: f64) {
        self.spares.open_files = share;
        for position in 0..self.spares.voters.len() {
            let gives_way = match self.spares.voters[position].spare {
                Spare::Absent | Spare::Due(_) => false,
                Spare::Opening(_) => share >= PLENTY_OF_FILES,
                Spare::Ready(_) => share > SHORT_OF_FILES,
            };
            if gives_way {
                self.replace_spare(now, position);
            }
        }
    }

    pub(super) fn close_spares(&mut self) {
        let voters = mem::take(&mut self.spares).voters;
        self.outputs.extend(voters.iter().filter_map(|voter| Some(Output::Close(voter.spare.link()?.id))));
    }

    pub(super) fn on_invitation(&mut self, now: LocalTime, mut invitation: Invitation) {
        invitation.voters.truncate(limits::MEMBERS);
        let mut former = mem::take(&mut self.spares.voters);
        for (id, address) in invitation.voters {
            let known = former.extract_if(.., |voter| voter.id == id && voter.address == address).next();
            self.spares.voters.push(known.unwrap_or(Voter {
                id,
                address,
                spare: Spare::Absent,
                failures: 0,
            }));
        }
        self.outputs.extend(former.iter().filter_map(|voter| Some(Output::Close(voter.spare.link()?.id))));
        let has_grown = mem::replace(&mut self.spares.sessions, invitation.sessions) < invitation.sessions;
        self.spares.is_invited = true;
        self.spares.term = invitation.term;
        for position in 0..self.spares.voters.len() {
            let spare = &self.spares.voters[position].spare;
            if matches!(spare, Spare::Absent) || (has_grown && matches!(spare, Spare::Due(_))) {
                self.replace_spare(now, position);
            }
        }
    }

    /// Closes all spares if the current leader doesn't want clients to keep any.
    ///
    /// Called for each confirmed keep-alive. An invitation would have followed the first confirmation, so the
    /// client acts only from the second one on.
    pub(super) fn drop_uninvited_spares(&mut self) {
        if self.keeps_spares()
            && !self.spares.is_invited
            && self.link.as_ref().is_some_and(|link| link.confirmed)
        {
            self.close_spares();
        }
    }

    /// Closes the spare connection to a voter, if there is one. Schedules a new one if the leader invited the
    /// client to keep spares, unless the main connection already leads to that voter.
    fn replace_spare(&mut self, now: LocalTime, position: usize) {
        let Spares { voters, sessions, is_invited, .. } = &mut self.spares;
        let voter = &mut voters[position];
        self.outputs.extend(voter.spare.link().map(|link| Output::Close(link.id)));
        let is_leader = self.link.as_ref().is_some_and(|link| link.server == Some(voter.id));
        voter.spare = if *is_invited && !is_leader {
            let pause = QUIET + self.router.up_to(DIAL_SPACING * *sessions);
            Spare::Due(now + pause * (1 << voter.failures.min(MAX_DOUBLINGS)))
        } else {
            Spare::Absent
        };
    }

    fn on_spare_failed(&mut self, now: LocalTime, position: usize) {
        let voter = &mut self.spares.voters[position];
        self.spares.failed = voter.spare.link().map(|link| link.id);
        let has_lasted = matches!(&voter.spare, Spare::Ready(link) if now.since(link.greeted) >= QUIET);
        voter.failures = if has_lasted { 0 } else { voter.failures.saturating_add(1) };
        self.replace_spare(now, position);
    }

    /// Returns whether the client or its leader is too busy for handshakes that aren't urgent.
    fn is_overloaded(&self) -> bool {
        let distance = self.link.as_ref().map_or(Duration::ZERO, |link| link.round_trip * 4);
        self.confirmation_time.is_some_and(|time| time > SLOW_CONFIRMATION + distance)
    }

    /// Dials the spares that are due, and times out those that are taking too long to open.
    pub(super) fn advance_spares(&mut self, now: LocalTime) {
        for position in 0..self.spares.voters.len() {
            let voter = &self.spares.voters[position];
            match voter.spare {
                _ if voter.spare.deadline().is_none_or(|at| now < at) => {}
                Spare::Due(_) if self.spares.open_files < PLENTY_OF_FILES && !self.is_overloaded() => {
                    let link = self.dial(voter.address.clone(), now, self.options.connect_timeout);
                    self.spares.voters[position].spare = Spare::Opening(link);
                }
                Spare::Due(_) => self.replace_spare(now, position),
                _ => self.on_spare_failed(now, position),
            }
        }
    }

    pub(super) fn on_spare_input(&mut self, now: LocalTime, position: usize, input: &Input) {
        let Voter { id: server, spare, .. } = &mut self.spares.voters[position];
        match (&mut *spare, input) {
            (Spare::Opening(link), &Input::Dialed(id)) => {
                link.greeted = now;
                self.send(id, &handshake::hello(self.cluster, self.options.attempt));
                self.send(id, &Frame::Request(ClientRequest::Spare));
            }
            (Spare::Opening(link), Input::Frame(_, bytes))
                if let Ok(frame) = Frame::decode(bytes)
                    && matches!(
                        handshake::evaluate(&frame, self.cluster),
                        HandshakeOutcome::Accepted { .. }
                    )
                    && let Frame::Hello(hello) = frame
                    && hello.server == Some(*server) =>
            {
                link.round_trip = now.since(link.greeted);
                link.hello = Some(Box::new(hello));
                *spare = Spare::Ready(mem::take(link));
            }
            (Spare::Ready(_), Input::Frame(id, bytes)) => match Frame::decode(bytes) {
                Ok(Frame::Ping(token)) => self.send(*id, &Frame::Pong(token)),
                Ok(Frame::Response(ClientResponse::Servers(servers))) => self.router.learn(servers),
                Ok(Frame::Response(ClientResponse::Confirmed { contact })) if spare.is_silent() => {
                    self.on_late_confirmation(now, position, contact);
                }
                Ok(Frame::Response(ClientResponse::Announcement(announcement))) => {
                    self.on_announcement(now, position, announcement);
                }
                Err(_) => self.on_spare_failed(now, position),
                // A former main connection may still deliver frames that the server had already sent or
                // queued.
                _ => {}
            },
            _ => self.on_spare_failed(now, position),
        }
    }
}
