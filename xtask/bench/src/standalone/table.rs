//! Prints benchmark results as tables.

use atomix_cli::table::Table;

/// A row of a table: the head of each column, and the cell.
pub(crate) type Row = Vec<(&'static str, String)>;

pub(crate) fn print_table(rows: &[Row]) {
    let mut table = Table::new(rows.iter().take(1).flatten().map(|(head, _)| *head));
    for row in rows {
        table.row(row.iter().map(|(_, cell)| cell));
    }
    println!("{table}");
}
