//! Encodes upgrade holds, both as a setting that servers announce and as a record in the log (M12).
//!
//! Both forms are encoded in the name of a feature version, or *level*. Servers of every release store and
//! forward such names without interpreting them, so the hold itself doesn't prevent a rollback.

use core::time::Duration;

use atomix_protocol::feature::Record;
use atomix_protocol::upgrade::{Hold, HoldStatus};
use atomix_protocol::{ClusterTime, Index};

/// The level of an active hold.
pub(crate) const BEGUN: u16 = 1;
/// The level value that marks an upgrade hold as ended.
pub(crate) const ENDED: u16 = 2;
/// The placeholder for an absent number in a name.
const NONE: &str = "-";

/// An upgrade hold, as recorded among the replicated feature versions. Only the hold with the highest index
/// applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LoggedHold {
    /// The leader's last log index when it decided on the hold.
    pub(crate) index: Index,
    pub(crate) since: ClusterTime,
    /// The length of the hold, or `None` if it lasts until an operator finishes the upgrade.
    pub(crate) millis: Option<u64>,
    /// Identifies the upgrade that this hold applies to, if a server's setting started the hold
    /// automatically. A different upgrade gets a new hold.
    pub(crate) upgrade: Option<u64>,
}

impl LoggedHold {
    /// Returns the active hold, if any.
    pub(crate) fn find(levels: &atomix_session::Levels) -> Option<Self> {
        let all = levels.iter().filter_map(|(name, level)| Some((LoggedHold::parse(name)?, level)));
        let (latest, level) = all.max_by_key(|(hold, _)| hold.index)?;
        (level == BEGUN).then_some(latest)
    }

    pub(crate) fn name(&self) -> String {
        let LoggedHold { index, since, millis, upgrade } = *self;
        Record::Hold.name(&format!("{} {} {} {}", index.0, since.0, text(millis), text(upgrade)))
    }

    fn parse(name: &str) -> Option<Self> {
        let mut numbers = Record::Hold.text_of(name)?.split(' ').map(|number| number.parse().ok());
        let index = Index(numbers.next()??);
        let since = ClusterTime(numbers.next()??);
        Some(LoggedHold { index, since, millis: numbers.next()?, upgrade: numbers.next()? })
    }

    pub(crate) fn end(&self) -> Option<ClusterTime> {
        self.millis.map(|millis| ClusterTime(self.since.0.saturating_add(millis)))
    }

    pub(crate) fn status(&self, now: ClusterTime) -> HoldStatus {
        let mut status = HoldStatus::default();
        status.age = Duration::from_millis(now.0.saturating_sub(self.since.0));
        status.left = self.end().map(|end| Duration::from_millis(end.0.saturating_sub(now.0)));
        status.is_from_setting = self.upgrade.is_some();
        status
    }
}

/// Returns the length of a hold in milliseconds, or `None` if it lasts until an operator finishes the
/// upgrade.
pub(crate) fn millis(hold: Hold) -> Option<u64> {
    match hold {
        Hold::For(time) => u64::try_from(time.as_millis()).ok(),
        _ => None,
    }
}

/// Returns the level name with which a server announces its hold setting.
pub(super) fn announced(setting: Hold) -> String {
    Record::Hold.name(&text(millis(setting)))
}

/// Parses the hold setting from a level name that a server announced. Returns `None` for any other name.
pub(super) fn setting_in(name: &str) -> Option<Hold> {
    let millis = Record::Hold.text_of(name)?.parse();
    Some(millis.map_or(Hold::UntilFinished, |millis| Hold::For(Duration::from_millis(millis))))
}

fn text(number: Option<u64>) -> String {
    number.map_or(NONE.into(), |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn m12_golden_names() {
        let hold = LoggedHold { index: Index(9), since: ClusterTime(70), millis: Some(5), upgrade: None };
        let later = LoggedHold { index: Index(10), millis: None, upgrade: Some(3), ..hold };
        assert_eq!([hold.name(), later.name()], ["(hold) 9 70 5 -", "(hold) 10 70 - 3"]);
        let mut levels = atomix_session::Levels::default();
        for (hold, level, found) in
            [(hold, BEGUN, Some(hold)), (later, BEGUN, Some(later)), (later, ENDED, None)]
        {
            levels.raise(hold.name(), level);
            assert_eq!(LoggedHold::find(&levels), found);
        }
        for (setting, name) in
            [(Hold::For(Duration::from_secs(2)), "(hold) 2000"), (Hold::UntilFinished, "(hold) -")]
        {
            assert_eq!((announced(setting), setting_in(name)), (name.into(), Some(setting)));
        }
    }
}
