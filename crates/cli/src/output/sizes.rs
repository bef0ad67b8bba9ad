//! How sizes are printed.

use atomix::ResourceSize;
use serde_json::{Value, json};

use crate::output::table::Table;

/// Returns a size such as `1.5 GiB`.
pub(crate) fn format_bytes(bytes: u64) -> String {
    let units = [("GiB", 1_u64 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{:.1} {name}", bytes as f64 / unit as f64),
        None => format!("{bytes} B"),
    }
}

/// Returns the table of `atomix list --long`. The bytes are one plain number, for `sort` and `awk`.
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
