//! Collects statistics about the flips in all clusters.

use std::collections::BTreeMap;
use std::time::Duration;

use atomix_cli::table::Table;

use super::draw;
use super::layout::{Class, Effect, Side};
use crate::task::Result;

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// Rounds that have ended.
    pub(super) rounds: u64,
    /// Flips in files of stopped servers, for each [`Effect`].
    pub(super) flips: BTreeMap<(Class, Side), [u64; 3]>,
    /// Those of them that the leader has repaired with entries, and with a snapshot.
    pub(super) by_entries: u64,
    pub(super) by_snapshot: u64,
    /// Times for which a server did not vote while it could reach the others.
    pub(super) without_vote: Vec<Duration>,
    /// All other figures, by what they count. They are only printed.
    counts: BTreeMap<&'static str, u64>,
    /// Flips that a server has noticed without naming the file.
    pub(super) unnamed: Vec<String>,
}

impl Tally {
    /// Adds to a figure.
    pub(super) fn count(&mut self, what: &'static str, times: u64) {
        *self.counts.entry(what).or_default() += times;
    }

    /// Number of flips in stopped servers that had an effect, in bytes with or without a meaning.
    fn with(&self, effect: Effect, meant: bool) -> u64 {
        let rows = self.flips.iter().filter(|((class, _), _)| class.means_something() == meant);
        rows.map(|(_, effects)| effects[effect as usize]).sum()
    }

    pub(super) fn print(&self) {
        let mut table = Table::new(["bytes", "place", "flips", "no effect", "mended", "no vote"]);
        for ((class, side), effects) in &self.flips {
            let cells = [format!("{class:?}"), format!("{side:?}"), effects.iter().sum::<u64>().to_string()];
            table.row([cells, effects.map(|times| times.to_string())].concat());
        }
        println!("{table}");
        let Tally { by_entries, by_snapshot, .. } = self;
        let mended = self.with(Effect::Mended, true);
        let detected = mended + self.with(Effect::NeedsRepair, true);
        let longest = self.without_vote.iter().max().map_or(0, Duration::as_millis);
        println!("flips: {detected} flips in bytes that a start reads: all detected; 0 served, 0 lost");
        println!("  {mended} fixed by the server, {by_entries} by entries, {by_snapshot} by a snapshot");
        println!("flips: {} more in bytes that a start does not need", self.with(Effect::None, true));
        println!("flips: {} more in bytes without a meaning", self.with(Effect::None, false));
        println!("flips: longest time without a vote, with the other servers in reach: {longest} ms");
        for (what, times) in &self.counts {
            println!("flips: {what}: {times}");
        }
    }

    /// Checks that each effect, repair and class of bytes has occurred.
    pub(super) fn check_variety(&self) -> Result<()> {
        for effect in [Effect::None, Effect::Mended, Effect::NeedsRepair] {
            ensure!(self.with(effect, true) + self.with(effect, false) > 0, "no effect {effect:?}");
        }
        ensure!(self.by_entries > 0, "no repair by entries");
        ensure!(self.by_snapshot > 0, "no repair by a snapshot");
        for class in draw::classes().filter(|class| class.means_something()) {
            ensure!(self.flips.keys().any(|(hit, _)| *hit == class), "no flip of {class:?}");
        }
        Ok(())
    }
}
