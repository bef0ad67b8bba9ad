//! `cargo xtask chart`: lints the Helm chart, and generates the plain Kubernetes manifests from it.
//!
//! A manifest begins with a checksum of the chart and of its own text. So a test finds a stale or edited
//! manifest on a machine without Helm.

use std::fs;
use std::process::Command;

use crate::command::{output, pass};
use crate::copy::{self, Files};
use crate::task::{Context as _, End, Result, root};

const FOLDER: &str = "docs/operations/deploy";

/// Each manifest, with its arguments for `helm template`.
const MANIFESTS: [(&str, &[&str]); 2] = [
    ("kubernetes.yaml", &[]),
    ("backup-cronjob.yaml", &["--set=backup.enabled=true", "--show-only=templates/backup.yaml"]),
];

/// Arguments that render the parts that are off by default.
const ALL_PARTS: [&str; 2] = [
    "--set=http.enabled=true,backup.enabled=true,monitoring.enabled=true,maintenance=true",
    "--set-file=monitoring.alerts=alerts.yml,monitoring.dashboard=grafana.json",
];

pub(crate) fn run() -> Result<End> {
    output(&mut helm(&["version"])).context("this task needs Helm")?;
    pass(&mut helm(&["lint", "--strict", "--quiet", "chart"]))?;
    pass(helm(&["lint", "--strict", "--quiet", "chart"]).args(ALL_PARTS))?;

    let folder = root().join(FOLDER);
    let chart = copy::read(&folder.join("chart"))?;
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
    use super::*;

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
