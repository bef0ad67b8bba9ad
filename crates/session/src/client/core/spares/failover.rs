//! Failover with spare connections (S18). A new leader announces itself on the spares, so the client doesn't
//! have to search for it.
//!
//! The client sends nothing on its spares while it waits, because thousands of clients asking for the leader
//! would starve the election. A spare may have died unnoticed, so the wait is short, and the client then
//! falls back to the usual search.

use std::mem;
use std::time::Duration;

use atomix_protocol::client::ClientRequest;
use atomix_protocol::codec::Frame;
use atomix_protocol::spares::Announcement;
use atomix_protocol::{Address, GroupId, LocalTime, ServerId};

use super::{SHORT_OF_FILES, Spare, Voter};
use crate::client::core::connection::LinkRole;
use crate::client::core::link::{Link, LinkStage};
use crate::client::core::timeouts::OWN_DELAY;
use crate::client::core::{Core, Output};

/// The time per session that a failover with spares is expected to take. Opening a new TLS connection costs
/// several times as much.
const TIME_PER_SESSION: Duration = Duration::from_micros(250);
/// The minimum time to wait for an announcement, which is roughly how long an election takes after a crash.
const MIN_WAIT: Duration = Duration::from_millis(50);

/// The state of a client that is waiting for a new leader to announce itself.
#[derive(Debug)]
pub(super) struct Wait {
    until: LocalTime,
    is_extended: bool,
    former_leader: Option<ServerId>,
    /// The former leader's address, if the client should try it once more before waiting for a new leader.
    /// The leader may still be running if only this client's connection failed, in which case no new leader
    /// would ever announce itself.
    retry: Option<Address>,
}

impl Voter {
    fn is_ready(&self) -> bool {
        matches!(self.spare, Spare::Ready(_)) && !self.spare.is_silent()
    }
}

impl Core {
    /// Returns how long it should take for all of the cluster's clients to move to a new leader.
    fn expected_failover_time(&self) -> Duration {
        TIME_PER_SESSION * self.spares.sessions
    }

    /// Returns how long a busy leader may take to respond.
    ///
    /// The result is capped because this client may be the only one that is cut off from the leader. It then
    /// needs the rest of the session timeout to find a relay.
    fn busy_leader_timeout(&self) -> Duration {
        self.expected_failover_time().min(self.timeout * 2 / 5)
    }

    /// Returns whether the client has a usable spare to every voter that could succeed `leader`.
    fn has_all_spares(&self, leader: Option<ServerId>) -> bool {
        self.keeps_spares()
            && self.spares.voters.iter().all(|voter| Some(voter.id) == leader || voter.is_ready())
    }

    /// Returns how long to tolerate an unresponsive leader, which may just be handling a burst from all of
    /// its clients.
    ///
    /// Returns zero unless the client has all of its spares. With them, waiting is safe, because the
    /// successor of a failed leader would announce itself.
    pub(in crate::client::core) fn patience_with_leader(&self) -> Duration {
        let is_covered = self.link.as_ref().is_some_and(|link| self.has_all_spares(link.server));
        if is_covered { self.busy_leader_timeout() } else { Duration::ZERO }
    }

    fn end_of_wait(&self, now: LocalTime) -> LocalTime {
        now + self.expected_failover_time().max(MIN_WAIT).min(self.failover_timeout())
    }

    /// Starts waiting for a new leader to announce itself on a spare connection. Called after the main
    /// connection `link` was lost, and only waits if that connection led directly to a leader or used to be a
    /// spare.
    pub(in crate::client::core) fn await_announcement(&mut self, now: LocalTime, link: &Link) {
        self.spares.pause();
        // Don't wait if the connection timed out, because the client has then already waited long enough.
        if self.keeps_spares() && (link.leads_directly() || link.was_spare) && !link.has_timed_out {
            let has_stepped_down = self.spares.position(link.id).is_some() || self.router.hint().is_some();
            self.spares.wait = Some(Wait {
                until: self.end_of_wait(now),
                is_extended: false,
                former_leader: link.server,
                retry: (!has_stepped_down).then(|| link.to.clone()),
            });
        }
    }

    /// Returns the current wait if the new leader can be expected to announce itself. This requires a spare
    /// connection to the new leader or, if that leader isn't known yet, to every voter that could win the
    /// election.
    fn useful_wait(&self) -> Option<&Wait> {
        let wait = self.spares.wait.as_ref()?;
        let expects_announcement = match self.router.hint() {
            Some(leader) => {
                self.spares.voters.iter().any(|voter| voter.address == *leader && voter.is_ready())
            }
            None => self.has_all_spares(wait.former_leader),
        };
        expects_announcement.then_some(wait)
    }

    /// Returns when to dial the next main connection, allowing for any wait for an announcement.
    pub(in crate::client::core) fn next_dial(&self) -> Option<LocalTime> {
        let at = self.dial_at?;
        Some(self.useful_wait().filter(|wait| wait.retry.is_none()).map_or(at, |wait| at.max(wait.until)))
    }

    /// Returns the server to dial for the main connection, or `None` if no dial is due.
    pub(in crate::client::core) fn server_to_dial(&mut self, now: LocalTime) -> Option<Address> {
        let due = self.next_dial().filter(|at| *at <= now)?;
        let is_useful = self.useful_wait().is_some();
        let mut wait = self.spares.wait.take().filter(|_| is_useful);
        let retry = wait.as_mut().and_then(|wait| wait.retry.take());
        if retry.is_some() {
            self.spares.wait = wait;
        } else if let Some(wait) = wait.filter(|wait| !wait.is_extended && due == wait.until)
            && now.since(due) > OWN_DELAY
        {
            // The client itself is running late, so the new leader's announcement may have arrived but not
            // been read yet. Extend the wait once.
            self.spares.wait = Some(Wait { until: self.end_of_wait(now), is_extended: true, ..wait });
            return None;
        }
        self.dial_at = None;
        retry.or_else(|| self.router.pick())
    }

    /// Switches to the spare on which a leader announced itself, unless the client already knows of that term
    /// or a later one.
    pub(super) fn on_announcement(&mut self, now: LocalTime, position: usize, announcement: Announcement) {
        if announcement.term <= self.spares.term {
            return;
        }
        let voter = &mut self.spares.voters[position];
        if let Some(main) = &mut self.link
            && main.server == Some(voter.id)
            && main.stage == LinkStage::Binding
            && main.relays == 0
        {
            // The search has already sent `Attach` to the winner, and a second one on the spare could
            // overtake it. If the server rejected it just before winning, the main connection becomes the
            // spare, and the server announces itself there.
            main.give_up = main.give_up.max(now + self.router.attempt_timeout());
            self.outputs.extend(mem::take(&mut voter.spare).link().map(|link| Output::Close(link.id)));
            return;
        }
        self.spares.term = announcement.term;
        let Some(leader) = self.spares.voters[position].spare.link().map(|link| link.to.clone()) else {
            return;
        };
        self.take_spare(now, position);
        self.router.announced(&leader, self.failover_timeout());
        self.attach_over_spare(now);
    }

    /// Makes the spare at `position` the main connection, replacing any current connection or attempt.
    pub(super) fn take_spare(&mut self, now: LocalTime, position: usize) {
        let spare = mem::take(&mut self.spares.voters[position].spare);
        let Spare::Ready(Link { id, to, hello, round_trip, .. }) = spare else { return };
        if let Some(link) = &mut self.link {
            // The client is canceling this attempt, so don't record the address as unreachable, which could
            // make the client use a relay.
            link.has_answered = true;
            if link.leads_directly() {
                self.router.leave_leader(&link.to);
            }
            self.leave_follower(now, now);
        }
        self.dial_at = None;
        self.spares.wait = None;
        self.link =
            Some(Link { hello, round_trip, was_spare: true, ..Link::new(id, to, now, Duration::ZERO) });
    }

    /// Attaches the session to a main connection that used to be a spare, reusing its earlier handshake.
    pub(super) fn attach_over_spare(&mut self, now: LocalTime) {
        let Some(Link { id, hello: Some(ref hello), .. }) = self.link else { return };
        let hello = hello.clone();
        self.on_handshake(now, LinkRole::Main, &Frame::Hello(*hello));
        // Send a keep-alive without waiting for `Attached`. The application's guards depend on its
        // confirmation, so it shouldn't take a second round trip.
        self.send_keep_alive(now, id);
        self.contacts.pause();
        let end_of_rush = now + self.busy_leader_timeout();
        if let Some(link) = &mut self.link {
            link.give_up = link.give_up.max(end_of_rush);
        }
    }

    /// Closes the connections that the main connection makes unnecessary.
    ///
    /// A working spare to the same server remains open until the session is attached. During an election, the
    /// attempt may still time out or turn into a relay, and the server must be able to announce its victory.
    ///
    /// If the session is attached to the main connection, this also stops waiting for a new leader and closes
    /// the connection to an unresponsive former leader.
    pub(in crate::client::core) fn close_needless_spare(&mut self) {
        let is_attached = self.bound_link().is_some();
        if is_attached {
            self.spares.wait = None;
            self.close_silent_link();
        }
        let Some(main) = &self.link else { return };
        let is_needless =
            |voter: &&mut Voter| main.server == Some(voter.id) && (is_attached || !voter.is_ready());
        for voter in self.spares.voters.iter_mut().filter(is_needless) {
            self.outputs.extend(mem::take(&mut voter.spare).link().map(|link| Output::Close(link.id)));
        }
    }

    /// Stops using the main connection because its server isn't the leader, and schedules the next dial for
    /// `next`. If possible, the connection becomes the spare to that server instead of being closed. It
    /// replaces an older spare, which may have died unnoticed.
    pub(in crate::client::core) fn leave_follower(&mut self, now: LocalTime, next: LocalTime) {
        let Some(link) = &self.link else { return };
        let has_handshake = link.hello.is_some();
        let may_stay = has_handshake && link.relays == 0 && self.spares.open_files <= SHORT_OF_FILES;
        let voter = self
            .spares
            .voters
            .iter_mut()
            .find(|voter| link.server == Some(voter.id) && link.to == voter.address);
        let Some(voter) = voter.filter(|_| may_stay) else {
            return self.leave_until(now, LinkRole::Main, next);
        };
        // Tell the server that this connection is now a spare. That is unnecessary if the server invited this
        // client to keep spares, because a leader that steps down automatically treats the connections of
        // such clients as spares.
        if !self.spares.is_invited {
            self.outputs
                .push(Output::Send(link.id, Frame::Request(ClientRequest::Spare).encode(GroupId::DEFAULT)));
        }
        let older = mem::replace(&mut voter.spare, Spare::Ready(link.as_spare(now)));
        self.outputs.extend(older.link().map(|link| Output::Close(link.id)));
        self.main_link_gone(now, next);
    }
}
