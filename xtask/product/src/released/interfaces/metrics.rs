//! Lists a release's metrics, and detects any that the current code removed or changed.
//!
//! The list has one line per series, with its name, type and labels, such as
//! `atomix_syncs_total counter server=*`. If a metric is in the manual but no script can make it appear, its
//! line has only the name. The check then just requires the binary to contain that name.

use std::collections::{BTreeMap, BTreeSet};

const PREFIX: &str = "atomix_";
/// Labels whose values are no promise: an address, the bound of a bucket, and the version of Atomix.
const FREE_LABELS: [&str; 3] = ["server", "le", "version"];

/// Returns the list for a scrape in the text format of Prometheus, and for the pages of the manual.
pub(super) fn list(scraped: &str, manual: &str) -> String {
    let mut lines = series(scraped);
    let exported = String::from_iter(lines.iter().map(|line| format!("{line}\n")));
    let first_cells = manual.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
    let documented = first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let is_name = |word: &str| {
        word.starts_with(PREFIX) && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    lines.extend(
        documented.filter(|word| is_name(word) && !names(&exported).contains(word)).map(str::to_owned),
    );
    lines.into_iter().map(|line| line + "\n").collect()
}

/// Returns the names of the metrics in a list.
pub(super) fn names(list: &str) -> BTreeSet<&str> {
    list.lines().filter_map(|line| line.split(' ').next()).collect()
}

/// Describes each line of a list that a scrape and its binary lack. Further metrics and labels are allowed.
pub(super) fn breaks(list: &str, scraped: &str, binary: &[u8]) -> Vec<String> {
    let present = series(scraped);
    let is_kept = |line: &str| match Vec::from_iter(line.split(' ')).as_slice() {
        [name, kind, labels @ ..] => present.iter().any(|series| {
            let words = Vec::from_iter(series.split(' '));
            words.starts_with(&[name, kind]) && labels.iter().all(|label| words.contains(label))
        }),
        // The server adds the prefix to some names while it runs.
        _ => String::from_utf8_lossy(binary).contains(line.trim_start_matches(PREFIX)),
    };
    list.lines().filter(|line| !is_kept(line)).map(|line| format!("the metric `{line}` is gone")).collect()
}

/// Returns the line of each series in a scrape.
fn series(scraped: &str) -> BTreeSet<String> {
    let types: BTreeMap<&str, &str> =
        scraped.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')).collect();
    let line = |sample: &str| {
        let series = sample.rsplit_once(' ')?.0;
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        // The buckets of a histogram stand for its sum and its count, which have no type.
        let name = name.strip_suffix("_bucket").filter(|name| types.contains_key(name)).unwrap_or(name);
        let labels = labels.split("\",").filter_map(|label| label.split_once("=\"")).map(|(label, value)| {
            let value = if FREE_LABELS.contains(&label) { "*" } else { value.trim_end_matches("\"}") };
            format!(" {label}={}", value.replace(' ', "%20"))
        });
        Some(format!("{name} {}{}", types.get(name)?, String::from_iter(BTreeSet::from_iter(labels))))
    };
    scraped.lines().filter(|line| line.starts_with(PREFIX)).filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRAPED: &str = r#"# HELP atomix_ready Whether it is ready.
# TYPE atomix_ready gauge
atomix_ready{server="a:1"} 1
# TYPE atomix_requests_total counter
atomix_requests_total{status="2xx",listener="http"} 7
atomix_requests_total{status="5xx",listener="http"} 0
# TYPE atomix_turn_seconds histogram
atomix_turn_seconds_bucket{server="a:1",le="0.1"} 3
atomix_turn_seconds_bucket{server="a:1",le="+Inf"} 3
atomix_turn_seconds_sum{server="a:1"} 0.2
# TYPE atomix_watches gauge
atomix_watches 0
"#;
    const MANUAL: &str = "| `atomix_ready`, `atomix_rare_total` | See `atomix_other`. |\n";
    const BINARY: &[u8] = b"\xff\0atomix_rare_total\0";

    #[test]
    fn the_list_has_each_series_and_each_documented_name() {
        let expected = "atomix_rare_total\natomix_ready gauge server=*\n\
            atomix_requests_total counter listener=http status=2xx\n\
            atomix_requests_total counter listener=http status=5xx\n\
            atomix_turn_seconds histogram le=* server=*\natomix_watches gauge\n";
        assert_eq!(list(SCRAPED, MANUAL), expected);
    }

    #[test]
    fn additions_break_nothing() {
        let later = SCRAPED.replace("{status", "{method=\"GET\",status").replace("a:1", "b:2");
        let later = later + "# TYPE atomix_new gauge\natomix_new 1\n";
        assert_eq!(breaks(&list(SCRAPED, MANUAL), &later, BINARY), [""; 0]);
    }

    #[test]
    fn a_new_version_breaks_nothing() {
        let scraped = "# TYPE atomix_build_info gauge\natomix_build_info{version=\"1.0.0\"} 1\n";
        assert_eq!(breaks(&list(scraped, ""), &scraped.replace("1.0.0", "1.0.1"), BINARY), [""; 0]);
    }

    #[test]
    fn a_lost_name_type_label_or_value_is_a_break() {
        let released = list(SCRAPED, MANUAL);
        for (from, to, broken) in [
            ("atomix_watches", "atomix_watches_now", "atomix_watches gauge"),
            ("atomix_watches 0\n", "", "atomix_watches gauge"),
            ("atomix_ready gauge", "atomix_ready counter", "atomix_ready gauge server=*"),
            ("ready{server", "ready{instance", "atomix_ready gauge server=*"),
            ("5xx", "500", "atomix_requests_total counter listener=http status=5xx"),
            ("histogram", "summary", "atomix_turn_seconds histogram le=* server=*"),
        ] {
            let found = breaks(&released, &SCRAPED.replace(from, to), BINARY);
            assert_eq!(found, [format!("the metric `{broken}` is gone")]);
        }
        assert_eq!(breaks(&released, SCRAPED, b""), ["the metric `atomix_rare_total` is gone"]);
    }
}
