//! The client's end of a session, which handles commands, queries, events, keep-alives and finding the
//! leader.
//!
//! The core is a state machine that performs no I/O. It makes all the decisions, while its driver opens
//! connections and moves frames.
//!
//! The client's main connection goes to the leader, and carries commands, queries, keep-alives and events. An
//! optional read connection goes to a server that the application chooses, and carries only queries.

pub(crate) mod admission;
mod closings;
mod connection;
mod ending;
mod events;
mod expulsion;
mod handshake;
mod interface;
mod introducing;
mod keep_alive;
mod link;
mod queries;
mod reach;
mod relay;
mod responses;
mod results;
mod router;
mod sending;
mod spares;
#[cfg(test)]
mod tests;
mod timeouts;
mod window;

use std::time::Duration;

use atomix_protocol::access::Denial;
use atomix_protocol::client::{Consistency, Leadership, Servers};
use atomix_protocol::envelope::Envelope;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{Address, ClusterId, Index, LocalTime, Sequence, SessionId};
use bytes::Bytes;

use self::closings::Closings;
use self::ending::Closing;
use self::events::Sequencer;
pub use self::interface::{Input, Options, Output};
use self::keep_alive::Contacts;
use self::link::Link;
use self::queries::{Queries, QueryRequest};
use self::relay::SideLinks;
use self::router::Router;
use self::sending::ReaderUse;
use self::spares::Spares;
use self::window::Window;
use crate::client::outcome::NotDone;
use crate::client::session::{SessionEnd, SessionState};

/// The state machine that implements the client's end of a session. A new core immediately starts opening its
/// session.
#[derive(Debug)]
pub struct Core {
    options: Options,
    /// The frame that introduces this client.
    introduction: Option<Bytes>,
    /// Feature level of the server at the latest main link.
    server_feature_level: u32,
    router: Router,
    /// The main link, to the leader.
    link: Option<Link>,
    /// When to dial the main link next. `None` while there is one, or if there is no server to dial.
    dial_at: Option<LocalTime>,
    /// The read link.
    reader: Option<Link>,
    /// When to dial the read link next.
    reader_at: Option<LocalTime>,
    reader_failures: u32,
    reader_use: ReaderUse,
    side_links: SideLinks,
    spares: Spares,
    /// See [`Core::set_outlived`].
    is_outlived: bool,
    /// The last link id used.
    last_link: u64,
    /// Main links given up because their server did not respond, since a leader last confirmed a keep-alive.
    unresponsive_links: u32,
    /// Time that the last confirmed keep-alive took on the main link.
    confirmation_time: Option<Duration>,
    /// Until when the leader counts as busy with the other clients that have found it, and the time that it may take.
    busy_leader: (LocalTime, Duration),
    /// The session, once it is open.
    session: Option<SessionId>,
    /// Whether a request to open the session was sent. The session may then exist although no answer has
    /// arrived.
    open_sent: bool,
    /// Session timeout (τ): as requested, then as committed.
    timeout: Duration,
    /// Cluster of the session.
    cluster: Option<ClusterId>,
    window: Window,
    /// The first command that has gone into flight since the last turn.
    unsent: Option<Sequence>,
    resend: Resend,
    closings: Closings,
    queries: Queries,
    events: Sequencer,
    contacts: Contacts,
    closing: Option<Closing>,
    /// Maximum bytes of calls that wait for their turn.
    waiting_bytes: usize,
    /// Since when servers refuse commands for the client's log rate, and none was applied.
    throttled_since: Option<LocalTime>,
    /// The state last reported.
    state: SessionState,
    end: Option<SessionEnd>,
    /// Whether the client gave the session up by itself. The cluster may then still keep it.
    gave_up: bool,
    /// Since when, and why, servers deny this client.
    denied: Option<(LocalTime, Denial)>,
    /// The right that the latest refused request has lacked.
    missing_right: Option<MissingRight>,
    /// The last server that said it isn't the leader, and the leader that it named. Only used in errors.
    last_redirect: Option<(Address, Option<Address>)>,
    status_wanted: bool,
    /// Highest index in any reply, answer or event, and at least the session id.
    seen: Index,
    /// Latest leadership that a server has reported.
    leadership: Option<Leadership>,
    /// Highest index in any result or event that was given to the caller.
    delivered: Index,
    outputs: Vec<Output>,
}

/// Commands to send again on this link, after a gap or a refusal.
#[derive(Debug, Default)]
struct Resend {
    /// When to send again, and from which sequence on.
    due: Option<(LocalTime, Sequence)>,
    /// Lowest unanswered sequence at the last resend. While it stays the same, pauses grow.
    stuck_at: Option<Sequence>,
    tries: u32,
    /// The last gap after which commands were sent again at once. Further reports of it wait for a pause.
    answered_gap: Option<Sequence>,
}

/// Pause before commands are sent again to a busy server, or after a repeated gap. It doubles up to the
/// maximum pause.
const RESEND_PAUSE: Duration = Duration::from_millis(5);
const MAX_RESEND_PAUSE: Duration = Duration::from_millis(500);

impl Core {
    /// Creates a core that starts connecting to the cluster. `seed` determines its random delays.
    #[must_use]
    pub fn new(options: Options, seed: u64, now: LocalTime) -> Self {
        let mut core = Core {
            introduction: None,
            server_feature_level: 0,
            router: Router::new(options.servers.clone(), seed),
            link: None,
            dial_at: Some(now),
            reader: None,
            reader_at: Some(now),
            reader_failures: 0,
            reader_use: ReaderUse::default(),
            side_links: SideLinks::default(),
            spares: Spares::default(),
            is_outlived: false,
            last_link: 0,
            unresponsive_links: 0,
            confirmation_time: None,
            busy_leader: Default::default(),
            session: None,
            open_sent: false,
            timeout: options.session_timeout,
            cluster: options.cluster,
            window: Window::new(),
            unsent: None,
            resend: Resend::default(),
            closings: Closings::default(),
            queries: Queries::default(),
            events: Sequencer::default(),
            contacts: Contacts::new(options.clock_drift),
            closing: None,
            waiting_bytes: 0,
            throttled_since: None,
            state: SessionState::Suspended,
            end: None,
            gave_up: false,
            denied: None,
            missing_right: None,
            last_redirect: None,
            status_wanted: false,
            seen: Index::ZERO,
            leadership: None,
            delivered: Index::ZERO,
            outputs: Vec::new(),
            options,
        };
        core.advance(now);
        core
    }

    /// Submits a command, and returns the sequence number that was assigned to it.
    ///
    /// If the command is still queued in the client at `deadline`, it fails as *not done*. If it was already
    /// sent, it fails as *unknown*, but the client keeps resending it until a server responds.
    ///
    /// # Errors
    /// Returns an error if the queue of waiting calls is full (see [`Core::with_waiting_bytes`]), the command
    /// is too large, or the session has ended. The command then doesn't take effect.
    pub fn submit(
        &mut self,
        now: LocalTime,
        command: Bytes,
        deadline: Option<LocalTime>,
    ) -> Result<Sequence, NotDone> {
        let goes_into_flight = self.window.queued_bytes() == 0 && self.has_capacity_for_command(false);
        self.check_call(&command, goes_into_flight)?;
        let sequence = self.window.submit(command, deadline);
        self.admit_command(now);
        Ok(sequence)
    }

    /// Submits a command that the library sends on its own initiative, and returns the sequence number that
    /// was assigned to it.
    ///
    /// The command is never rejected because the client or a server is busy. At `deadline`, it fails as
    /// *unknown*, but the client keeps resending it until a server responds.
    ///
    /// # Errors
    /// Returns an error if the command is too large, or if the session has ended or is closing. A release
    /// that fails because the session is ending needs no retry, since ending a session releases everything
    /// that it holds.
    pub fn submit_reserved(
        &mut self,
        now: LocalTime,
        command: Bytes,
        deadline: Option<LocalTime>,
    ) -> Result<Sequence, NotDone> {
        self.check_call(&command, true)?;
        let sequence = self.window.submit(command, deadline);
        self.window.reserve(sequence);
        self.admit_command(now);
        Ok(sequence)
    }

    /// Submits a command from a `Drop` implementation. This works like [`Core::submit_reserved`] without a
    /// deadline.
    ///
    /// # Errors
    /// Returns an error if the command is too large, or if the session has ended or is closing.
    pub fn submit_detached(&mut self, now: LocalTime, command: Bytes) -> Result<Sequence, NotDone> {
        self.submit_reserved(now, command, None)
    }

    /// Submits a query, and returns the number that identifies it in [`Output::Answered`].
    ///
    /// The query times out if it hasn't been answered by `deadline`.
    ///
    /// # Errors
    /// Returns an error if the queue of waiting calls is full, the query is too large, or the session has
    /// ended.
    pub fn query(
        &mut self,
        now: LocalTime,
        query: Bytes,
        consistency: Consistency,
        deadline: Option<LocalTime>,
    ) -> Result<u64, NotDone> {
        self.check_call(&query, self.is_query_within_window())?;
        let instance = Envelope::instance(&query);
        let follows = self.window.last_submitted();
        let completed = self.window.last_completed();
        let after_sequence = match consistency {
            // The answer is reported after the results of the instance's earlier commands, so it must not be
            // older than these.
            Consistency::Causal => {
                let own = instance.and_then(|instance| self.window.unreported(Some(instance)));
                own.map_or(completed, |(_, last)| last)
            }
            Consistency::Sequential | Consistency::Linearizable => follows,
        };
        // A follower may learn of a commit a heartbeat later. The results behind the query would wait as long.
        let is_behind_command = after_sequence > completed;
        let suits_reader = match consistency {
            // Only the leader can answer some of the queries that name no instance.
            Consistency::Linearizable => instance.is_some() && self.reads_at_follower(now),
            Consistency::Sequential | Consistency::Causal => !self.reader_use.is_only_linearizable,
        };
        let leader_only = is_behind_command || !suits_reader;
        let question = QueryRequest {
            body: query,
            instance,
            consistency,
            follows,
            after_sequence,
            deadline,
            leader_only,
        };
        let number = self.queries.submit(question);
        self.admit_calls(now);
        Ok(number)
    }

    /// Requests the status of the server on the main connection, which is later delivered as
    /// [`Output::Status`].
    ///
    /// If the client isn't connected, it sends the request once it is. The request doesn't need a session.
    pub fn request_status(&mut self, now: LocalTime) {
        if self.state.is_final() {
            return;
        }
        self.status_wanted = true;
        self.send_status_request(now);
        self.advance(now);
    }

    /// Processes one input. The resulting outputs accumulate until you call [`Core::drain`].
    pub fn step(&mut self, now: LocalTime, input: Input) {
        if self.state.is_final() {
            return;
        }
        match input {
            Input::Tick => {}
            Input::Dialed(link) => self.on_dialed(now, link),
            Input::Closed(link) => self.on_closed(now, link),
            Input::Frame(link, bytes) => {
                self.on_frame(now, link, &bytes);
                // Frames come in batches. What they have made due can wait for the end of the turn.
                return self.report_state(now);
            }
        }
        self.advance(now);
    }

    /// Removes and returns the accumulated outputs, in order.
    pub fn drain(&mut self, now: LocalTime) -> Vec<Output> {
        self.advance(now);
        self.acknowledge_events();
        std::mem::take(&mut self.outputs)
    }

    /// Returns the time by which the driver must call [`Core::step`] with [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<LocalTime> {
        if self.state.is_final() {
            return None;
        }
        let deadline = |link: &Option<Link>, role| link.as_ref()?.deadline(self.response_timeout(role));
        let (main, reader) = self.bound();
        let deadlines = [
            deadline(&self.link, connection::LinkRole::Main),
            deadline(&self.reader, connection::LinkRole::Reader),
            self.next_dial(),
            self.side_link_deadline(),
            self.spares.deadline(),
            self.reader_at.filter(|_| self.wants_reader()),
            self.window.first_deadline().map(|(at, _)| at),
            self.resend.due.map(|(at, _)| at),
            self.queries.first_deadline().map(|(at, _)| at),
            self.queries.next_send(|leader_only| main || (reader && !leader_only)),
            self.contacts.next_at(),
            self.next_probe(),
            self.closing.as_ref().map(|closing| closing.give_up),
            (self.state == SessionState::Connected).then_some(self.contacts.valid_until()),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns the session's ID, or `None` if the session hasn't been opened yet.
    #[must_use]
    pub fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Returns the ID of the cluster, which is known once the session is open. From then on, the client
    /// rejects servers of other clusters.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Returns the current state of the session.
    #[must_use]
    pub fn state(&self) -> SessionState {
        self.state
    }

    /// Returns the reason why the session ended, or `None` if it hasn't ended.
    #[must_use]
    pub fn end(&self) -> Option<SessionEnd> {
        self.end
    }

    /// Returns the server addresses that the client knows, starting with those that the cluster reported.
    #[must_use]
    pub fn servers(&self) -> &[Address] {
        self.router.servers()
    }

    /// Takes the addresses of members that are known before the first connection. Unlike configured addresses, the
    /// client forgets them when the cluster reports others.
    #[doc(hidden)]
    pub fn begin_with_members(&mut self, addresses: Vec<Address>) {
        self.router.learn(Servers { configuration: Index::ZERO, addresses });
    }

    /// Returns `true` if the client abandoned the session by itself, in which case the session may still
    /// exist in the cluster.
    #[must_use]
    pub fn gave_up(&self) -> bool {
        self.gave_up
    }

    /// Returns the local time from which it is safe to rely on an acquired lock.
    ///
    /// If the servers were restored from a backup, then until this time another client may still believe that
    /// it holds the same lock from before the restore.
    #[must_use]
    pub fn settled_at(&self) -> LocalTime {
        self.contacts.settled_at()
    }

    /// Returns whether a leader serves the client, and its session is only suspended until [`Core::settled_at`].
    #[doc(hidden)]
    #[must_use]
    pub fn is_settling(&self) -> bool {
        self.link.as_ref().is_some_and(|link| link.confirmed) && self.contacts.is_unsettled()
    }

    /// Reports that the clock may have missed the duration `missed`. The session's validity is shortened by
    /// the same amount.
    pub fn add_missed_time(&mut self, missed: Duration) {
        self.contacts.add_missed_time(missed);
    }

    /// Returns the local time until which the session is guaranteed not to have expired.
    ///
    /// This time only moves backward if the clock missed some time or the leader lowered the session timeout.
    /// It becomes zero when the client asks to close the session.
    #[must_use]
    pub fn valid_until(&self) -> LocalTime {
        self.contacts.valid_until()
    }

    /// Returns the session timeout that the leader granted, or the requested one until the session is open.
    #[doc(hidden)]
    #[must_use]
    pub fn session_timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the number of commands that were sent more than once.
    #[must_use]
    pub fn retries(&self) -> u64 {
        self.window.retries()
    }

    /// Returns the number of duplicate events that were received and discarded.
    #[must_use]
    pub fn events_deduplicated(&self) -> u64 {
        self.events.deduplicated()
    }

    pub(crate) fn command_bytes(&self) -> usize {
        self.options.command_bytes
    }

    /// Does everything that is due.
    fn advance(&mut self, now: LocalTime) {
        self.leave_to_timeout();
        if self.state.is_final() {
            return;
        }
        self.give_up_links(now);
        self.dial_links(now);
        self.expire_calls(now);
        self.admit_calls(now);
        self.send_calls(now);
        let is_due = |at: Option<LocalTime>| at.is_some_and(|at| at <= now);
        if is_due(self.contacts.next_at()) || is_due(self.next_probe()) {
            self.keep_alive(now);
        }
        self.continue_closing(now);
        self.report_state(now);
    }

    /// Reports a change of the session's state. It is suspended unless the main link leads to a leader that
    /// has confirmed a keep-alive, and the session's validity has not passed.
    fn report_state(&mut self, now: LocalTime) {
        if self.state.is_final() {
            return;
        }
        let confirmed = self.link.as_ref().is_some_and(|link| link.confirmed);
        let state = if confirmed && now < self.contacts.valid_until() {
            SessionState::Connected
        } else {
            SessionState::Suspended
        };
        if state != self.state {
            self.state = state;
            self.outputs.push(Output::State(state));
        }
    }
}
