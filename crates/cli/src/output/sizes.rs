//! Formats sizes for output.

use atomix::ResourceSize;
use serde_json::{Value, json};

use crate::output::table::Table;

/// Formats a number of bytes in readable units, for example `1.5 GiB`.
pub(crate) fn format_bytes(bytes: u64) -> String {
    let units = [("GiB", 1_u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{:.1} {name}", bytes as f64 / unit as f64),
        None => format!("{bytes} B"),
    }
}

/// Returns the table for `atomix list --long`. The `bytes` column contains plain numbers so that `sort` and
/// `awk` can process it.
pub(crate) fn size_table(sizes: &[ResourceSize]) -> Table {
    let mut table = Table::new(["path", "kind", "entries", "bytes", "size"]);
    for size in sizes {
        let in_words = format_bytes(size.bytes) + if size.is_stopped { " (stopped)" } else { "" };
        table.mixed_row(&[&size.path, &size.kind, &size.entries, &size.bytes, &in_words]);
    }
    table
}

pub(crate) fn size_json(size: &ResourceSize) -> Value {
    json!({
        "path": size.path,
        "kind": size.kind,
        "entries": size.entries,
        "bytes": size.bytes,
        "stopped": size.is_stopped,
    })
}
