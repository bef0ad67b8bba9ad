//! Medians of the rounds of a measurement, and tables of results.

use atomix_cli::table::Table;

/// A row of a table: the head of each column, and the cell.
pub(super) type Row = Vec<(&'static str, String)>;

pub(super) fn print_table(rows: &[Row]) {
    let mut table = Table::new(rows.iter().take(1).flatten().map(|(head, _)| *head));
    rows.iter().for_each(|row| table.row(row.iter().map(|(_, cell)| cell)));
    println!("{table}");
}

/// Returns the ratio of each round. Within a round, both measurements had the same load of the machine.
pub(super) fn ratios(measured: &[f64], reference: &[f64]) -> Vec<f64> {
    measured.iter().zip(reference).map(|(measured, reference)| measured / reference).collect()
}

/// Returns the median; for an even number of values, the mean of the two in the middle.
pub(super) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        n => (sorted[n / 2] + sorted[(n - 1) / 2]) / 2.0,
    }
}

/// Prints the median, the least and the greatest value.
pub(super) fn spread(values: &[f64], decimals: usize) -> String {
    let least = values.iter().copied().fold(f64::INFINITY, f64::min);
    let most = values.iter().copied().fold(0.0, f64::max);
    format!("{:.decimals$} [{least:.decimals$}-{most:.decimals$}]", median(values))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_one_in_the_middle() {
        assert_eq!(median(&[5.0, 1.0, 9.0]), 5.0);
        assert!(median(&[]).is_nan());
    }

    #[test]
    fn medians() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
    }
}
