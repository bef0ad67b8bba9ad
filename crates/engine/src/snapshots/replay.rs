//! Applies log entries and advances time without a running server, as part of a restore.

use core::time::Duration;

use atomix_protocol::Entry;
use atomix_session::StateMachine;
use atomix_session::table::Table;

use crate::node::holds::LoggedHold;
use crate::node::levels::MemberLevels;

/// Applies entries to a state that is either empty or was loaded from a snapshot.
///
/// # Errors
/// Fails in the same cases in which a server would stop because its binary is too old (M2). The message gives
/// the cause and how to fix it.
pub fn replay(table: &mut Table, machine: &mut dyn StateMachine, entries: &[Entry]) -> Result<(), String> {
    let mut levels = MemberLevels::new(machine.kinds(), machine.further_levels());
    levels.follow(table.levels())?;
    for entry in entries {
        levels.check_entry(machine, entry)?;
        table.apply(entry, machine);
        levels.follow(table.levels())?;
    }
    Ok(())
}

/// Advances the cluster time of a restored state, by applying up to `max_entries` entries (T4).
///
/// An upgrade hold keeps the time that it had left, because its end can't be undone.
pub fn skip_time(table: &mut Table, machine: &mut dyn StateMachine, by: Duration, max_entries: u64) {
    if let Some(hold) = LoggedHold::find(table.levels()) {
        table.rename_record(&hold.name(), LoggedHold { since: hold.since.plus(by), ..hold }.name());
    }
    table.skip_time(by, max_entries, machine);
}
