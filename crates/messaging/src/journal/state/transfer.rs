//! Exports and imports a journal, whose items and readers keep their positions.
//!
//! An import accepts only positions that belong to earlier log entries. Otherwise, a journal that is later
//! created at the same path could use the same positions again.

use atomix_resource::{Apply, ClusterTime, CommandContext, RestoreError, Stored};

use super::items::{Item, StoredItem, Time};
use super::{Journal, age_ms, time_before};
use crate::journal::op::{Adopt, ExportedItem, History, Import, READERS, Rejection, is_valid_name};
use crate::journal::position::Position;
use crate::journal::retention::Retention;

/// A journal's state in a snapshot.
#[derive(Debug)]
pub struct StoredJournal<I> {
    /// The retention.
    pub retention: Retention,
    /// Whether a client has set the retention since the journal was created.
    pub is_configured: bool,
    /// The oldest position and the readers.
    pub history: History,
    /// An iterator that reads the items.
    pub items: I,
}

/// Reads a journal from a snapshot that was taken at `now`, without loading all of its items into memory.
///
/// # Errors
/// Fails if the state can't be read or decoded.
pub fn stored_journal(
    mut state: Stored,
    now: ClusterTime,
) -> Result<StoredJournal<impl Iterator<Item = Result<ExportedItem, RestoreError>>>, RestoreError> {
    let (retention, is_configured, oldest, dropped, readers) = state.read::<(_, _, _, Option<Time>, _)>()?;
    let history = History { oldest, dropped_age_ms: dropped.map(|time| age_ms(time, now)), readers };
    let exported = move |(position, time, value)| ExportedItem { position, age_ms: age_ms(time, now), value };
    let items = state.list::<StoredItem>()?.map(move |item| item.map(exported));
    Ok(StoredJournal { retention, is_configured, history, items })
}

impl Apply<Adopt> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, Adopt { history }: Adopt) -> Result<(), Rejection> {
        let History { oldest, dropped_age_ms, readers } = history;
        let is_unused = self.items.len() == 0 && self.dropped.is_none() && self.readers.is_empty();
        let highest = readers.iter().map(|(_, position)| *position).fold(oldest, Position::max);
        if !is_unused || highest.entry() >= cx.index() {
            return Err(Rejection::NotImportable);
        }
        if readers.len() > READERS {
            return Err(Rejection::TooManyReaders);
        }
        if !readers.iter().all(|(name, _)| is_valid_name(name)) {
            return Err(Rejection::InvalidName);
        }
        self.oldest = oldest;
        self.dropped = dropped_age_ms.map(|age| time_before(cx.time(), age));
        for (name, position) in readers {
            self.place_reader(name, position);
        }
        self.wake(cx);
        Ok(())
    }
}

impl Apply<Import> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, command: Import) -> Result<(), Rejection> {
        let Import { after, items } = command;
        let last = items.iter().try_fold(after, |last, item| (last < item.position).then_some(item.position));
        if after != self.newest() || last.is_none_or(|last| last.entry() >= cx.index()) {
            return Err(Rejection::NotImportable);
        }
        for ExportedItem { position, age_ms, value } in items {
            let previous = self.items.last().map(|item| item.time).or(self.dropped);
            let time = time_before(cx.time(), age_ms).max(previous.unwrap_or(Time::MIN));
            self.items.push(Item { position, time, value: &value });
        }
        self.drop_excess(cx);
        self.update_timer(cx);
        self.wake(cx);
        Ok(())
    }
}
