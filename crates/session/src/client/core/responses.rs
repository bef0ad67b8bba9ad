//! Handles the responses that arrive on the main and read connections.

use std::time::Duration;

use atomix_protocol::access::Denial;
use atomix_protocol::client::{
    AnswerHeader, ClientResponse, EndReason, History, NotAnswered, NotLogged, Opened, ReplyHeader,
    ReplyOutcome,
};
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::text::brief;
use atomix_protocol::{EntryNumber, LinkId, LocalTime, Sequence, SessionId};
use bytes::Bytes;

use super::closings::GIVE_UP_REJECTED;
use super::connection::LinkRole;
use super::link::LinkStage;
use super::window;
use super::{Core, Output};
use crate::client::outcome::{NotDone, Outcome, SessionError};
use crate::client::session::SessionEnd;

/// How long the servers must keep denying the client's handshake before it gives up. One denial isn't enough,
/// because a follower may not have applied a new ACL rule or access token yet.
const DENIED_FOR: Duration = Duration::from_millis(500);

impl Core {
    pub(super) fn on_response(&mut self, now: LocalTime, role: LinkRole, response: ClientResponse) {
        let Some((id, bound)) = self.link_mut(role).map(|link| (link.id, link.stage == LinkStage::Bound))
        else {
            return;
        };
        match (response, role, bound) {
            (ClientResponse::Servers(servers), ..) => self.router.learn(servers),
            (ClientResponse::History(history), ..) => self.on_history(now, history),
            (ClientResponse::Answer(header, body), _, true) => self.on_answer(now, id, header, body),
            (
                ClientResponse::NotAnswered { ticket, reason: NotAnswered::Forbidden },
                LinkRole::Main,
                true,
            ) => {
                if let Some(number) = self.queries.sent_on(id, ticket) {
                    self.end_query(
                        now,
                        number,
                        Err(SessionError::NotDone(NotDone::Forbidden)),
                        EntryNumber::ZERO,
                    );
                }
            }
            (ClientResponse::NotAnswered { ticket, reason }, _, true) => {
                // If the read server redirected the query, retry it at the leader. Do the same if it forbade
                // the query, because its ACL rules may be outdated.
                let redirected = matches!(reason, NotAnswered::Redirect(_) | NotAnswered::Forbidden);
                if let Some(number) = self.queries.sent_on(id, ticket) {
                    self.queries.retry(now, number, redirected && role == LinkRole::Reader);
                }
                if role == LinkRole::Reader {
                    self.avoid_reader(now);
                }
            }
            (response, LinkRole::Reader, _) => self.on_reader_response(now, response),
            (ClientResponse::Opened(opened), _, false) => self.on_opened(now, &opened),
            (ClientResponse::Attached(attached), _, false) if self.session == Some(attached.session) => {
                self.give_up_reply(now, attached.last_sequence);
                self.on_main_link_bound(now, attached.timeout_ms);
            }
            (ClientResponse::Reply(header, body), _, true) => self.on_reply(now, header, body),
            (ClientResponse::NotLogged { sequence, reason }, _, true) => {
                self.on_not_logged(now, sequence, reason);
            }
            (ClientResponse::Gap { expected }, _, true) => self.on_gap(now, expected),
            (ClientResponse::Event(header, bodies), _, true) => self.on_event(now, &header, &bodies),
            (ClientResponse::Confirmed { contact }, _, true) => self.on_confirmed(now, contact),
            (ClientResponse::NotLeader { leader, .. }, _, _) => self.on_not_leader(now, leader),
            (ClientResponse::Ended { session, reason }, _, _) => self.on_ended(session, reason),
            (ClientResponse::Status(status), _, _) => {
                self.status_wanted = false;
                self.outputs.push(Output::Status(status));
            }
            (ClientResponse::Refused { detail }, _, _) => {
                self.last_redirect = None;
                self.outputs.push(Output::Refused(brief(detail)));
                // A server sends this rejection if a query exceeds its size limit, which may be lower than
                // the client's. Count it against the queries in flight.
                self.count_closing_of_queries(now, id, GIVE_UP_REJECTED);
                self.leave(now, role);
            }
            // A spare connection uses the credentials that the client had when it opened that connection, and
            // those may be outdated. Try a new connection instead of ending the session.
            (ClientResponse::Denied(_), _, false)
                if self.link.as_ref().is_some_and(|link| link.was_spare) =>
            {
                self.leave(now, role);
            }
            (ClientResponse::Denied(denial), _, _) => {
                self.denied = Some((now, denial));
                self.finish(SessionEnd::Denied);
            }
            // Ignore responses that don't apply at this stage.
            _ => {}
        }
    }

    /// Handles a denied handshake on the main connection.
    ///
    /// The client tries again until the same denial has lasted for `DENIED_FOR`, and then ends the session.
    /// However, a connection limit never ends a session that is already open.
    pub(super) fn on_handshake_denied(&mut self, now: LocalTime, denial: Denial) {
        let since = match self.denied {
            Some((since, earlier)) if earlier == denial => since,
            _ => now,
        };
        self.denied = Some((since, denial));
        let outlasts = matches!(denial, Denial::Limit(_)) && self.session.is_some();
        if outlasts || now.since(since) < DENIED_FOR {
            self.leave(now, LinkRole::Main);
        } else {
            self.finish(SessionEnd::Denied);
        }
    }

    /// Returns the reason why the servers refuse to serve this client, or `None` if they aren't refusing.
    #[must_use]
    pub fn denial(&self) -> Option<Denial> {
        self.denied.map(|(_, denial)| denial)
    }

    /// Records which permission the client is missing, which a server reports just before it rejects a
    /// request. Reports on the read connection are ignored, because that server may have outdated ACL rules.
    pub(super) fn on_missing_right(&mut self, role: LinkRole, missing: &MissingRight) {
        if role == LinkRole::Main {
            self.missing_right = Some(missing.bounded());
        }
    }

    /// Returns the missing permission that a server most recently reported on the main connection, if any.
    #[must_use]
    pub fn missing_right(&self) -> Option<&MissingRight> {
        self.missing_right.as_ref()
    }

    /// Handles the remaining responses on the read connection. Its server may be lagging or partitioned, so
    /// an error closes only that connection. Only the leader can end the session.
    fn on_reader_response(&mut self, now: LocalTime, response: ClientResponse) {
        match response {
            ClientResponse::Attached(attached) if self.session == Some(attached.session) => {
                self.reader_failures = 0;
                if let Some(reader) = &mut self.reader {
                    reader.stage = LinkStage::Bound;
                }
            }
            // Accept events only from the main connection, where they arrive in order.
            ClientResponse::Event(..) | ClientResponse::Status(_) => {}
            _ => self.leave(now, LinkRole::Reader),
        }
    }

    /// Records a server's report on the cluster's history (S12). The main and read connections may report
    /// different leaderships, so only the newest one is kept.
    fn on_history(&mut self, now: LocalTime, history: History) {
        if self.leadership.map(|known| known.since) < history.leadership.map(|latest| latest.since) {
            self.leadership = history.leadership;
        }
        self.contacts.unsettled_until(now + Duration::from_millis(history.settled_in_ms));
    }

    /// Starts using the session that the cluster opened.
    fn on_opened(&mut self, now: LocalTime, opened: &Opened) {
        // Ignore a duplicate response, or one that belongs to a different attempt.
        if self.session.is_some() || opened.attempt != self.options.attempt {
            return;
        }
        self.session = Some(opened.session);
        // A session's ID is the number of the entry that opened it.
        self.seen = self.seen.max(EntryNumber(opened.session.0));
        self.outputs.push(Output::Opened(opened.session));
        self.on_main_link_bound(now, opened.timeout_ms);
    }

    /// Handles the response to a command (S5).
    fn on_reply(&mut self, now: LocalTime, header: ReplyHeader, body: Bytes) {
        self.seen = self.seen.max(header.index);
        let result = match header.outcome {
            ReplyOutcome::Applied => {
                self.throttled_since = None;
                Ok(Outcome { index: header.index.to_application(), body })
            }
            ReplyOutcome::ReplyGone => Err(SessionError::Unknown(
                "the command was applied, but the servers no longer have its reply".into(),
            )),
            ReplyOutcome::Skipped => Err(self.window.skipped(header.sequence)),
        };
        self.end_command(now, header.sequence, result, header.event_index);
    }

    /// Handles a command that the server rejected without logging it (S4).
    ///
    /// No later command can be applied until this sequence number is used, so the client either retries the
    /// command or sends a skip in its place. An earlier copy of the command may already be in the log, so the
    /// outcome is only known once the server responds to the skip.
    fn on_not_logged(&mut self, now: LocalTime, sequence: Sequence, reason: NotLogged) {
        let waits = self.waits_after(now, reason);
        let needs_skip = self.window.refuse(sequence, reason, waits);
        // A skip, which uses up the command's sequence number, also needs capacity on the server. Send it
        // immediately only if the rejection wasn't temporary and no resend is scheduled.
        if needs_skip && !window::is_temporary(reason) && self.resend.due.is_none() {
            // The server reports a gap for the later commands in flight, which makes the client resend them.
            self.send_commands(now, sequence, sequence);
        } else {
            self.resend_later(now, sequence);
        }
    }

    /// Resends commands after the server reported a gap in the sequence (S3).
    ///
    /// Only the first report of a gap can trigger an immediate resend. If the server reports the same gap
    /// again, the client pauses before resending.
    fn on_gap(&mut self, now: LocalTime, expected: Sequence) {
        let lowest = self.window.lowest_unanswered();
        let last = self.window.last_admitted();
        // If the expected sequence number isn't in flight, the server is lagging or is responding to an old
        // request.
        let plausible = (lowest..=last).contains(&expected);
        if plausible && self.resend.due.is_none() && self.resend.answered_gap != Some(expected) {
            self.resend.answered_gap = Some(expected);
            self.send_commands(now, expected, last);
        } else {
            self.resend_later(now, if plausible { expected } else { lowest });
        }
    }

    /// Handles a confirmed keep-alive, which extends the session's validity (L2) and proves that the main
    /// connection leads to the leader.
    fn on_confirmed(&mut self, now: LocalTime, contact: u64) {
        if let Some(sent) = self.contacts.sent_at(contact) {
            self.confirmation_time = Some(now.since(sent));
        }
        if self.contacts.confirm(contact, self.timeout) {
            self.unresponsive_links = 0;
            self.note_busy_leader(now);
            self.router.found();
            self.record_route();
            self.drop_uninvited_spares();
            if let Some(link) = &mut self.link {
                link.confirmed = true;
            }
        }
    }

    fn on_ended(&mut self, session: SessionId, reason: EndReason) {
        if self.session != Some(session) {
            return;
        }
        let end = match reason {
            EndReason::Closed => SessionEnd::Closed,
            // The request to close may have succeeded earlier, and its response may have been lost.
            EndReason::Unknown if self.closing.is_some() => SessionEnd::Closed,
            EndReason::Expired | EndReason::Unknown | EndReason::WrongKey => SessionEnd::Expired,
            EndReason::TakenOver => SessionEnd::TakenOver,
            EndReason::Restored => SessionEnd::Restored,
        };
        self.finish(end);
    }

    fn on_answer(&mut self, now: LocalTime, link: LinkId, header: AnswerHeader, body: Bytes) {
        if let Some(number) = self.queries.sent_on(link, header.ticket) {
            self.end_query(
                now,
                number,
                Ok(Outcome { index: header.index.to_application(), body }),
                header.event_index,
            );
        }
    }
}
