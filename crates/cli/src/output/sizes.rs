//! Formats sizes for output.

use atomix::ResourceSize;
use bytesize::ByteSize;
use serde_json::{Value, json};

use crate::output::table::Table;

/// Returns the table for `atomix list --long`. The `bytes` column contains plain numbers so that `sort` and
/// `awk` can process it.
pub(crate) fn size_table(sizes: &[ResourceSize]) -> Table {
    let mut table = Table::new(["path", "kind", "entries", "bytes", "size"]);
    for size in sizes {
        let in_words = ByteSize(size.bytes).to_string() + if size.is_stopped { " (stopped)" } else { "" };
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
