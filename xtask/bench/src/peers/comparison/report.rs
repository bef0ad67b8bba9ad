//! The table of the comparison.

use clap::ValueEnum as _;
use measure::rounds::median;
use measure::text::{self, figure};

use super::Options;
use super::row::{MILLION, Row, Target};
use crate::system::{Kind, System};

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
            .and_then(|atomix| atomix.median(row));
        if let (Some(own), Some(base)) = (self.median(row), base) {
            cell += &format!(", {:.2} ×", own / base);
        }
        if self.failures(row) > 0 {
            cell += &format!(", **{} FAILED**", self.failures(row));
        }
        cell
    }
}

pub(super) fn table(columns: &[Column], options: &Options) -> String {
    let [atomix, floor, etcd] = [Kind::Atomix, Kind::Floor, Kind::Etcd]
        .map(|kind| columns.iter().rfind(|column| column.system.kind == kind));
    let names = columns.iter().map(|column| column.system.name.clone()).collect();
    let mut lines = Vec::new();
    for &row in Row::value_variants().iter().chain(&[Row::ColdStart]).filter(|row| options.wants(**row)) {
        let full_size = options.million_keys == MILLION || !matches!(row, Row::Million | Row::ColdStart);
        let judged = atomix.filter(|atomix| full_size && atomix.failures(row) == 0);
        let medians = [judged, floor, etcd].map(|column| column?.median(row));
        let cells = columns.iter().map(|column| column.cell(row, atomix)).collect();
        lines.push([vec![row.title(options.million_keys)], cells, vec![verdict(row, medians)]].concat());
    }
    text::table(&[vec!["row".into()], names, vec!["to reach".into()]].concat(), &lines)
}

fn verdict(row: Row, [atomix, floor, etcd]: [Option<f64>; 3]) -> String {
    let times = |other: Option<f64>| Some(atomix? / other?);
    let (target, unit, value) = match row.target() {
        Target::Figure(target) => (target, "", atomix),
        Target::TimesFloor(target) => (target, " × floor", times(floor)),
        Target::TimesEtcd(target) => (target, " × etcd", times(etcd)),
    };
    let Some(value) = value else { return format!("{target}{unit}: not judged") };
    let reached = if row.is_rate() { value >= target } else { value <= target };
    format!("{target}{unit}: {} ({})", if reached { "reached" } else { "short" }, figure(value))
}
