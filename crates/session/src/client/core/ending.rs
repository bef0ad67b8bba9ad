//! Closes and ends the session.

use atomix_protocol::LocalTime;
use atomix_protocol::client::ClientRequest;

use super::{Core, Output};
use crate::client::session::{SessionEnd, SessionState};

#[derive(Debug)]
pub(super) struct Closing {
    /// When to stop waiting for the cluster.
    pub(super) give_up: LocalTime,
    /// Whether the request to close was sent on this link.
    pub(super) asked: bool,
    /// Whether the program is exiting, so that the client does not wait for pending replies.
    at_once: bool,
}

impl Core {
    /// Starts closing the session. The session closes once all commands have been answered and no queries are
    /// still queued.
    ///
    /// If the cluster makes no progress for one session timeout, the client stops waiting and leaves it to
    /// the leader to expire the session.
    pub fn close(&mut self, now: LocalTime) {
        if self.state.is_final() || self.closing.is_some() {
            return;
        }
        self.closing = Some(Closing { give_up: now + self.timeout, asked: false, at_once: false });
        // The cluster can't have a session to close.
        if self.session.is_none() && !self.open_sent {
            self.finish(SessionEnd::Closed);
        }
        self.advance(now);
    }

    /// Closes the session without waiting for responses, for use when the application exits.
    ///
    /// The core sends all submitted commands, followed by the request to close the session. It doesn't expect
    /// any more input afterward.
    pub fn close_at_once(&mut self, now: LocalTime) {
        self.close(now);
        if let Some(closing) = &mut self.closing {
            closing.at_once = true;
        }
        self.advance(now);
    }

    /// Sets whether another process counts on the session's grants, and may outlive this client. Closing then sends
    /// nothing more: the cluster ends the session by its timeout, as after a crash.
    #[doc(hidden)]
    pub fn set_outlived(&mut self, is_outlived: bool) {
        self.is_outlived = is_outlived;
    }

    /// Ends a session that is outlived and closing, before it sends anything else (L25).
    pub(super) fn leave_to_timeout(&mut self) {
        if self.is_outlived && self.closing.is_some() && !self.state.is_final() {
            self.contacts.revoke();
            self.finish(SessionEnd::Closed);
        }
    }

    pub(super) fn continue_closing(&mut self, now: LocalTime) {
        let Some(closing) = &mut self.closing else {
            return;
        };
        // The leader delays the end for the queries that it has, but knows nothing of those at the read link.
        let is_reading = self.reader.as_ref().is_some_and(|reader| self.queries.awaits_answer(reader.id));
        let is_idle = self.window.is_empty() && self.queries.queued_bytes() == 0 && !is_reading;
        let should_ask = !closing.asked && (closing.at_once || is_idle);
        if closing.give_up <= now {
            self.finish(SessionEnd::Closed);
        } else if should_ask
            && let Some(link) = &self.link
            && link.is_bound()
        {
            closing.asked = true;
            // From here on the cluster may end the session and grant its locks to other clients before this
            // client learns of it.
            self.contacts.revoke();
            // Reported also if the session is suspended already: tasks that wait for the end of the validity
            // must look at it again.
            self.state = SessionState::Suspended;
            self.outputs.push(Output::State(SessionState::Suspended));
            let link = link.id;
            self.request(now, link, ClientRequest::Close);
        }
    }

    /// Ends the session, and every command and query with it.
    pub(super) fn finish(&mut self, end: SessionEnd) {
        self.abandon_calls();
        for link in self.link.take().into_iter().chain(self.reader.take()).chain(self.side_links.link.take())
        {
            self.outputs.push(Output::Close(link.id));
        }
        self.outputs.extend(self.side_links.replaced.take().map(Output::Close));
        self.close_spares();
        self.end = Some(end);
        self.state = end.state();
        self.outputs.push(Output::State(self.state));
    }
}
