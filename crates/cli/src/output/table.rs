//! Text tables with aligned columns, for human-readable output.

use std::fmt;

use crate::output::text::name;

/// A text table whose first row contains the column headers. Each column is as wide as its widest cell.
#[derive(Clone, Debug, Default)]
pub struct Table(Vec<Vec<String>>);

impl Table {
    /// Creates a table with the given column headers.
    pub fn new<T: Into<String>>(heads: impl IntoIterator<Item = T>) -> Self {
        Table(vec![heads.into_iter().map(Into::into).collect()])
    }

    /// Appends a row, escaping any control characters in its cells.
    pub fn row<T: Into<String>>(&mut self, cells: impl IntoIterator<Item = T>) {
        self.0.push(cells.into_iter().map(|cell| name(&cell.into())).collect());
    }

    /// Adds a row whose cells have different types.
    pub(crate) fn mixed_row(&mut self, cells: &[&dyn fmt::Display]) {
        self.row(cells.iter().map(ToString::to_string));
    }
}

/// Formats an optional value as a table cell, using a dash for `None`.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut widths = vec![0; self.0.iter().map(Vec::len).max().unwrap_or(0)];
        for (column, cell) in self.0.iter().flat_map(|row| row.iter().enumerate()) {
            widths[column] = cell.chars().count().max(widths[column]);
        }
        // Pad manually, because a width in a format string is limited to 16 bits.
        let padded = |(cell, width): (&String, _)| cell.clone() + &" ".repeat(width - cell.chars().count());
        self.0.iter().try_for_each(|row| {
            let line: Vec<String> = row.iter().zip(&widths).map(padded).collect();
            writeln!(f, "{}", line.join("  ").trim_end())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned() {
        let mut table = Table::new(["name", "n"]);
        table.row(["a long one", "1"]);
        table.row(["ü", "22"]);
        assert_eq!(table.to_string(), "name        n\na long one  1\nü           22\n");
        table.row(["x".repeat(70_000).as_str(), "3"]);
        assert!(table.to_string().ends_with("x  3\n"));
    }
}
