//! Looks up user and group names for error messages.

use std::fs;

/// Returns a user's name, or the numeric ID if the name is unknown. `chown` accepts either.
pub(super) fn user(id: u32) -> String {
    name_in("/etc/passwd", id)
}

/// Returns a group's name, or the numeric ID if the name is unknown.
pub(super) fn group(id: u32) -> String {
    name_in("/etc/group", id)
}

fn name_in(table: &str, id: u32) -> String {
    let id = id.to_string();
    let text = fs::read_to_string(table).unwrap_or_default();
    let line = text.lines().find(|line| line.split(':').nth(2) == Some(&id));
    line.and_then(|line| line.split(':').next()).map_or(id, Into::into)
}
