//! Summarizes the rounds of a measurement by their median, minimum and maximum.

/// Returns the ratio of each round. Within a round, both measurements had the same load of the machine.
pub(crate) fn ratios(measured: &[f64], reference: &[f64]) -> Vec<f64> {
    measured.iter().zip(reference).map(|(measured, reference)| measured / reference).collect()
}

/// Returns the median; for an even number of values, the mean of the two in the middle. Without values, it is
/// NaN.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        n => (sorted[n / 2] + sorted[(n - 1) / 2]) / 2.0,
    }
}

/// Returns the median, the least and the greatest value.
pub(crate) fn summary(values: &[f64]) -> [f64; 3] {
    let extreme = |pick: fn(f64, f64) -> f64| values.iter().copied().reduce(pick).unwrap_or(f64::NAN);
    [median(values), extreme(f64::min), extreme(f64::max)]
}

/// Formats the median, the least and the greatest value.
pub(crate) fn spread(values: &[f64], decimals: usize) -> String {
    let [median, least, most] = summary(values);
    format!("{median:.decimals$} [{least:.decimals$}-{most:.decimals$}]")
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
