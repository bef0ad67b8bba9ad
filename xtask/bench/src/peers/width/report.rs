//! Formats the table, and the largest ratios in it.

use super::work::{Latency, Size};
use crate::measure::text::{self, figure};

pub(super) const INTERFACES: [&str; 6] =
    ["Rust", "HTTP", "Python", "TypeScript", "Command line", "etcd gateway"];
/// Each interface, and the one that it is built on.
const LAYERS: [(usize, usize); 5] = [(1, 0), (2, 1), (3, 1), (4, 0), (5, 0)];
/// The length of each list of ratios.
const LARGEST: usize = 4;

/// The latencies of one operation at one size.
pub(super) struct Line {
    pub(super) name: &'static str,
    pub(super) size: Size,
    pub(super) number: usize,
    pub(super) plain: [Latency; INTERFACES.len()],
    pub(super) secure: [Latency; INTERFACES.len()],
}

impl Line {
    pub(super) fn cells(&self) -> Vec<String> {
        let cell = |latencies| match latencies {
            (Some(plain), Some(secure)) => format!("{} / {}", millis(plain), millis(secure)),
            _ => "–".into(),
        };
        let latencies = self.plain.into_iter().zip(self.secure).map(cell);
        [self.name.into(), self.size.describe(self.number)].into_iter().chain(latencies).collect()
    }

    fn label(&self) -> String {
        match self.size {
            Size::Fixed => self.name.into(),
            size => format!("{} ({})", self.name, size.describe(self.number)),
        }
    }
}

/// Formats a latency with about two significant digits.
fn millis(value: f64) -> String {
    match value {
        10.0.. => text::integer(value.round() as usize),
        1.0.. => format!("{value:.1}"),
        0.01.. => format!("{value:.2}"),
        _ => "< 0.01".into(),
    }
}

/// Each row has one line for each of its sizes.
pub(super) fn table(rows: &[Vec<Line>]) -> String {
    let head =
        Vec::from_iter(["Median ms, plain / TLS", "Size"].into_iter().chain(INTERFACES).map(String::from));
    text::table(&head, &Vec::from_iter(rows.iter().flatten().map(Line::cells)))
}

pub(super) fn ratios(rows: &[Vec<Line>]) -> String {
    let (mut stored, mut handled, mut secure) = (Vec::new(), Vec::new(), Vec::new());
    for (column, interface) in INTERFACES.into_iter().enumerate() {
        let label = |line: &Line| format!("{}, {interface}", line.label());
        for row in rows {
            secure.extend(
                row.iter().filter_map(|it| Some((it.secure[column]? / it.plain[column]?, label(it)))),
            );
            let [small, large] = &row[..] else { continue };
            let Some((before, after)) = small.plain[column].zip(large.plain[column]) else { continue };
            match large.size {
                Size::Stored(..) => stored.push((after / before, label(large))),
                _ => handled.push((after / before * small.number as f64 / large.number as f64, label(large))),
            }
        }
    }
    let mut lists = vec![
        largest("Large ÷ small, where a call's work stays the same", stored),
        largest("Large ÷ small, for each byte or item that a call handles", handled),
    ];
    for (upper, lower) in LAYERS {
        let ratio = |line: &Line| Some((line.plain[upper]? / line.plain[lower]?, line.label()));
        let title = format!("{} ÷ {}", INTERFACES[upper], INTERFACES[lower]);
        lists.push(largest(&title, rows.iter().flatten().filter_map(ratio).collect()));
    }
    lists.push(largest("TLS ÷ plain", secure));
    format!("The largest ratios, all but the last without TLS:\n\n{}", lists.concat())
}

fn largest(title: &str, mut ratios: Vec<(f64, String)>) -> String {
    if ratios.is_empty() {
        return String::new();
    }
    ratios.sort_by(|a, b| b.0.total_cmp(&a.0));
    let items =
        ratios.iter().take(LARGEST).map(|(ratio, label)| format!("  - {}: {label}\n", figure(*ratio)));
    format!("- {title}\n{}", String::from_iter(items))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_relative_to_the_work_and_an_interface_to_the_one_below_it() {
        let row = |name, size| {
            let line = |(number, rust): (usize, f64)| {
                let plain = [Some(rust), Some(rust * 2.0), Some(rust * 6.0), None, None, None];
                Line { name, size, number, plain, secure: plain }
            };
            Vec::from([(10, 1.0), (100, 40.0)].map(line))
        };
        let text = ratios(&[row("get", Size::Stored("keys", [10, 100])), row("put", Size::Bytes)]);
        for expected in
            ["40.0: get (100 keys), Rust", "4.00: put (100 bytes), Rust", "Python ÷ HTTP\n  - 3.00"]
        {
            assert!(text.contains(expected), "{expected} is missing from {text}");
        }
        assert!(!text.contains("etcd"));
    }
}
