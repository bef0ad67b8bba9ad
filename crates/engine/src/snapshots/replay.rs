//! Applies a log without a server, for a restore.

use atomix_protocol::Entry;
use atomix_session::StateMachine;
use atomix_session::table::Table;

use crate::node::levels::MemberLevels;

/// Applies entries to a state, which is empty or comes from a snapshot.
///
/// # Errors
/// The cause and the remedy, wherever a server with this program would stop (M2).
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
