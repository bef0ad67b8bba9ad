//! Closes the session gracefully, and cleans up when it ends for any reason.

use atomix_protocol::LocalTime;
use atomix_protocol::client::ClientRequest;

use super::{Core, Output};
use crate::client::session::{SessionEnd, SessionState};

#[derive(Debug)]
pub(super) struct Closing {
    /// When to stop waiting for the cluster and end the session locally.
    pub(super) give_up: LocalTime,
    /// Whether the request to close was sent. Reset whenever the request needs to be repeated.
    pub(super) asked: bool,
    /// Whether the application is exiting, in which case the client doesn't wait for outstanding responses.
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
        // The client never asked to open a session, so the cluster has nothing to close.
        if self.session.is_none() && !self.open_sent {
            self.finish(SessionEnd::Closed);
        }
        self.advance(now);
    }

    /// Closes the session without waiting for responses, for use when the application exits.
    ///
    /// If the client is connected, the core sends the commands that are in flight, followed by the request to
    /// close the session. Commands that are still queued aren't sent. The core doesn't expect any more input
    /// afterward.
    pub fn close_at_once(&mut self, now: LocalTime) {
        self.close(now);
        if let Some(closing) = &mut self.closing {
            closing.at_once = true;
        }
        self.advance(now);
    }

    /// Sets whether the session is *outlived*, which means that another process relies on what the session
    /// holds and may keep running after this client stops.
    ///
    /// Closing an outlived session sends nothing to the cluster, so the session expires as it would after a
    /// crash.
    #[doc(hidden)]
    pub fn set_outlived(&mut self, is_outlived: bool) {
        self.is_outlived = is_outlived;
    }

    /// Ends a closing session locally, without telling the cluster, if another process may still rely on what
    /// the session holds (see `set_outlived`). The cluster then lets the session expire (L31).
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
        // Before it closes the session, the leader responds to the queries that it received. It doesn't know
        // about the queries on the read connection, so the client has to wait for those itself.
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
            // From now on, the cluster may end the session and give its locks to other clients before this
            // client finds out.
            self.contacts.revoke();
            // Report the state even if the session was already suspended. This wakes the tasks that are
            // waiting for the session's guaranteed lifetime to run out, so that they check it again.
            self.state = SessionState::Suspended;
            self.outputs.push(Output::State(SessionState::Suspended));
            let link = link.id;
            self.request(now, link, ClientRequest::Close);
        }
    }

    /// Ends the session locally, which completes all outstanding calls and closes all connections.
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
