//! Runs a situation's script once, with a given list of deviations.

use std::time::Duration;

use atomix_protocol::peer::PeerMessage;
use atomix_protocol::{Index, ServerId};
use atomix_raft::Role;

use super::deviation::{self, Deviation};
use super::liveness::{self, Outcome};
use super::situations::{Action, Situation};
use crate::support::{Cluster, Step, members};

/// A deviation and the position at which it happens. Positions count the steps, actions and deviations since
/// the start of the script.
pub(super) type Choice = (usize, Deviation);

/// The line of a trace that separates the script from the recovery.
pub(super) const FAULTS_END: &str = "the faults end";

/// An execution that is still running at this position is caught in a loop.
const MAX_POSITIONS: usize = 10_000;

/// What an execution records while it runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Nothing, which is fastest.
    Check,
    /// The deviations that could follow the planned ones.
    Extend,
    /// A description of every step.
    Trace,
}

pub(super) struct Execution<'a> {
    situation: &'a Situation,
    cluster: Cluster,
    /// The deviations that haven't happened yet.
    plan: &'a [Choice],
    position: usize,
    mode: Mode,
    /// The deviations that could follow the planned ones.
    pub(super) extensions: Vec<Choice>,
    /// Duplicates that arrive when the faults end, each with its sender and receiver.
    copies: Vec<(u64, u64, PeerMessage)>,
    /// A description of what has happened so far, if the execution is traced.
    pub(super) trace: Option<Vec<String>>,
}

impl<'a> Execution<'a> {
    pub(super) fn new(situation: &'a Situation, plan: &'a [Choice], mode: Mode) -> Self {
        let is_traced = mode == Mode::Trace;
        Execution {
            situation,
            cluster: situation.cluster(is_traced),
            plan,
            position: 0,
            mode,
            extensions: Vec::new(),
            copies: Vec::new(),
            trace: is_traced.then(Vec::new),
        }
    }

    /// Runs the script, ends the faults, and checks that the cluster recovers.
    ///
    /// # Panics
    /// If a check fails.
    pub(super) fn run(&mut self) -> Outcome {
        self.run_steps();
        for action in self.situation.script {
            self.perform(*action);
        }
        self.deviate_while_idle();
        assert!(self.plan.is_empty(), "the script ended before {:?}", self.plan);
        self.note(|| FAULTS_END.into());
        self.apply(Deviation::Heal);
        liveness::check(&mut self.cluster)
    }

    fn perform(&mut self, action: Action) {
        if let Action::Wait(millis) = action {
            let end = self.cluster.now + Duration::from_millis(millis);
            while let Some(tick) = self.cluster.advance(end) {
                self.take(tick);
                self.run_steps();
            }
            return;
        }
        self.deviate_while_idle();
        self.note(|| format!("{action:?}"));
        self.act(action);
        self.run_steps();
    }

    fn deviate_while_idle(&mut self) {
        while self.deviates(None) {
            self.run_steps();
        }
    }

    /// Carries out an action. After a deviation, the cluster may reject it or have no leader to accept it.
    fn act(&mut self, action: Action) {
        let cluster = &mut self.cluster;
        let leader = cluster.leader().filter(|id| !cluster.server(*id).paused);
        match (action, leader) {
            (Action::Propose, _) => {
                for id in leaders(cluster) {
                    let _ = cluster.propose(id, &self.position.to_string());
                }
            }
            (Action::Read, _) => read(cluster, None),
            (Action::Change(text), Some(leader)) => {
                let change = members::parse(cluster.raft(leader), text).unwrap();
                let _ = cluster.change(leader, &change);
            }
            (Action::Transfer(to), Some(leader)) => {
                let _ = cluster.transfer(leader, Some(to));
            }
            // Only the liveness check brings back a server that a deviation has crashed.
            (Action::Force(Deviation::Restart(id, _) | Deviation::Damage(id)), _) if !cluster.is_up(id) => {}
            (Action::Force(deviation), _) => self.apply(deviation),
            _ => {}
        }
    }

    fn run_steps(&mut self) {
        while let Some(step) = self.cluster.next_step() {
            self.take(step);
        }
    }

    /// Takes a step, unless the plan has a deviation at this position.
    fn take(&mut self, step: Step) {
        if !self.deviates(Some(step)) {
            self.note(|| format!("{step:?}"));
            self.cluster.take_step(step);
        }
    }

    /// Moves past the next position. Returns whether a planned deviation happened there.
    fn deviates(&mut self, step: Option<Step>) -> bool {
        let position = self.position;
        assert!(position < MAX_POSITIONS, "liveness: the cluster never settles");
        self.position += 1;
        match self.plan {
            [(at, deviation), rest @ ..] if *at == position => {
                self.plan = rest;
                self.note(|| format!("DEVIATION {deviation:?}"));
                self.apply(*deviation);
                return true;
            }
            [] if self.mode == Mode::Extend => {
                let mut possible = deviation::possible(&self.cluster, step, self.situation.extra);
                let is_idle = matches!(step, None | Some(Step::Tick(_)));
                if is_idle && (self.cluster.has_faults() || !self.copies.is_empty()) {
                    possible.push(Deviation::Heal);
                }
                self.extensions.extend(possible.into_iter().map(|deviation| (position, deviation)));
            }
            _ => {}
        }
        false
    }

    fn apply(&mut self, deviation: Deviation) {
        let cluster = &mut self.cluster;
        match deviation {
            Deviation::Lose(from, to) => cluster.drop_message(from, to, 0),
            Deviation::Duplicate(from, to) => {
                self.copies.push((from, to, cluster.queued(from, to).swap_remove(0)));
                cluster.take_step(Step::Receive { from, to });
            }
            Deviation::Delay(from, to) => cluster.hold(from, to),
            Deviation::Close(from, to) => cluster.disconnect(from, to),
            Deviation::LateSync(id) => cluster.hang(id, true),
            Deviation::Timeout(id) => cluster.take_step(Step::Tick(id)),
            Deviation::Pause(id) => cluster.pause(id, true),
            Deviation::Crash(id) => self.crash(id, 0),
            Deviation::Restart(id, kept) => {
                self.crash(id, kept);
                restart(&mut self.cluster, id);
            }
            Deviation::Damage(id) => {
                self.crash(id, 0);
                self.cluster.server_mut(id).damage(Index(1));
                restart(&mut self.cluster, id);
            }
            Deviation::Snapshot(id) if cluster.server(id).paused => {}
            Deviation::Snapshot(id) => cluster.compact(id),
            Deviation::Heal => {
                cluster.end_faults();
                for (from, to, message) in self.copies.drain(..).rev() {
                    cluster.inject(from, to, message);
                }
                // A deposed leader is most likely to confirm a stale read before the delayed messages reach it.
                read(cluster, cluster.leader());
            }
        }
    }

    /// Stops a server. Its connections close, so their messages are lost, including delayed ones and duplicates.
    fn crash(&mut self, id: u64, kept: usize) {
        self.copies.retain(|(from, to, _)| *from != id && *to != id);
        self.cluster.crash(id, kept);
        self.cluster.stop(id);
    }

    /// Adds the cluster's new outputs to the trace, followed by a line about what happens next.
    pub(super) fn note(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.extend(self.cluster.take_log().into_iter().map(|output| format!("        {output}")));
            let millis = self.cluster.now.as_millis();
            trace.push(format!("{:3} at {millis} ms: {}", self.position.saturating_sub(1), line()));
        }
    }
}

/// Starts a stopped server. Like the engine, this doesn't start a server whose disk says that it was removed.
pub(super) fn restart(cluster: &mut Cluster, id: u64) {
    if cluster.server_mut(id).stored_configuration().member(ServerId(id)).is_some() {
        cluster.start(id);
    }
}

/// Returns every server that believes that it leads.
fn leaders(cluster: &Cluster) -> Vec<u64> {
    cluster.running().filter(|(_, raft)| raft.role() == Role::Leader).map(|(id, _)| id).collect()
}

fn read(cluster: &mut Cluster, except: Option<u64>) {
    for id in leaders(cluster).into_iter().filter(|id| Some(*id) != except) {
        let _ = cluster.read_next(id);
    }
}
