//! Names of users and groups, for messages.

use std::fs;

/// Returns the name of a user, or else its number. `chown` takes both.
pub(super) fn user(id: u32) -> String {
    name_in("/etc/passwd", id)
}

/// Returns the name of a group, or else its number.
pub(super) fn group(id: u32) -> String {
    name_in("/etc/group", id)
}

fn name_in(table: &str, id: u32) -> String {
    let id = id.to_string();
    let text = fs::read_to_string(table).unwrap_or_default();
    let line = text.lines().find(|line| line.split(':').nth(2) == Some(&id));
    line.and_then(|line| line.split(':').next()).map_or(id, Into::into)
}
