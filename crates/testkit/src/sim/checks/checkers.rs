//! Invariants of consensus and disks, checked after every step of a server.
//!
//! Each check looks only at the server that stepped. So its cost does not grow with the run.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use atomix_protocol::peer::{AppendOutcome, PeerMessage};
use atomix_protocol::{
    Configuration, Entry, EntryId, EntryKind, HardState, Incarnation, Index, Member, ServerId, Term,
    WriteBatch,
};
use atomix_raft::{Raft, Role};

use crate::sim::checks::disk_recovery::Contents;
use crate::sim::checks::no_early_deadline::Pace;
use crate::sim::checks::{Broken, Check};
use crate::sim::history::logs::{Chain, Committed, Known, Ledger, Shadow};
use crate::sim::history::membership::{Membership, has_quorum};
use crate::sim::nodes::versions::Version;
use crate::sim::run::coverage::Situation;

/// State of a running server after its last step.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    pub(crate) term: Term,
    pub(crate) role: Option<Role>,
    pub(crate) last: EntryId,
    pub(crate) commit: Index,
    applied: Index,
    snapshot: Index,
    /// The index up to which a leader considers each follower's log durable.
    matches: Vec<(ServerId, Index)>,
    /// The configuration in use, and the term of its entry if the log has it.
    pub(crate) configuration: Rc<Configuration>,
    configuration_term: Option<Term>,
}

/// Everything known about consensus and disks, independent of the servers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checker {
    pub(crate) known: Known,
    pub(crate) ledger: Ledger,
    pub(crate) membership: Membership,
    pub(crate) pace: Pace,
    /// By data directory. Emptied directories stay in the list, because their acknowledgements counted.
    pub(crate) shadows: Vec<Shadow>,
    /// The directory of each server.
    pub(crate) directories: Vec<usize>,
    /// All versions that have run with each data directory.
    pub(crate) binaries: BTreeSet<(usize, Version)>,
    pub(crate) seen: Vec<Seen>,
    /// Configurations that servers have stored as committed, and that are not checked yet.
    pub(crate) kept: Vec<(usize, Configuration)>,
    pub(crate) leaders: BTreeMap<Term, usize>,
    /// Hash of the state at an index, and the first server that had it.
    pub(crate) digests: BTreeMap<Index, (u64, usize)>,
    pub(crate) contents: Contents,
    /// They are counted at the end of the run.
    pub(crate) situations: Vec<Situation>,
}

/// Id of a founding server.
pub(crate) fn id_of(server: usize) -> ServerId {
    ServerId(server as u64 + 1)
}

/// Name of a server in violations.
pub(crate) fn name_of(server: usize) -> String {
    format!("server {}", id_of(server))
}

impl Checker {
    pub(crate) fn new(servers: usize) -> Self {
        let shadows = vec![Shadow::default(); servers];
        let seen = vec![Seen::default(); servers];
        Checker { shadows, seen, directories: (0..servers).collect(), ..Checker::default() }
    }

    pub(crate) fn shadow(&self, server: usize) -> &Shadow {
        &self.shadows[self.directories[server]]
    }

    pub(crate) fn directory_of(&self, server: usize) -> Option<usize> {
        self.directories.get(server).copied()
    }

    /// Links the incarnation to the server's data directory.
    pub(crate) fn inhabits(&mut self, server: usize, incarnation: Incarnation) {
        self.membership.directories.insert(incarnation, self.directories[server]);
    }

    /// A server writes a batch. Logs match. Cluster time never decreases along a log.
    pub(crate) fn issued(&mut self, server: usize, token: u64, batch: &WriteBatch) -> Check {
        if let Some(identity) = batch.identity {
            self.inhabits(server, identity.incarnation);
        }
        self.kept.extend(batch.configuration.clone().map(|configuration| (server, configuration)));
        if batch.abstention == Some(None) {
            self.check_repair_ends(server)?;
        }
        let shadow = &mut self.shadows[self.directories[server]];
        let mut before = batch.truncate_after.unwrap_or(shadow.issued.last());
        let cut = shadow.issue(token, batch, &mut self.known, &self.ledger)?;
        self.situations.extend((cut > 0).then_some(Situation::SuffixTruncated));
        for entry in &batch.entries {
            let time = self.known.find(before).map(|(_, entry)| entry.time);
            check!("I6", time <= Some(entry.time), "time runs back: {entry:?} after {before} at {time:?}")?;
            before = entry.id;
        }
        Ok(())
    }

    /// A write is durable. Durable term and vote never go back.
    pub(crate) fn written(&mut self, server: usize, token: u64) -> Check {
        let shadow = &mut self.shadows[self.directories[server]];
        let before = shadow.durable_hard_state;
        let was_repairing = shadow.repair_until.is_some();
        shadow.done(token);
        shadow.acknowledged = true;
        let after = shadow.durable_hard_state;
        if was_repairing && shadow.repair_until.is_none() {
            self.situations.extend(shadow.repaired());
        }
        let same_vote = before.voted_for.is_none() || before.voted_for == after.voted_for;
        let kept = after.term > before.term || after.term == before.term && same_vote;
        check!("I6", kept, "durable {before:?} became {after:?}")
    }

    /// A snapshot is published.
    pub(crate) fn published(&mut self, server: usize, last: EntryId) -> Check {
        let shadow = &mut self.shadows[self.directories[server]];
        let before = shadow.snapshot;
        shadow.snapshot = before.max(last);
        shadow.given_snapshot |= last.index > shadow.durable.last().index;
        check!("I6", last.index >= before.index, "snapshot {before} was followed by {last}")?;
        self.check_snapshot(last)
    }

    pub(crate) fn check_snapshot(&self, last: EntryId) -> Check {
        let committed = self.ledger.id_at(last.index);
        check!("I4", committed == Some(last), "snapshot of {last}, committed is {committed:?}")
    }

    /// A server sends a message. Everything that a reply promises must be durable.
    pub(crate) fn sent(&self, server: usize, to: Option<ServerId>, message: &PeerMessage) -> Check {
        let shadow = self.shadow(server);
        self.check_said(server, message)?;
        let durable = shadow.durable_hard_state;
        match message {
            PeerMessage::RequestVoteReply(reply) if reply.granted => {
                let vote = HardState { term: reply.asked, voted_for: to };
                check!("I6", to.is_none() || durable == vote, "gave {vote:?} with {durable:?} on disk")
            }
            PeerMessage::AppendEntriesReply(reply) => {
                let AppendOutcome::Durable(through) = reply.outcome else { return Ok(()) };
                let held = shadow.durable.last().index.max(shadow.snapshot.index);
                check!("I4", held >= through, "acknowledged {through} while its disk holds {held}")?;
                check!("I6", durable.term >= reply.term, "sends {reply:?} with {durable:?} on disk")
            }
            _ => Ok(()),
        }
    }

    /// A server has stepped. Returns its applied index, if that changed.
    pub(crate) fn observe(&mut self, server: usize, raft: &Raft) -> Result<Option<Index>, Broken> {
        let before = std::mem::take(&mut self.seen[server]);
        let index = raft.configuration().index;
        let configuration_term = raft.entry_term(index).filter(|_| index > Index::ZERO);
        let same = before.configuration.index == index && before.configuration_term == configuration_term;
        if !same && index > Index::ZERO {
            self.membership.proposed(raft.configuration());
        }
        let unchanged = before.role.filter(|_| same).map(|_| before.configuration.clone());
        let now = Seen {
            term: raft.term(),
            role: Some(raft.role()),
            last: raft.last(),
            commit: raft.commit_index(),
            applied: raft.applied_index(),
            snapshot: raft.snapshot_index(),
            matches: raft.matches().collect(),
            configuration: unchanged.unwrap_or_else(|| Rc::new(raft.configuration().clone())),
            configuration_term,
        };
        let grows = now.term >= before.term && now.commit >= before.commit && now.applied >= before.applied;
        check!("I6", grows && now.snapshot >= before.snapshot, "{before:?} became {now:?}")?;
        let indexes = [now.snapshot, now.applied, now.commit, now.last.index];
        check!("I6", indexes.is_sorted(), "out of order: {now:?}")?;
        self.check_stands_back(server, now.role)?;
        let led = before.role == Some(Role::Leader) && before.term == now.term;
        let leads = now.role == Some(Role::Leader);
        if leads && led {
            check!("I2", now.last.index >= before.last.index, "a leader cut its log: {before:?}, {now:?}")?;
        } else if leads {
            self.elected(server, raft)?;
        }
        if led && now.matches != before.matches {
            self.check_matches(raft, &before.matches)?;
        }
        if now.commit > before.commit {
            // A leader counts copies only of entries of its own term. Earlier ones are committed with them
            // (§3.6.2).
            if led
                && leads
                && let Some(id) = self.id_at(server, raft, now.commit)
            {
                check!("I4", id.term == now.term, "the leader of {} counted copies of {id}", now.term)?;
            }
            self.committed(server, raft, &before, now.commit)?;
        }
        self.check_configuration(server, raft, &before, &now)?;
        let applied = (now.applied != before.applied).then_some(now.applied);
        self.seen[server] = now;
        Ok(applied)
    }

    /// A server was elected. No other server leads in this term. The leader has all committed entries.
    fn elected(&mut self, server: usize, raft: &Raft) -> Check {
        let term = raft.term();
        let other = *self.leaders.entry(term).or_insert(server);
        check!("I1", other == server, "{} and {} both lead in {term}", id_of(other), id_of(server))?;
        if let Some(last) = self.ledger.last_before(term) {
            let id = last.entry.id;
            let held = self.id_at(server, raft, id.index);
            let covered = raft.snapshot_index() >= id.index;
            check!("I3", covered || held == Some(id), "leads {term} with {held:?} where {id} is committed")?;
        }
        let next = self.ledger.last().next();
        if let Some((old, chain)) = self.shadow(server).issued.at(next)
            && old < term
            && self.is_durable(raft.configuration(), next, chain)
        {
            self.situations.push(Situation::OldTermOnMajority);
        }
        Ok(())
    }

    /// A leader only counts copies that exist. A follower in a later term may have lost the copy since.
    fn check_matches(&self, raft: &Raft, before: &[(ServerId, Index)]) -> Check {
        for (id, index) in raft.matches() {
            let is_old = before.iter().any(|(other, before)| *other == id && *before >= index);
            let shadow = raft.configuration().member(id).and_then(|member| self.shadow_of(member));
            // An entry that a full disk has refused exists only in the leader's memory.
            let entry = raft.entry_term(index).and_then(|term| self.known.find(EntryId::new(term, index)));
            let (Some(shadow), Some((chain, _))) = (shadow, entry) else { continue };
            let may_lack = is_old || shadow.durable_hard_state.term > raft.term();
            check!("I4", may_lack || shadow.answers_for(index, *chain), "counts {index}, which {id} lacks")?;
        }
        Ok(())
    }

    fn shadow_of(&self, member: &Member) -> Option<&Shadow> {
        self.membership.directory(member.incarnation).map(|directory| &self.shadows[directory])
    }

    fn id_at(&self, server: usize, raft: &Raft, index: Index) -> Option<EntryId> {
        let issued = || self.shadow(server).issued.at(index).map(|(term, _)| EntryId::new(term, index));
        raft.entry(index).map(|entry| entry.id).or_else(issued)
    }

    /// Returns the entry that a server has written at this index.
    pub(crate) fn logged(&self, server: usize, index: Index) -> Option<&Entry> {
        let (term, _) = self.shadow(server).issued.at(index)?;
        self.known.find(EntryId::new(term, index)).map(|(_, entry)| entry)
    }

    /// Whether a quorum has stored the entry. Learners don't count.
    fn is_durable(&self, configuration: &Configuration, index: Index, chain: Chain) -> bool {
        let has_it = |shadow: &Shadow| shadow.answers_for(index, chain);
        has_quorum(configuration, |member| self.shadow_of(member).is_some_and(has_it))
    }

    /// Committed entries never change, and are on a majority of disks.
    fn committed(&mut self, server: usize, raft: &Raft, before: &Seen, through: Index) -> Check {
        let first = before.commit.max(raft.snapshot_index()).max(self.shadow(server).issued.base.index);
        for index in (first.0 + 1..=through.0).map(Index) {
            match (self.id_at(server, raft, index), self.ledger.id_at(index)) {
                (None, _) => return fail!("I4", "knows {index} committed and does not hold it"),
                (Some(id), Some(known)) => check!("I4", known == id, "has {id} committed where {known} is")?,
                (Some(id), None) => self.commit_first(raft, before, id)?,
            }
        }
        check!("I4", through <= self.ledger.last(), "commits {through}, others only {}", self.ledger.last())
    }

    /// A server is the first to commit an entry.
    fn commit_first(&mut self, raft: &Raft, before: &Seen, id: EntryId) -> Check {
        check!("I4", id.index == self.ledger.last().next(), "commits {id} after {}", self.ledger.last())?;
        let Some((chain, entry)) = self.known.find(id).cloned() else {
            return fail!("I4", "commits {id}, which no disk was asked to keep");
        };
        // A configuration change may have begun or ended in the same step.
        let counted = before.role.is_some() && self.is_durable(&before.configuration, id.index, chain);
        let is_durable = counted || self.is_durable(raft.configuration(), id.index, chain);
        check!("I4", is_durable, "commits {id} without a durable quorum of {:?}", raft.configuration())?;
        let joint = raft.configuration().outgoing_voters.is_some() && entry.kind == EntryKind::Session;
        self.situations.extend(joint.then_some(Situation::CommitWhileJoint));
        let follows = crate::sim::history::logs::chain(self.ledger.last_chain(), &entry) == chain;
        check!("I4", follows, "commits {id}, which does not follow what is committed")?;
        if entry.kind == EntryKind::Configuration {
            self.membership.commit(&entry, raft.server(), &mut self.situations)?;
        }
        self.check_raise(&entry)?;
        self.pace.committed(&entry)?;
        self.ledger.push(Committed { entry, chain, in_term: raft.term() });
        Ok(())
    }

    /// A server has stopped. Only the content of its disk still counts.
    pub(crate) fn stopped(&mut self, server: usize) {
        self.seen[server] = Seen::default();
        // The stored configuration may not be durable.
        self.kept.retain(|(at, _)| *at != server);
    }

    /// A server's directory was emptied. From now on it is a new server.
    pub(crate) fn wiped(&mut self, server: usize) {
        self.membership.wiped(self.directories[server]);
        self.directories[server] = self.shadows.len();
        self.shadows.push(Shadow::default());
    }
}
