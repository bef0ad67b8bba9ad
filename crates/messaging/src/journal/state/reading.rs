//! Checks positions, reads pages, and keeps the positions of named readers (L41).

use std::time::Duration;

use atomix_resource::{
    Answer, Apply, ClusterTime, CommandContext, JournalGauges, QueryContext, ReaderGauges,
};

use super::{Journal, age_ms, time_before};
use crate::journal::op::{
    AddReader, Advance, EncodedPage, Head, Inspect, InspectReader, PAGE_BYTES, PAGE_ITEMS, READERS, Read,
    ReaderStatus, Rejection, RemoveReader, Rewind, Source, Status, is_valid_name,
};
use crate::journal::position::{Position, Start};

impl Journal {
    /// Returns the position that follows the first `count` items.
    fn position_after(&self, count: u64) -> Position {
        count.checked_sub(1).and_then(|last| self.items.get(last)).map_or(self.oldest, |item| item.position)
    }

    fn has_dropped_after(&self, position: Position) -> bool {
        position < self.oldest && self.dropped.is_some()
    }

    /// Counts the stored items up to and including `position`, which may belong to a dropped item.
    pub(super) fn count_through(&self, position: Position) -> Result<u64, Rejection> {
        let count = self.items.count(|stored, _| stored <= position);
        let is_known = self.position_after(count) == position || self.has_dropped_after(position);
        if is_known { Ok(count) } else { Err(Rejection::UnknownPosition { position }) }
    }

    /// Counts the stored items before `start`. Fails if a reader that starts there would miss an item.
    fn count_before(&self, start: Start, now: ClusterTime) -> Result<u64, Rejection> {
        let dropped = Err(Rejection::Dropped { oldest: self.oldest });
        match start {
            Start::Beginning => Ok(0),
            Start::Now => Ok(self.items.len()),
            Start::Last(count) => Ok(self.items.len().saturating_sub(count)),
            Start::After(position) if self.has_dropped_after(position) => dropped,
            Start::After(position) => self.count_through(position),
            Start::Ago(age) => {
                let limit = time_before(now, u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
                let has_missed = self.dropped.is_some_and(|time| time > limit);
                if has_missed { dropped } else { Ok(self.items.count(|_, time| time <= limit)) }
            }
        }
    }

    fn position_of_reader(&self, name: &str) -> Result<Position, Rejection> {
        self.readers.get(name).copied().ok_or(Rejection::NoSuchReader)
    }

    pub(super) fn place_reader(&mut self, name: String, position: Position) {
        let length = name.len();
        if self.readers.insert(name, position).is_none() {
            self.name_bytes += length;
        }
    }

    fn reader_status(&self, name: &str, position: Position, now: ClusterTime) -> ReaderStatus {
        let read = self.items.count(|stored, _| stored <= position);
        ReaderStatus {
            name: name.into(),
            position,
            lag: self.items.len() - read,
            lag_time: Duration::from_millis(self.items.get(read).map_or(0, |next| age_ms(next.time, now))),
            has_missed: self.has_dropped_after(position),
        }
    }

    fn reader_statuses(&self, now: ClusterTime) -> impl Iterator<Item = ReaderStatus> {
        self.readers.iter().map(move |(name, position)| self.reader_status(name, *position, now))
    }

    pub(super) fn gauges(&self, now: ClusterTime) -> Option<JournalGauges> {
        let gauges = |ReaderStatus { name, lag, lag_time, has_missed, .. }| ReaderGauges {
            name,
            lag,
            lag_time,
            has_missed,
        };
        let readers = self.reader_statuses(now).map(gauges).collect();
        Some(JournalGauges { items: self.items.len(), bytes: self.items.bytes(), readers })
    }
}

impl Answer<Read> for Journal {
    fn answer(&self, cx: &QueryContext, Read { source, limit }: Read) -> Result<EncodedPage, Rejection> {
        let start = match source {
            Source::Start(start) => start,
            Source::Reader(name) => Start::After(self.position_of_reader(&name)?),
        };
        let skipped = self.count_before(start, cx.time)?;
        let (mut heads, mut values) = (Vec::new(), Vec::new());
        for item in self.items.from(skipped).take((limit as usize).clamp(1, PAGE_ITEMS)) {
            if !heads.is_empty() && values.len() + item.value.len() > PAGE_BYTES {
                break;
            }
            values.extend_from_slice(item.value);
            let age_ms = age_ms(item.time, cx.time);
            heads.push(Head { position: item.position, age_ms, end: values.len() as u32 });
        }
        let remaining = self.items.len() - skipped - heads.len() as u64;
        Ok(EncodedPage { after: self.position_after(skipped), heads, values: values.into(), remaining })
    }
}

impl Answer<Inspect> for Journal {
    fn answer(&self, cx: &QueryContext, _: Inspect) -> Status {
        Status {
            retention: self.retention,
            items: self.items.len(),
            bytes: self.items.bytes(),
            oldest: self.oldest,
            newest: self.newest(),
            readers: self.reader_statuses(cx.time).collect(),
        }
    }
}

impl Answer<InspectReader> for Journal {
    fn answer(&self, cx: &QueryContext, query: InspectReader) -> Result<ReaderStatus, Rejection> {
        Ok(self.reader_status(&query.name, self.position_of_reader(&query.name)?, cx.time))
    }
}

impl Apply<AddReader> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, command: AddReader) -> Result<(), Rejection> {
        let AddReader { name, start } = command;
        if self.readers.contains_key(&name) {
            return Ok(());
        }
        if !is_valid_name(&name) {
            return Err(Rejection::InvalidName);
        }
        if self.readers.len() >= READERS {
            return Err(Rejection::TooManyReaders);
        }
        self.place_reader(name, self.position_after(self.count_before(start, cx.time())?));
        Ok(())
    }
}

impl Apply<Advance> for Journal {
    fn apply(&mut self, _: &mut CommandContext<'_>, command: Advance) -> Result<(), Rejection> {
        let Advance { name, from, to } = command;
        let position = self.position_of_reader(&name)?;
        if position != from {
            return Err(Rejection::Moved { position });
        }
        if to < from {
            return Err(Rejection::Backward);
        }
        // The items may have been dropped since the caller read them, which is no reason to reject its work.
        self.count_through(to)?;
        self.place_reader(name, to);
        Ok(())
    }
}

impl Apply<Rewind> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, command: Rewind) -> Result<Position, Rejection> {
        self.position_of_reader(&command.name)?;
        let position = self.position_after(self.count_before(command.start, cx.time())?);
        self.place_reader(command.name, position);
        self.wake(cx);
        Ok(position)
    }
}

impl Apply<RemoveReader> for Journal {
    fn apply(&mut self, cx: &mut CommandContext<'_>, RemoveReader { name }: RemoveReader) -> bool {
        let existed = self.readers.remove(&name).is_some();
        if existed {
            self.name_bytes = self.name_bytes.saturating_sub(name.len());
            self.wake(cx);
        }
        existed
    }
}
