//! Describes the circumstances of a violation: the active faults, the state of each server, and the most
//! recent events.

use std::collections::BTreeSet;

use super::{Line, Trace};
use crate::sim::faults::Class;
use crate::sim::nodes::server::{Server, id_of};
use crate::sim::nodes::versions::Version;
use crate::sim::run::world::World;
use crate::sim::trace::wording::{ENTRY_NOTATION, list, span};
use crate::sim::trace::{Actor, fault_wording, wording};

/// Number of lines in the excerpt: changes of the cluster, changes of the subject, and steps of the subject.
const CHANGES: usize = 15;
const OWN_CHANGES: usize = 6;
const OWN_DETAILS: usize = 15;

/// Describes the world after a failed check. It has the last events only if the run has a trace.
pub(crate) fn describe(world: &World, subject: Option<Actor>) -> String {
    let sections = [
        ("faults in effect".to_owned(), faults(world)),
        (
            format!("servers (the committed log ends at index {})", world.history.ledger.last()),
            servers(world),
        ),
        (format!("last events ({ENTRY_NOTATION})"), world.trace.excerpt(subject)),
    ];
    let mut text = String::new();
    for (title, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
        text += &format!("{title}:\n  {}\n", lines.join("\n  "));
    }
    text
}

fn faults(world: &World) -> Vec<String> {
    let state = &world.faults;
    let mut lines: Vec<String> =
        state.active.values().map(|fault| fault_wording::active(world, fault)).collect();
    let nodes = world.network.nodes;
    let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
    let cut: Vec<_> = pairs.filter(|(from, to)| world.network.is_blocked(*from, *to)).collect();
    if !cut.is_empty() {
        lines.push(format!("cut links: {}", fault_wording::links(world, &cut)));
    }
    match state.healed_at {
        Some(at) => lines.push(format!("the drawn faults have ended at {:?}", span(at))),
        None => {
            let constant = state.swarm.classes.iter().filter(|class| class.is_constant());
            lines.push(format!("possible at any moment: {}", list(constant)));
        }
    }
    let counts = Class::ALL.into_iter().map(|class| (class, world.coverage.faults(class)));
    let earlier = counts.filter(|(_, count)| *count > 0).map(|(class, count)| format!("{count} {class}"));
    lines.push(format!("so far, and each may be the cause: {}", list(earlier)));
    lines
}

fn servers(world: &World) -> Vec<String> {
    let servers = world.servers.iter().filter(|server| server.has_begun());
    servers
        .map(|server| format!("{}: {}", Actor::Server(server.number), list(state_of(world, server))))
        .collect()
}

fn state_of(world: &World, server: &Server) -> Vec<String> {
    let mut facts = Vec::new();
    if let Some(raft) = server.raft() {
        if raft.server() != id_of(server.number) {
            facts.push(format!("member {}", raft.server()));
        }
        facts.push(format!("{} in term {}", raft.role().as_str(), raft.term()));
        if let Some(leader) = raft.leader().filter(|leader| *leader != raft.server()) {
            facts.push(format!("follows {}", wording::member(world, leader)));
        }
        facts.push(format!("last entry {}", raft.last()));
        facts.push(format!("commit index {}", raft.commit_index()));
        facts.push(format!("applied index {}", raft.applied_index()));
    } else {
        facts.push(if server.process.is_some() { "runs without being a member" } else { "down" }.into());
    }
    for (applies, fact) in [
        (server.paused > 0, "paused"),
        (server.faults.broken, "its disk has failed"),
        (server.foreign.is_some(), "has the directory of another cluster"),
        (world.history.disk(server.number).harmed, "its disk is corrupt"),
        (world.history.is_repairing(server.number), "repairs its log"),
        (server.version != Version::NEWEST, "has an earlier version"),
    ] {
        if applies {
            facts.push(fact.into());
        }
    }
    facts
}

impl Trace {
    /// The last changes of the cluster, merged with the last changes and steps of the subject.
    fn excerpt(&self, subject: Option<Actor>) -> Vec<String> {
        let last = |count: usize, wanted: &dyn Fn(&Line) -> bool| -> Vec<usize> {
            (0..self.lines.len()).rev().filter(|at| wanted(&self.lines[*at])).take(count).collect()
        };
        let is_own = |line: &Line| Some(line.actor) == subject;
        // Sessions change so often that they would hide the servers.
        let mut chosen = last(CHANGES, &|line| !line.is_detail && !matches!(line.actor, Actor::Client(_)));
        chosen.extend(last(OWN_CHANGES, &|line| !line.is_detail && is_own(line)));
        chosen.extend(last(OWN_DETAILS, &|line| line.is_detail && (subject.is_none() || is_own(line))));
        BTreeSet::from_iter(chosen).into_iter().map(|at| self.lines[at].to_string()).collect()
    }
}
