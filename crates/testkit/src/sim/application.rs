//! Program of a client: workloads that use the real handles in the client's session.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Waker};

use atomix_collections::map::op::Page;
use atomix_protocol::Sequence;
use atomix_resource::Session;
use atomix_session::Sessions;

use super::check::Check;
use super::client::Shared;
use super::line::Line;
use super::random::{Component, Random};
use super::workload::{self, Board, Task, User};

/// Program of one client. It ends with the session, unless the client recovers.
pub(super) struct Application {
    pub(super) line: Arc<Line>,
    /// The recovering client, if it is one.
    pub(super) sessions: Option<Arc<Sessions>>,
    pub(super) board: Rc<RefCell<Board>>,
    tasks: Vec<Task>,
    /// Sequence numbers of its lock requests.
    pub(super) contenders: Vec<Sequence>,
}

impl Application {
    pub(super) fn new(seed: u64, line: Arc<Line>, shared: &Shared<'_>) -> Self {
        let (board, mut random) = (Rc::<RefCell<Board>>::default(), Random::of(seed));
        let sessions = seed.is_multiple_of(2).then(|| Sessions::new(line.clone()));
        let user = || User {
            session: sessions.clone().map_or::<Arc<dyn Session>, _>(line.clone(), |sessions| sessions),
            board: board.clone(),
            meetings: shared.meetings.clone(),
            random: Random::of(random.next()),
            settings: shared.settings.clone(),
        };
        let tasks = workload::start(shared.settings, user);
        Application { line, sessions, board, tasks, contenders: Vec::new() }
    }

    /// Whether the program continues in the next session, and still holds guards of the last one.
    pub(super) fn delays_recovery(&self) -> bool {
        self.sessions.as_ref().is_some_and(|sessions| *sessions.guards().borrow() > 0)
    }

    /// The client has opened its next session. The program holds no guard of the last session.
    pub(super) fn recover(&mut self, line: Arc<Line>) -> Check {
        let board = self.board.borrow();
        let guards = board.held.len() + board.shares.len() + board.forgotten;
        check!("S14", guards == 0, "the program still has {guards} guards")?;
        self.line = line.clone();
        self.contenders.clear();
        if let Some(sessions) = self.sessions.clone() {
            self.tasks.push(Box::pin(async move { sessions.follow(line).await }));
        }
        Ok(())
    }

    /// Polls all tasks once. They begin new operations only if the client is `active`.
    pub(super) fn run(&mut self, active: bool) -> Check {
        self.board.borrow_mut().rests = !active;
        let mut cx = Context::from_waker(Waker::noop());
        self.tasks.retain_mut(|task| task.as_mut().poll(&mut cx).is_pending());
        self.board.borrow_mut().broken.take().map_or(Ok(()), Err)
    }

    /// Drops all guards and requests.
    pub(super) fn leave(&mut self) {
        self.tasks.clear();
        self.board.replace(Board::default());
    }

    /// The changes of a watch add up to the content of the map.
    pub(super) fn check_copy(&self, page: &Page) -> Check {
        let board = self.board.borrow();
        let Some((key, copy)) = &*board.copy.borrow() else { return Ok(()) };
        let held = page.entries.iter().filter(|(held, _)| key.as_ref().is_none_or(|key| key.0 == held));
        let held: Vec<_> = held.map(|(key, entry)| (key, &entry.value, entry.version)).collect();
        let told: Vec<_> = copy.iter().map(|(key, at)| (&key.0, &at.value.0, at.version.index())).collect();
        check!("I11", held == told, "a watch of {key:?} told of {told:?}, the map holds {held:?}")
    }
}

/// Returns the seed of a client's program, if the client has one.
pub(super) fn seed_of(seed: u64, client: usize, session: u64) -> Option<u64> {
    let mut random = Random::stream(seed, Component::Application, client as u64);
    random.chance(0.6).then(|| random.next() ^ session)
}
