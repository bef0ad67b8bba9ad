//! The replicated state of a journal (L40): its items, their retention, and the wakeups of waiting readers.

mod items;
mod reading;
mod transfer;

use std::time::Duration;

use atomix_resource::parts::Watchers;
use atomix_resource::{
    Answer, Apply, BadConfiguration, Bytes, Caller, ClusterTime, CommandContext, Context, Deletion, Hooks,
    Index, Measure, Operation, OrdMap, Participants, QueryContext, Reply, Resource, SessionId, SizeChange,
    Slice, StateSize, TimerId, memory,
};
use serde::{Deserialize, Serialize};

use self::items::{Item, Items, Time, size_of_item};
pub use self::transfer::{StoredJournal, stored_journal};
use super::op::{
    AddReader, Append, GetRetention, JournalOperations, Rejection, SetRetention, Subscribe, Trim,
    Unsubscribe, WAKEUPS, Wakeup,
};
use super::position::Position;
use super::retention::{Retention, WhenFull};

/// The minimum time between two checks for expired items, so that a busy journal drops them in batches.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);
/// What a named reader counts toward the quota, in addition to its name.
const READER_BYTES: usize = memory::item::<(String, Position)>() + memory::ALLOCATION;

/// The replicated state of a journal.
// `stored_journal` reads the fields up to `items` in this order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Journal {
    retention: Retention,
    /// Whether a client has set the retention since the journal was created.
    is_configured: bool,
    /// The position before the first item. This is the position of the last dropped item, or else one that
    /// belongs to the entry that created the journal.
    oldest: Position,
    /// The time of the last dropped item.
    dropped: Option<Time>,
    #[serde(with = "atomix_resource::ordered")]
    readers: OrdMap<String, Position>,
    items: Items,
    /// The total length of the readers' names.
    name_bytes: usize,
    /// The timer for the next check for expired items. It is set whenever there are items.
    timer: Option<TimerId>,
    subscriptions: Watchers<()>,
    /// The number of events since the journal last ended all subscriptions.
    wakeups: u8,
}

impl Resource for Journal {
    const KIND: &'static str = "std/journal";
    const HOOKS: Hooks<Self> = Hooks {
        created: Some(Self::created),
        state_size: Some(Self::state_size),
        size_change: Self::size_change,
        journal_gauges: Self::gauges,
        read_in_pieces: Hooks::IN_PIECES,
        ..Hooks::NONE
    };
    type Operations = JournalOperations;
    type Configuration = Option<Retention>;
    type Event = Wakeup;

    fn create(retention: Option<Retention>) -> Result<Self, BadConfiguration> {
        Ok(Journal {
            retention: retention.filter(|retention| retention.check().is_ok()).ok_or(BadConfiguration)?,
            is_configured: false,
            oldest: Position(0),
            dropped: None,
            readers: OrdMap::new(),
            items: Items::default(),
            name_bytes: 0,
            timer: None,
            subscriptions: Watchers::default(),
            wakeups: 0,
        })
    }

    fn timer_fired(&mut self, cx: &mut Context<'_>, _: TimerId) {
        self.timer = None;
        self.drop_expired(cx);
        self.update_timer(cx);
    }

    fn session_ended(&mut self, _: &mut Context<'_>, session: SessionId) -> Slice {
        self.subscriptions.end_session(session)
    }

    fn deletion_asked(&mut self, cx: &mut Context<'_>, _force: bool) -> Deletion {
        cx.publish(self.subscriptions.all(), &Wakeup { is_last: true });
        Deletion::Now
    }

    fn participants(&self, list: &mut Participants) {
        self.subscriptions.list_in(list);
    }
}

/// Implementations of the hooks in `Resource::HOOKS`.
impl Journal {
    /// Gives an empty journal a position that no earlier journal at its path had.
    fn created(&mut self, entry: Index) {
        self.oldest = Position::first_of(entry);
    }

    fn state_size(&self) -> StateSize {
        let readers = self.name_bytes + self.readers.len() * READER_BYTES;
        StateSize::new(self.items.len() as usize, self.items.bytes() as usize + readers)
            .with_requests(self.subscriptions.len())
    }

    fn size_change(&self, _: Measure, _: Caller, number: u16, body: &Bytes) -> Option<SizeChange> {
        let added = match number {
            Append::NUMBER => {
                let size = size_of_item(postcard::from_bytes(body).ok()?);
                let makes_room = self.retention.when_full() == WhenFull::DropOldest && self.excess(size) > 0;
                if makes_room { 0 } else { size as usize }
            }
            AddReader::NUMBER => {
                let AddReader { name, .. } = postcard::from_bytes(body).ok()?;
                if self.readers.contains_key(&name) { 0 } else { name.len() + READER_BYTES }
            }
            _ => return None,
        };
        Some(SizeChange::adding(added))
    }
}

/// Returns the time that lies `age_ms` before `now`.
fn time_before(now: ClusterTime, age_ms: u64) -> Time {
    Time::try_from(now.0).unwrap_or(Time::MAX).saturating_sub_unsigned(age_ms)
}

fn age_ms(time: Time, now: ClusterTime) -> u64 {
    time_before(now, 0).max(time).abs_diff(time)
}

impl Journal {
    fn newest(&self) -> Position {
        self.items.last().map_or(self.oldest, |item| item.position)
    }

    /// Returns by how much the journal would exceed its size limit with `added` more bytes.
    fn excess(&self, added: u64) -> u64 {
        (self.items.bytes() + added).saturating_sub(self.retention.max_bytes())
    }

    /// Drops the first `count` items. This is the only way in which items disappear, and it moves `oldest`
    /// so that a reader who needed one of them gets an error.
    fn drop_first(&mut self, cx: &mut Context<'_>, count: u64) {
        let Some(last) = count.checked_sub(1).and_then(|last| self.items.get(last)) else { return };
        (self.oldest, self.dropped) = (last.position, Some(last.time));
        let before = self.items.bytes();
        let freed = self.items.drop_first(count);
        cx.discard((before - self.items.bytes()) as usize, freed);
    }

    fn drop_expired(&mut self, cx: &mut Context<'_>) {
        let limit = time_before(cx.time(), self.retention.max_age_ms);
        self.drop_first(cx, self.items.count(|_, time| time <= limit));
    }

    /// Drops the items that exceed the size limit, if the retention allows that.
    fn drop_excess(&mut self, cx: &mut Context<'_>) {
        let mut excess = self.excess(0);
        if excess > 0 && self.retention.when_full() == WhenFull::DropOldest {
            let is_needed = |item: &Item<'_>| {
                let is_needed = excess > 0;
                excess = excess.saturating_sub(size_of_item(item.value));
                is_needed
            };
            self.drop_first(cx, self.items.from(0).take_while(is_needed).count() as u64);
        }
    }

    /// Makes sure that a timer is set if, and only if, there are items.
    fn update_timer(&mut self, cx: &mut Context<'_>) {
        if self.items.len() == 0 {
            self.cancel_timer(cx);
        } else if self.timer.is_none()
            && let Some(first) = self.items.get(0)
        {
            let left = self.retention.max_age_ms.saturating_sub(age_ms(first.time, cx.time()));
            self.timer = Some(cx.set_timer_after(Duration::from_millis(left).max(EXPIRY_INTERVAL)));
        }
    }

    fn cancel_timer(&mut self, cx: &mut Context<'_>) {
        if let Some(timer) = self.timer.take() {
            cx.cancel_timer(timer);
        }
    }

    /// Tells the subscribers to read again.
    ///
    /// Subscriptions end after a few events, so that a reader that has fallen behind costs nothing. Ending
    /// them after every event would instead cost each waiting reader a log entry for each item.
    fn wake(&mut self, cx: &mut Context<'_>) {
        if self.subscriptions.is_empty() {
            return;
        }
        self.wakeups = self.wakeups.wrapping_add(1) % WAKEUPS;
        let is_last = self.wakeups == 0;
        self.subscriptions.tell(cx, [()], &Wakeup { is_last });
        if is_last {
            self.subscriptions = Watchers::default();
        }
    }

    fn append(&mut self, cx: &mut Context<'_>, value: &[u8]) -> Result<Position, Rejection> {
        let (bytes, max_bytes) = (size_of_item(value), self.retention.max_bytes());
        if bytes > max_bytes {
            return Err(Rejection::TooLarge { bytes, max_bytes });
        }
        if self.retention.when_full() == WhenFull::Reject && self.excess(bytes) > 0 {
            return Err(Rejection::Full);
        }
        // The writes of a transaction share an entry, so the later ones count up from its first position.
        let first = Position::first_of(cx.index());
        let position = first.max(Position(self.newest().0.saturating_add(1)));
        self.items.push(Item { position, time: time_before(cx.time(), 0), value });
        self.drop_excess(cx);
        self.update_timer(cx);
        if position == first {
            self.wake(cx);
        }
        Ok(position)
    }
}

impl Apply<Append> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, command: Append) -> Result<Position, Rejection> {
        self.append(cx, &command.value)
    }

    fn apply_encoded(&mut self, cx: &mut CommandContext<'_>, command: &[u8]) -> Option<Reply> {
        let (value, []) = postcard::take_from_bytes(command).ok()? else { return None };
        Some(Reply::ok(&self.append(cx, value)))
    }
}

impl Apply<Trim> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Trim { through }: Trim) -> Result<u64, Rejection> {
        let count = self.count_through(through)?;
        self.drop_first(cx, count);
        self.update_timer(cx);
        Ok(count)
    }
}

impl Apply<SetRetention> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, command: SetRetention) -> Result<(), Rejection> {
        command.retention.check().map_err(|_| Rejection::InvalidRetention)?;
        (self.retention, self.is_configured) = (command.retention, true);
        self.drop_expired(cx);
        self.drop_excess(cx);
        self.cancel_timer(cx);
        self.update_timer(cx);
        Ok(())
    }
}

impl Apply<Subscribe> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, _: Subscribe) {
        self.subscriptions.add(cx.caller(), ());
    }
}

impl Apply<Unsubscribe> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Unsubscribe { subscription }: Unsubscribe) {
        self.subscriptions.remove(Caller { sequence: subscription, ..cx.caller() });
    }
}

impl Answer<GetRetention> for Journal {
    fn answer(&self, _: &QueryContext, _: GetRetention) -> (Retention, bool) {
        (self.retention, self.is_configured)
    }
}
