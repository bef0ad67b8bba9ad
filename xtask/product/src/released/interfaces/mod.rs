//! Checks that the current code still provides the latest release's HTTP routes and metrics.
//!
//! The release's `scrape.sh` script starts servers built from the current code, and saves their OpenAPI
//! description and metrics.

mod metrics;
mod openapi;
mod schemas;

use std::fs;

use atomix_cli::cluster::free_addresses;
use serde_json::Value;
use xtask::breaks;

use super::release::Release;
use super::script::Shell;
use crate::copy;
use crate::task::{Context as _, Result, root};

const SCRIPT: &str = "scrape.sh";
/// Names of the files that the script saves, and of the release's files that are made from them.
const OPENAPI: &str = "openapi.json";
const METRICS: &str = "metrics.txt";
/// Free addresses that the script gets.
const ADDRESSES: usize = 8;

pub(super) async fn check(release: &Release, shell: &Shell) -> Result<String> {
    let (description, scraped) = scrape(release, shell).await?;
    let (released, listed) = (serde_json::from_str(&release.text(OPENAPI)?)?, release.text(METRICS)?);
    let mut found = openapi::breaks(&released, &description);
    found.extend(metrics::breaks(&listed, &scraped, &fs::read(&shell.binary)?));
    breaks::expect_listed(&found, breaks::load()?.iter().flat_map(|entry| &entry.interfaces))?;
    let (operations, metrics) = (openapi::operations(&released).count(), metrics::names(&listed).len());
    ensure!(operations > 0 && metrics > 0, "it has {operations} operations of HTTP and {metrics} metrics");
    Ok(format!("its {operations} operations of HTTP and its {metrics} metrics have only the listed breaks"))
}

/// Writes the files of a new release.
pub(super) async fn record(release: &Release, shell: &Shell) -> Result<()> {
    let (description, scraped) = scrape(release, shell).await?;
    release.write(OPENAPI, format!("{description:#}\n"))?;
    let pages = copy::read(&root().join("docs"))?;
    let manual = String::from_iter(pages.values().map(|page| String::from_utf8_lossy(page)));
    release.write(METRICS, metrics::list(&scraped, &manual))
}

/// Returns the OpenAPI description of this tree, and its metrics in the text format of Prometheus.
async fn scrape(release: &Release, shell: &Shell) -> Result<(Value, String)> {
    let script = shell.script(release, SCRIPT)?.with("ADDRESSES", free_addresses(ADDRESSES)?.join(" "));
    let finished = script.run().await?;
    let saved = |file| fs::read_to_string(finished.work.path().join(file)).context(file);
    Ok((serde_json::from_str(&saved(OPENAPI)?)?, saved(METRICS)?))
}
