//! `cargo xtask chart`: lints the Helm chart, and generates the plain Kubernetes manifests from it.
//!
//! Each manifest starts with a checksum of the chart and of its own text, which lets a test detect a stale or
//! edited manifest even on a machine without Helm. Other tests check that the chart still accepts every
//! released value, and that `values.yaml` lists every value.

#[cfg(test)]
mod rendering;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::command::{output, pass};
use crate::copy::{self, Files};
use crate::metadata::target_directory;
use crate::task::{Context as _, End, Result, root};

const FOLDER: &str = "docs/operations/deploy";

/// Each manifest, with its arguments for `helm template`.
const MANIFESTS: [(&str, &[&str]); 2] = [
    ("kubernetes.yaml", &["--set=tls.caKey=ca.key"]),
    ("backup-cronjob.yaml", &["--set=backup.enabled=true", "--show-only=templates/backup.yaml"]),
];

/// Arguments that render the parts that are off by default.
const ALL_PARTS: [&str; 3] = [
    "--set=tls.caKey=ca.key,serviceAccount.create=true,token.secret=servers,backup.token.secret=job",
    "--set=http.enabled=true,backup.enabled=true,monitoring.enabled=true,maintenance=true",
    "--set-file=monitoring.alerts=alerts.yml,monitoring.dashboard=grafana.json",
];

pub(crate) fn run() -> Result<End> {
    output(&mut helm(&["version"])).context("this task needs Helm")?;
    let folder = root().join(FOLDER);
    let chart = copy::read(&folder.join("chart"))?;
    lint(&folder.join("chart"))?;
    // `helm upgrade --reuse-values` uses the old chart's defaults, so newer values are unset.
    let mut upgraded = chart.clone();
    upgraded.insert("values.yaml".into(), fs::read(released_chart()?.join("values.yaml"))?);
    let copy = target_directory()?.join("released/chart");
    copy::write(&copy, &upgraded)?;
    lint(&copy).context("with the released values")?;

    for (name, arguments) in MANIFESTS {
        let rendered = output(helm(&["template", "atomix", "chart"]).args(arguments))?;
        // Without a namespace, `kubectl apply` can put the objects into any.
        let lines = rendered.lines().filter(|line| !line.is_empty() && !line.starts_with("  namespace:"));
        let body = String::from_iter(lines.flat_map(|line| [line, "\n"]));
        fs::write(folder.join(name), format!("{}\n{body}", header(&chart, &body)))?;
        println!("chart: wrote {FOLDER}/{name}");
    }
    Ok(End::Passed)
}

fn lint(chart: &Path) -> Result<()> {
    pass(helm(&["lint", "--strict", "--quiet"]).arg(chart))?;
    pass(helm(&["lint", "--strict", "--quiet"]).arg(chart).args(ALL_PARTS))
}

/// Returns the folder with the released chart's values and schema. Only the latest release has one.
fn released_chart() -> Result<PathBuf> {
    let mut charts = Vec::new();
    for release in fs::read_dir(root().join("tests/released"))? {
        charts.extend(Some(release?.path().join("chart")).filter(|chart| chart.is_dir()));
    }
    ensure!(charts.len() == 1, "exactly one release must have a chart, but found {charts:?}");
    Ok(charts.remove(0))
}

fn helm(arguments: &[&str]) -> Command {
    let mut command = Command::new("helm");
    command.args(arguments).current_dir(root().join(FOLDER));
    command
}

/// Returns the first line of a manifest. The checksum is FNV-1a, because the hasher of `std` may change.
fn header(chart: &Files, body: &str) -> String {
    // Editors leave hidden files, and git may convert line endings.
    let sources = chart.iter().filter(|(path, _)| !path.starts_with('.') && !path.contains("/."));
    let bytes = sources.flat_map(|(_, bytes)| bytes).chain(body.as_bytes()).filter(|byte| **byte != b'\r');
    let checksum =
        bytes.fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193));
    format!("# Generated from the Helm chart by `cargo xtask chart` (checksum {checksum:08x}). Edit a copy.")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::breaks;

    /// Returns the values of a released schema that the present one has dropped, or accepts with fewer types.
    fn lost_values(released: &Value, present: &Value) -> Vec<String> {
        let types = |value: &Value| value["type"].as_array().cloned().unwrap_or(vec![value["type"].clone()]);
        let mut lost = Vec::new();
        for (name, old) in released["properties"].as_object().into_iter().flatten() {
            let new = &present["properties"][name];
            if types(old).iter().all(|kind| types(new).contains(kind)) {
                lost.extend(lost_values(old, new).iter().map(|inner| format!("{name}.{inner}")));
            } else {
                lost.push(name.clone());
            }
        }
        lost
    }

    #[test]
    fn the_chart_still_has_every_released_value() {
        let schema = |chart: &Path| -> Value {
            serde_json::from_slice(&fs::read(chart.join("values.schema.json")).unwrap()).unwrap()
        };
        let released = schema(&released_chart().unwrap());
        let breaks = breaks::load().unwrap();
        let lost = lost_values(&released, &schema(&root().join(FOLDER).join("chart")));
        breaks::expect_listed(&lost, breaks.iter().flat_map(|entry| &entry.chart_values)).unwrap();

        let mut broken = released.clone();
        broken["properties"]["tls"]["properties"].as_object_mut().unwrap().remove("secret");
        broken["properties"]["user"]["type"] = json!("integer");
        assert_eq!(lost_values(&released, &broken), ["tls.secret", "user"]);
    }

    /// Returns the dotted names of all values in a schema.
    fn value_names(schema: &Value) -> Vec<String> {
        let mut names = Vec::new();
        for (name, value) in schema["properties"].as_object().into_iter().flatten() {
            let inner = value_names(value);
            if inner.is_empty() {
                names.push(name.clone());
            }
            names.extend(inner.iter().map(|inner| format!("{name}.{inner}")));
        }
        names
    }

    #[test]
    fn the_values_file_lists_every_value() {
        let chart = root().join(FOLDER).join("chart");
        let schema = fs::read(chart.join("values.schema.json")).unwrap();
        let values = fs::read_to_string(chart.join("values.yaml")).unwrap();
        let mut path: Vec<&str> = Vec::new();
        let mut listed: Vec<String> = Vec::new();
        for line in values.lines() {
            // A value without a default is listed as a comment.
            let Some((key, _)) = line.trim_start_matches([' ', '#']).split_once(':') else { continue };
            if key.chars().all(char::is_alphanumeric) {
                path.truncate((line.len() - line.trim_start().len()) / 2);
                path.push(key);
                listed.push(path.join("."));
            }
        }
        for name in value_names(&serde_json::from_slice(&schema).unwrap()) {
            assert!(listed.contains(&name), "add `{name}` to values.yaml");
        }
    }

    #[test]
    fn compose_builds_one_image_with_the_current_version() {
        let compose = fs::read_to_string(root().join(FOLDER).join("compose.yaml")).unwrap();
        let values = |key| Vec::from_iter(compose.lines().filter_map(|line| line.trim().strip_prefix(key)));
        assert_eq!(values("image: atomix:"), [env!("CARGO_PKG_VERSION")]);
        assert_eq!([values("image:").len(), values("build:").len()], [1, 1]);
    }

    #[test]
    fn the_manifests_are_generated_from_the_current_chart() {
        let folder = root().join(FOLDER);
        let chart = copy::read(&folder.join("chart")).expect("readable");
        let mut changed_chart = chart.clone();
        changed_chart.get_mut("values.yaml").expect("the values").push(b'#');
        for (name, _) in MANIFESTS {
            let text = fs::read_to_string(folder.join(name)).expect("readable");
            let (first, body) = text.split_once('\n').expect("a header");
            let expected = header(&chart, body);
            assert_eq!(first.trim_end(), expected, "{name} is stale or edited: run `cargo xtask chart`");
            assert_ne!(header(&changed_chart, body), expected);
            assert_ne!(header(&chart, &body.replace("3Gi", "4Gi")), expected);

            let image = concat!("image: atomix:", env!("CARGO_PKG_VERSION"));
            assert!(body.lines().any(|line| line.trim() == image), "update the versions in Chart.yaml");
        }
    }
}
