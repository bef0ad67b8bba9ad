//! Formats the results of the comparison as a table.

use clap::ValueEnum as _;

use super::Options;
use super::row::Row;
use crate::measure::rounds::{median, ratios};
use crate::measure::text;
use crate::peers::system::{Kind, System};

/// The figure of one measurement, or `None` if the measurement failed.
pub(super) type Sample = (Row, Option<f64>);

pub(super) struct Column {
    pub(super) system: System,
    pub(super) samples: Vec<Sample>,
}

impl Column {
    fn values(&self, row: Row) -> Vec<f64> {
        self.samples.iter().filter(|(of, _)| *of == row).filter_map(|(_, value)| *value).collect()
    }

    fn median(&self, row: Row) -> Option<f64> {
        Some(median(&self.values(row))).filter(|median| !median.is_nan())
    }

    fn failures(&self, row: Row) -> usize {
        self.samples.iter().filter(|sample| **sample == (row, None)).count()
    }

    fn cell(&self, row: Row, atomix: Option<&Column>) -> String {
        let mut cell = text::cell(&self.values(row));
        let base = atomix
            .filter(|atomix| atomix.system.name != self.system.name)
            .and_then(|atomix| atomix.median(row))
            .filter(|base| *base > 0.0);
        if let (Some(own), Some(base)) = (self.median(row), base) {
            cell += &format!(", {:.2} ×", own / base);
        }
        if self.failures(row) > 0 {
            cell += &format!(", **{} FAILED**", self.failures(row));
        }
        cell
    }
}

/// Returns the rate of writes with TLS and rules as a share of the plain rate, if both were measured.
pub(super) fn secure_share(columns: &[Column]) -> Option<f64> {
    let rates = |kind| Some(columns.iter().rfind(|column| column.system.kind == kind)?.values(Row::Write64));
    Some(median(&ratios(&rates(Kind::Secure)?, &rates(Kind::Atomix)?))).filter(|share| !share.is_nan())
}

pub(super) fn table(columns: &[Column], options: &Options) -> String {
    let last_of = |kind| columns.iter().rfind(|column| column.system.kind == kind);
    let atomix = last_of(Kind::Atomix).or(last_of(Kind::Secure));
    let mut head = vec!["row".to_owned()];
    head.extend(columns.iter().map(|column| column.system.name.clone()));
    let mut lines = Vec::new();
    let wanted = Row::value_variants().iter().filter(|row| options.wants(**row));
    for &row in wanted.flat_map(|row| std::iter::once(row).chain(row.further())) {
        let mut line = vec![row.title(options)];
        line.extend(columns.iter().map(|column| column.cell(row, atomix)));
        lines.push(line);
    }
    text::table(&head, &lines)
}
