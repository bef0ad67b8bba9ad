//! What a queue tells the registry and its handles: see [`Hooks`](atomix_resource::Hooks).

use atomix_resource::fencing::FenceRefusal;
use atomix_resource::footprint::{Keys, KeysRead, KeysWritten, Precondition};
use atomix_resource::{
    Bytes, Caller, ClusterTime, Index, Operation, QueueGauges, Sequence, SessionId, SizeChange, StateSize,
};

use super::task::TASK_BYTES;
use super::{Queue, of_session};
use crate::queue::op::{self, Reader, Unwatch, Watch};

impl Queue {
    pub(super) fn state_size(&self) -> StateSize {
        let bytes = self.waiting.bytes() + self.in_hand.bytes() + self.dead.bytes();
        let requests =
            self.grants.len() + self.takers.len() + self.watchers.len() + self.extension.schedules.len();
        StateSize::new(self.len(), bytes).with_requests(requests)
    }

    pub(super) fn keys_read(query: u16, _: &Bytes, reply: Option<&[u8]>) -> Option<KeysRead> {
        match query {
            // A further item does not change the first one.
            op::Peek::NUMBER => Some(KeysRead::presence(Keys::ONLY).with_reply(reply)),
            op::Inspect::NUMBER => {
                let inspection = reply.and_then(|reply| postcard::from_bytes::<op::Inspection>(reply).ok());
                let is_present = inspection.map(|inspection| inspection.ready > 0);
                Some(KeysRead { is_present, ..KeysRead::entries(Keys::ONLY) })
            }
            _ => None,
        }
    }

    pub(super) fn keys_written(command: u16, body: &Bytes) -> KeysWritten {
        let is_plain = |task: &op::NewTask| task.priority == 0 && task.delay_ms == 0 && task.key.is_none();
        let appends =
            || postcard::from_bytes::<op::Enqueue>(body).is_ok_and(|added| added.tasks.iter().all(is_plain));
        match command {
            // The other commands of readers remove or return an item.
            Watch::NUMBER | Unwatch::NUMBER => KeysWritten::Nothing,
            op::Pop::NUMBER => KeysWritten::Removes(Keys::ONLY, Precondition::Always),
            op::Push::NUMBER => KeysWritten::Sets(Keys::ONLY, Precondition::Always),
            op::Enqueue::NUMBER if appends() => KeysWritten::Sets(Keys::ONLY, Precondition::Always),
            _ => KeysWritten::Unknown,
        }
    }

    pub(super) fn judge_token(&self, token: Index) -> Option<Result<(), FenceRefusal>> {
        let greatest = self.extension.last_number?;
        Some(if self.tokens.contains(&token) {
            Ok(())
        } else if token <= greatest {
            Err(FenceRefusal::OutOfDate { token, greatest })
        } else {
            Err(FenceRefusal::NotAToken)
        })
    }

    pub(super) fn session_closes(&mut self, session: SessionId) {
        if self.is_extended() && !of_session(&self.grants, session).is_empty() {
            self.extension.closed.insert(session, ());
        }
    }

    pub(super) fn gauges(&self, now: ClusterTime) -> Option<QueueGauges> {
        let [waiting, running, dead] = self.lengths();
        Some(QueueGauges { waiting, longest_wait: self.waiting.longest_wait(now), running, dead })
    }

    pub(super) fn completed_request(command: u16, body: &Bytes) -> Option<Sequence> {
        let done = (command == op::Done::NUMBER).then(|| postcard::from_bytes::<op::Done>(body).ok());
        Some(done??.request)
    }

    pub(super) fn size_change(&self, caller: Caller, command: u16, body: &Bytes) -> Option<SizeChange> {
        let id = match command {
            op::Done::NUMBER => {
                self.grants.get(&Caller { sequence: Self::completed_request(command, body)?, ..caller })?.task
            }
            op::Pop::NUMBER => self.waiting.next(Reader::ANY, ClusterTime(u64::MAX))?,
            op::Cancel::NUMBER => {
                let id = self.select(&postcard::from_bytes::<op::Cancel>(body).ok()?.task);
                id.filter(|id| self.waiting.tasks().contains_key(id))?
            }
            op::Enqueue::NUMBER => {
                return Some(added(postcard::from_bytes::<op::Enqueue>(body).ok()?.tasks.iter(), 0));
            }
            op::Add::NUMBER => {
                let tasks = postcard::from_bytes::<op::Add>(body).ok()?.tasks;
                let extras = tasks.iter().map(|(_, extras)| extras.bytes()).sum();
                return Some(added(tasks.iter().map(|(task, _)| task), extras));
            }
            _ => return None,
        };
        let task = self.in_hand.get(&id).or_else(|| self.waiting.tasks().get(&id))?;
        Some(SizeChange { key: id.0.to_le_bytes().to_vec().into(), before: task.stored_bytes(), after: 0 })
    }
}

fn added<'a>(tasks: impl Iterator<Item = &'a op::NewTask>, extra_bytes: usize) -> SizeChange {
    let bytes = |task: &op::NewTask| task.value.len() + task.key.as_ref().map_or(0, String::len) + TASK_BYTES;
    SizeChange { after: tasks.map(bytes).sum::<usize>() + extra_bytes, ..SizeChange::default() }
}
