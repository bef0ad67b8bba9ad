//! Spare links to the other voters, so that a crowd of clients needs no handshakes after a failover (S18).
//!
//! The search for the leader goes its usual way. Where it would dial a voter, it takes the spare, and puts the
//! link back if that voter does not lead. A spare may be dead unnoticed, so it only gets a head start on the dial.

use std::mem;
use std::time::Duration;

use atomix_protocol::client::ClientResponse;
use atomix_protocol::codec::Frame;
use atomix_protocol::handshake::SPARES;
use atomix_protocol::spares::{self, Invitation};
use atomix_protocol::{Address, LinkId, LocalTime, ServerId, limits};
use bytes::Bytes;

use super::connection::LinkRole;
use super::handshake::{self, HandshakeOutcome};
use super::link::{Link, LinkStage};
use super::{Core, Input, Output};

/// Minimum pause before a spare is dialled. A short command ends sooner, and so does the rush after a failover.
const QUIET: Duration = Duration::from_secs(5);
/// Each session spreads the dials over this much more time. So a voter gets 200 handshakes per second.
const DIAL_SPACING: Duration = Duration::from_millis(5);
/// Maximum number of times that the pause doubles, while a voter refuses the spare or can't be reached.
const MAX_DOUBLINGS: u32 = 6;
/// Each session adds this to the head start of a spare. A server needs longer for a handshake with TLS.
const HEAD_START: Duration = Duration::from_micros(100);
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
    /// When to dial the server of the main link, if that link is a spare and has not answered yet.
    dial_at: Option<LocalTime>,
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
    /// It has carried the request to attach the session, but its head start has ended without an answer.
    Late(Link),
}

impl Spare {
    fn link(&self) -> Option<&Link> {
        match self {
            Spare::Absent | Spare::Due(_) => None,
            Spare::Opening(link) | Spare::Ready(link) | Spare::Late(link) => Some(link),
        }
    }

    fn deadline(&self) -> Option<LocalTime> {
        match self {
            Spare::Due(at) => Some(*at),
            Spare::Opening(link) => Some(link.give_up),
            Spare::Absent | Spare::Ready(_) | Spare::Late(_) => None,
        }
    }
}

impl Spares {
    pub(super) fn deadline(&self) -> Option<LocalTime> {
        self.voters.iter().filter_map(|voter| voter.spare.deadline()).chain(self.dial_at).min()
    }

    /// Returns the position of the voter to which this spare leads.
    pub(super) fn position(&self, id: LinkId) -> Option<usize> {
        self.voters.iter().position(|voter| voter.spare.link().is_some_and(|link| link.id == id))
    }

    fn position_at(&self, address: &Address) -> Option<usize> {
        self.voters.iter().position(|voter| voter.address == *address)
    }

    /// Notes that the main link has answered.
    pub(super) fn note_answer(&mut self) {
        self.dial_at = None;
    }

    /// Dials nothing more until the next leader has sent its invitation.
    pub(super) fn pause(&mut self) {
        self.is_invited = false;
        self.dial_at = None;
        for voter in self.voters.iter_mut().filter(|voter| matches!(voter.spare, Spare::Due(_))) {
            voter.spare = Spare::Absent;
        }
    }
}

// Opening and closing spares.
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
                Spare::Ready(_) | Spare::Late(_) => share > SHORT_OF_FILES,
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

    /// Does what is due.
    pub(super) fn advance_spares(&mut self, now: LocalTime) {
        if self.spares.dial_at.is_some_and(|at| at <= now) {
            self.dial_beside_spare(now);
        }
        for position in 0..self.spares.voters.len() {
            let voter = &self.spares.voters[position];
            match voter.spare {
                _ if voter.spare.deadline().is_none_or(|at| now < at) => {}
                Spare::Due(_) if self.spares.open_files < PLENTY_OF_FILES => {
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
            (Spare::Ready(_) | Spare::Late(_), Input::Frame(id, bytes)) => match Frame::decode(bytes) {
                Ok(Frame::Ping(token)) => self.send(*id, &Frame::Pong(token)),
                Ok(Frame::Response(ClientResponse::Servers(servers))) => self.router.learn(servers),
                _ if matches!(spare, Spare::Late(_)) => self.on_late_answer(now, position, *id, bytes),
                // A former main link may still get what its server had sent or queued.
                _ => {}
            },
            _ => self.on_spare_failed(now, position),
        }
    }
}

// Spares in the search for the leader.
impl Core {
    /// Makes the spare to a server the main link. Returns whether there was one.
    pub(super) fn take_spare(&mut self, now: LocalTime, server: &Address, timeout: Duration) -> bool {
        let Some(position) = self.spares.position_at(server) else { return false };
        let spare = &mut self.spares.voters[position].spare;
        let Spare::Ready(Link { id, hello: Some(hello), round_trip, .. }) = spare else { return false };
        let frame = Frame::Hello((**hello).clone());
        let round_trip = *round_trip;
        self.link =
            Some(Link { round_trip, was_spare: true, ..Link::new(*id, server.clone(), now, timeout) });
        *spare = Spare::Absent;
        self.on_handshake(now, LinkRole::Main, &frame);
        if let Some(link) = &mut self.link {
            // A frozen server is given up as soon as it would be without the spare.
            link.give_up = now + timeout;
        }
        let head_start = round_trip * 2 + HEAD_START * self.spares.sessions;
        self.spares.dial_at = Some(now + head_start.min(timeout * 3 / 4));
        true
    }

    /// Dials the server of the main link, which is a silent spare. That one may still answer first.
    fn dial_beside_spare(&mut self, now: LocalTime) {
        let Some(link) = &self.link else { return };
        let timeout = link.give_up.since(now).max(self.router.least_timeout());
        let dialed = self.dial(link.to.clone(), now, timeout);
        self.set_main_link_aside();
        // A dial that has had only the rest of the time does not show that the client needs a relay.
        self.link = Some(Link { has_answered: true, ..dialed });
    }

    /// Takes the main link, which is not bound, out of the search. Unless it is a spare, it is closed.
    fn set_main_link_aside(&mut self) {
        self.spares.dial_at = None;
        let Some(link) = self.link.take() else { return };
        match self.spares.position_at(&link.to).filter(|_| link.is_unbound_spare()) {
            Some(position) => self.spares.voters[position].spare = Spare::Late(link),
            None => self.outputs.push(Output::Close(link.id)),
        }
    }

    /// Makes a late spare the main link again. If its server does not lead, it interrupts no attempt at another.
    fn on_late_answer(&mut self, now: LocalTime, position: usize, id: LinkId, bytes: &Bytes) {
        let spare = &mut self.spares.voters[position].spare;
        let Spare::Late(mut link) = mem::take(spare) else { return };
        let is_follower =
            matches!(Frame::decode(bytes), Ok(Frame::Response(ClientResponse::NotLeader { .. })));
        if is_follower && self.link.as_ref().is_some_and(|main| main.to != link.to) {
            *spare = Spare::Ready(link);
            return self.outputs.push(Output::Send(id, spares::mark()));
        }
        self.set_main_link_aside();
        link.give_up = self.handshake_deadline(now, LinkRole::Main);
        self.link = Some(link);
        self.dial_at = None;
        self.on_frame(now, id, bytes);
    }

    /// Closes the spares that the main link makes useless. A late one could still take the session from it.
    pub(super) fn close_rival_spares(&mut self) {
        let Some(main) = &self.link else { return };
        let is_rival = |voter: &Voter| match voter.spare {
            Spare::Late(_) if main.is_bound() => true,
            _ => voter.spare.link().is_some() && main.server == Some(voter.id),
        };
        while let Some(position) = self.spares.voters.iter().position(is_rival) {
            let spare = mem::take(&mut self.spares.voters[position].spare);
            self.outputs.extend(spare.link().map(|link| Output::Close(link.id)));
        }
    }

    /// Dials at once, if the main link is a spare that has closed or was denied. A spare shows the credentials of
    /// the time at which it was opened, so its failure says nothing about the server. Returns whether it was one.
    pub(super) fn redial_for_spare(&mut self, now: LocalTime) -> bool {
        let Some(link) = self.link.take_if(|link| link.is_unbound_spare()) else { return false };
        self.outputs.push(Output::Close(link.id));
        self.spares.dial_at = None;
        let timeout = self.router.dial_timeout(&link.to).min(self.options.connect_timeout);
        self.link = Some(self.dial(link.to, now, timeout));
        true
    }

    /// Keeps the main link as a spare, after its voter has said that it does not lead. Returns whether it is kept.
    pub(super) fn put_spare_back(&mut self, now: LocalTime) -> bool {
        let Some(link) = self.link.as_ref().filter(|link| link.relays == 0) else { return false };
        let Some(position) = self.spares.position_at(&link.to) else { return false };
        let voter = &mut self.spares.voters[position];
        let knows_spares = link.hello.as_ref().is_some_and(|hello| hello.feature_level >= SPARES);
        let is_wanted = voter.spare.link().is_none() && self.spares.open_files <= SHORT_OF_FILES;
        if !(knows_spares && is_wanted && link.server == Some(voter.id)) {
            return false;
        }
        self.outputs.push(Output::Send(link.id, spares::mark()));
        let kept = Link::new(link.id, link.to.clone(), now, Duration::ZERO);
        voter.spare = Spare::Ready(Link {
            hello: link.hello.clone(),
            round_trip: link.round_trip,
            greeted: now,
            ..kept
        });
        true
    }
}

impl Link {
    fn is_unbound_spare(&self) -> bool {
        self.was_spare && self.stage == LinkStage::Binding && self.relays == 0
    }
}
