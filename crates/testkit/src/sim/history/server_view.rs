//! Records a server's Raft state after each step, so that the checks can compare it with the next step.

use std::rc::Rc;

use atomix_protocol::{Configuration, EntryId, Index, ServerId, Term};
use atomix_raft::{Raft, Role};

use crate::sim::history::History;

/// State of a running server after its last step.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServerView {
    pub(crate) term: Term,
    pub(crate) role: Option<Role>,
    pub(crate) last: EntryId,
    pub(crate) commit: Index,
    pub(crate) applied: Index,
    pub(crate) snapshot: Index,
    /// The index up to which a leader considers each follower's log durable.
    pub(crate) matches: Vec<(ServerId, Index)>,
    /// The configuration in use, and the term of its entry if the log has it.
    pub(crate) configuration: Rc<Configuration>,
    configuration_term: Option<Term>,
}

impl History {
    /// Returns the view of a server that has stepped, and records a configuration that is new to it.
    pub(crate) fn next_view(&mut self, raft: &Raft, before: &ServerView) -> ServerView {
        let index = raft.configuration().index;
        let configuration_term = raft.entry_term(index).filter(|_| index > Index::ZERO);
        let is_same = before.configuration.index == index && before.configuration_term == configuration_term;
        if !is_same && index > Index::ZERO {
            self.membership.proposed(raft.configuration());
        }
        // Checkers recognise an unchanged configuration by its pointer.
        let is_unchanged = is_same && before.role.is_some();
        let configuration =
            if is_unchanged { before.configuration.clone() } else { Rc::new(raft.configuration().clone()) };
        ServerView {
            term: raft.term(),
            role: Some(raft.role()),
            last: raft.last(),
            commit: raft.commit_index(),
            applied: raft.applied_index(),
            snapshot: raft.snapshot_index(),
            matches: raft.matches().collect(),
            configuration,
            configuration_term,
        }
    }
}
