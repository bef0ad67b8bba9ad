//! Spare links to the other voters, so that a crowd of clients needs no handshakes after a failover (S18).
//!
//! This module opens and closes them. [`failover`] uses them, and [`silent`] keeps the link to a busy leader.

mod failover;
mod silent;

use std::mem;
use std::time::Duration;

use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use atomix_protocol::spares::{self, Announcement, Invitation};
use atomix_protocol::{Address, LinkId, LocalTime, ServerId, Term, limits};

use self::failover::Wait;
use super::handshake::{self, HandshakeOutcome};
use super::link::Link;
use super::{Core, Input, Output};

/// Minimum pause before a spare is dialled. A short command ends sooner, and so does the rush after a failover.
const QUIET: Duration = Duration::from_secs(5);
/// Each session spreads the dials over this much more time. So a voter gets 200 handshakes per second.
const DIAL_SPACING: Duration = Duration::from_millis(5);
/// Maximum number of times that the pause doubles, while a voter refuses the spare or can't be reached.
const MAX_DOUBLINGS: u32 = 6;
/// Time for the confirmation of a keep-alive, beyond four round trips, above which no spare is dialled.
const SLOW_CONFIRMATION: Duration = Duration::from_millis(250);
/// A process dials spares only below this share of its limit of open files.
const PLENTY_OF_FILES: f64 = 0.5;
/// A process closes its spares above this share.
const SHORT_OF_FILES: f64 = 0.75;

/// The spare links of a session.
#[derive(Debug, Default)]
pub(super) struct Spares {
    voters: Vec<Voter>,
    /// Size of the crowd.
    sessions: u32,
    /// Whether the leader at the main link has sent an invitation.
    is_invited: bool,
    /// Term of the last leader that has sent an invitation or an announcement.
    term: Term,
    /// Set when the link to a leader has ended.
    wait: Option<Wait>,
    /// Share of its limit of open files that the process uses.
    open_files: f64,
    /// The last spare that has failed.
    pub(super) failed: Option<LinkId>,
}

#[derive(Debug)]
struct Voter {
    id: ServerId,
    address: Address,
    spare: Spare,
    /// Spares in a row that did not last.
    failures: u32,
}

#[derive(Debug, Default)]
enum Spare {
    /// None is needed now.
    #[default]
    Absent,
    /// To be dialled at this time.
    Due(LocalTime),
    /// In its dial or its handshake.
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

    /// Returns the position of the voter to which this spare leads.
    pub(super) fn position(&self, id: LinkId) -> Option<usize> {
        self.voters.iter().position(|voter| voter.spare.link().is_some_and(|link| link.id == id))
    }

    /// Dials nothing more until the next leader has sent its invitation.
    fn pause(&mut self) {
        self.is_invited = false;
        for voter in self.voters.iter_mut().filter(|voter| matches!(voter.spare, Spare::Due(_))) {
            voter.spare = Spare::Absent;
        }
    }
}

impl Core {
    /// Returns whether the client keeps spare links, so that its driver should call [`Core::note_open_files`].
    #[doc(hidden)]
    #[must_use]
    pub fn keeps_spares(&self) -> bool {
        !self.spares.voters.is_empty()
    }

    /// Takes the share of its limit of open files that the process uses. Spares give way to the program's other
    /// files.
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

    /// Closes the spares if the leader has no crowd. Its invitation would have followed its first confirmation.
    pub(super) fn drop_uninvited_spares(&mut self) {
        if self.keeps_spares()
            && !self.spares.is_invited
            && self.link.as_ref().is_some_and(|link| link.confirmed)
        {
            self.close_spares();
        }
    }

    /// Closes the spare to a voter, if there is one, and plans the next.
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

    /// Returns whether this client or its leader is too busy for handshakes that can wait.
    fn is_overloaded(&self) -> bool {
        let distance = self.link.as_ref().map_or(Duration::ZERO, |link| link.round_trip * 4);
        self.confirmation_time.is_some_and(|time| time > SLOW_CONFIRMATION + distance)
    }

    /// Does what is due.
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
                self.outputs.push(Output::Send(id, spares::mark()));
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
                Err(_) if let Some(announcement) = Announcement::decode(bytes) => {
                    self.on_announcement(now, position, announcement);
                }
                // A former main link may still get what its server had sent or queued.
                _ => {}
            },
            _ => self.on_spare_failed(now, position),
        }
    }
}
