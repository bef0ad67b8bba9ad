//! Keeps the connection to an unresponsive leader open while the client searches for a new leader (S18).
//!
//! A leader with many clients may only be busy, for example because they all wrote at the same time. If they
//! all reconnected, their handshakes would overload it for longer than a session timeout. The client
//! therefore keeps the connection as a *silent* spare, and returns to it if the leader confirms a keep-alive
//! after all.
//!
//! Other frames don't end the search, because they prove neither that the server is still the leader nor that
//! it can hear this client. A frozen leader confirms nothing, so keeping its connection doesn't slow down the
//! search.

use std::mem;

use atomix_protocol::{Address, LocalTime};

use super::{SHORT_OF_FILES, Spare};
use crate::client::core::connection::LinkRole;
use crate::client::core::link::{Link, LinkStage};
use crate::client::core::{Core, Output};

impl Spare {
    pub(super) fn is_silent(&self) -> bool {
        matches!(self, Spare::Ready(link) if link.has_timed_out)
    }
}

impl Core {
    /// Stops using the main connection after it timed out. If possible, the client keeps the connection open
    /// as a spare in case the leader responds after all. Otherwise, it closes the connection.
    pub(in crate::client::core) fn leave_silent_link(&mut self, now: LocalTime) {
        let Some(link) = &self.link else { return };
        // Don't keep the connection if the session is closing. The server may be delaying the client's close
        // request, and dropping the connection makes the server process that request.
        let is_needed = link.is_bound() && link.relays == 0 && self.closing.is_none();
        let may_stay = is_needed && self.spares.open_files <= SHORT_OF_FILES;
        let voter = self.spares.voters.iter_mut().find(|voter| link.server == Some(voter.id));
        let Some(voter) = voter.filter(|voter| may_stay && voter.spare.link().is_none()) else {
            return self.leave(now, LinkRole::Main);
        };
        voter.spare =
            Spare::Ready(Link { has_timed_out: true, silent_since: link.silent_since, ..link.as_spare(now) });
        let next = self.router.failed(now);
        self.main_link_gone(now, next);
    }

    /// Returns to an unresponsive leader that confirmed a keep-alive after all, unless a newer leader has
    /// already announced itself.
    pub(super) fn on_late_confirmation(&mut self, now: LocalTime, position: usize, contact: u64) {
        self.contacts.confirm(contact, self.timeout);
        if self.link.as_ref().is_some_and(|link| link.was_spare) {
            return;
        }
        let Some(link) = self.spares.voters[position].spare.link() else { return };
        let leader = Address::clone(&link.to);
        let silence = now.since(link.silent_since.unwrap_or(now));
        if self.link.as_ref().is_some_and(|link| link.stage == LinkStage::Binding) {
            // The client already sent `Attach` on the current main connection, so close it instead of keeping
            // it as a spare. If its server became the leader, it might attach the session to that connection,
            // and would then never announce itself there.
            self.leave_until(now, LinkRole::Main, now);
        }
        self.take_spare(now, position);
        self.router.resumed(&leader, silence, self.timeout / 2);
        self.attach_over_spare(now);
    }

    /// Closes the connection that was kept open to an unresponsive leader. Called when the search for the
    /// leader is over. Also called when a server rejects a handshake, because this connection may count
    /// against a connection limit.
    pub(in crate::client::core) fn close_silent_link(&mut self) {
        for voter in self.spares.voters.iter_mut().filter(|voter| voter.spare.is_silent()) {
            self.outputs.extend(mem::take(&mut voter.spare).link().map(|link| Output::Close(link.id)));
        }
    }
}
