//! The client's end of a session, which handles commands, queries, events, keep-alives and finding the
//! leader.
//!
//! The core is a state machine that performs no I/O. It makes all the decisions, while its driver opens
//! connections and moves frames.
//!
//! The client's main connection goes to the leader, and carries commands, queries, keep-alives and events. An
//! optional read connection goes to a server that the application chooses, and carries only queries. The
//! client may also open side connections to look for a better route to the leader, and keep spare connections
//! to the other voters for a fast failover.
//!
//! The source uses these terms:
//!
//! - A *link* is a connection to a server. A link is *bound* once the session is attached to it.
//! - A *call* is a command or a query. A call is *queued* while the limits on concurrent calls hold it back,
//!   and *in flight* after that, even if there is no connection to send it on yet.
//! - The core *reports* a result by passing it to the driver, which may happen some time after the server's
//!   response arrived.
//! - The session's *validity* is the time until which it is guaranteed not to have expired.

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
use atomix_protocol::client::{Consistency, Leadership};
use atomix_protocol::envelope::Envelope;
use atomix_protocol::missing_right::MissingRight;
use atomix_protocol::{Address, ClusterId, EntryNumber, LocalTime, Sequence, SessionId};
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
#[doc(hidden)]
pub use self::router::Whereabouts;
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
    /// The encoded `Introduction` frame, which describes this client to operators.
    introduction: Option<Bytes>,
    /// The feature version of the server on the most recent main connection.
    server_feature_level: u32,
    router: Router,
    /// The main connection, which goes to the leader or to a server that may be the leader.
    link: Option<Link>,
    /// When to dial the next main connection. `None` while there is one, or if no server is known.
    dial_at: Option<LocalTime>,
    /// The read connection.
    reader: Option<Link>,
    /// When to dial the next read connection.
    reader_at: Option<LocalTime>,
    reader_failures: u32,
    reader_use: ReaderUse,
    side_links: SideLinks,
    spares: Spares,
    /// See [`Core::set_outlived`].
    is_outlived: bool,
    /// The most recently assigned link ID.
    last_link: u64,
    /// The number of bound main connections that timed out since a leader last confirmed a keep-alive.
    unresponsive_links: u32,
    /// How long the most recent keep-alive on the current main connection took to be confirmed.
    confirmation_time: Option<Duration>,
    /// After a slow search for the leader, the time until which the leader is assumed to be busy with other
    /// reconnecting clients, and the longer response timeout to use until then.
    busy_leader: (LocalTime, Duration),
    /// The session's ID, once the session is open.
    session: Option<SessionId>,
    /// Whether the client sent a request to open the session. If it did, the session may exist even though no
    /// response has arrived.
    open_sent: bool,
    /// The session timeout (τ). This is the requested value until the cluster reports the one that it chose.
    timeout: Duration,
    /// The ID of the cluster that the session belongs to.
    cluster: Option<ClusterId>,
    window: Window,
    /// The first command that is in flight but hasn't been passed to `send_commands` yet.
    unsent: Option<Sequence>,
    resend: Resend,
    closings: Closings,
    queries: Queries,
    events: Sequencer,
    contacts: Contacts,
    closing: Option<Closing>,
    /// The maximum total size of the queued calls, in bytes.
    waiting_bytes: usize,
    /// When the servers started rejecting commands because of this client's write rate limit. Cleared
    /// whenever a command is applied.
    throttled_since: Option<LocalTime>,
    /// The session state that was most recently reported to the driver.
    state: SessionState,
    end: Option<SessionEnd>,
    /// Whether the client abandoned the session by itself, in which case it may still exist in the cluster.
    gave_up: bool,
    /// When the servers started denying this client access, and why.
    denied: Option<(LocalTime, Denial)>,
    /// The permission that the most recently rejected request was missing.
    missing_right: Option<MissingRight>,
    /// The last server that said it isn't the leader, and the leader that it named. Only used in errors.
    last_redirect: Option<(Address, Option<Address>)>,
    status_wanted: bool,
    /// The highest entry number seen in a response or event. Once the session is open, this is at least the
    /// session's ID (Q1).
    seen: EntryNumber,
    /// The newest leadership that a server reported. The client presents it when it connects, so that the
    /// servers can detect that they lost history (S12).
    leadership: Option<Leadership>,
    /// The highest entry number of any result or event that was passed to the driver. No older query result
    /// may be reported after it (Q2).
    delivered: EntryNumber,
    outputs: Vec<Output>,
}

/// The schedule for resending commands on the current main connection, after the server reported a gap or
/// rejected a command.
#[derive(Debug, Default)]
struct Resend {
    /// When to resend, and the first sequence number to resend.
    due: Option<(LocalTime, Sequence)>,
    /// The lowest unanswered sequence number when the previous resend was scheduled. The pause grows as long
    /// as this number doesn't advance.
    stuck_at: Option<Sequence>,
    tries: u32,
    /// The most recent gap that triggered an immediate resend. If the server reports the same gap again, the
    /// client pauses before resending.
    answered_gap: Option<Sequence>,
}

/// The initial pause before commands are resent after a rejection or a repeated gap. The pause doubles up to
/// `MAX_RESEND_PAUSE`.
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
            seen: EntryNumber::ZERO,
            leadership: None,
            delivered: EntryNumber::ZERO,
            outputs: Vec::new(),
            options,
        };
        core.advance(now);
        core
    }

    /// Submits a command, and returns the sequence number that was assigned to it.
    ///
    /// If the command is still queued in the client at `deadline`, it fails as *not done*. If it is already
    /// in flight, it fails as *unknown*, but the client keeps sending it until a server responds.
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
            // The query's result is reported after those of earlier commands on the same instance, so it must
            // reflect these commands.
            Consistency::Causal => {
                let own = instance.and_then(|instance| self.window.unreported(Some(instance)));
                own.map_or(completed, |(_, last)| last)
            }
            Consistency::Sequential | Consistency::Linearizable => follows,
        };
        // A query that must see an unfinished command goes to the leader. A follower might not learn of the
        // commit until the next heartbeat, which would also delay all results behind the query.
        let is_behind_command = after_sequence > completed;
        let suits_reader = match consistency {
            // Some queries without an instance can only be answered by the leader.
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
                // Frames arrive in batches, so leave `advance` to the `drain` call that ends the batch.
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

    /// Returns what this session learned about where its cluster is.
    #[doc(hidden)]
    #[must_use]
    pub fn whereabouts(&self) -> Whereabouts {
        self.router.whereabouts()
    }

    /// Sets what is known about the cluster before the first connection.
    ///
    /// Unlike the configured addresses, these members are forgotten once the cluster reports its current
    /// ones.
    #[doc(hidden)]
    pub fn begin_with(&mut self, whereabouts: Whereabouts) {
        self.router.begin_with(whereabouts);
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

    /// Returns `true` if the client is in contact with a leader, and the session is suspended only because it
    /// has to wait until [`Core::settled_at`].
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

    /// Performs all work that is due at `now`.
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

    /// Updates the session's state, and reports it if it changed. The session is connected only if the leader
    /// confirmed a keep-alive on the main connection and the validity hasn't run out.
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
