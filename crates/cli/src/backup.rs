//! `atomix backup` and `atomix restore`.

use std::path::Path;

use atomix::resource::Registry;

use crate::args::Cluster;
use crate::exit::{Result, say};
use crate::session;

/// Runs `atomix backup`.
pub(crate) async fn backup(file: &Path, cluster: &Cluster) -> Result {
    let last = session::with(cluster, async |atomix| Ok(atomix.back_up(file).await?)).await?;
    say!("{}: the state through entry {last}", file.display());
    Ok(())
}

/// Runs `atomix restore`.
pub(crate) fn restore(source: &Path, data_dir: &Path, register: impl FnOnce(Registry) -> Registry) -> Result {
    let last = atomix::restore(source, data_dir, register)?.index;
    let directory = data_dir.display();
    say!(
        "{directory}: a new cluster with the state through entry {last}; what only other servers had is missing"
    );
    say!("start it with: atomix serve --listen HOST:PORT --bootstrap HOST:PORT --data-dir {directory}");
    say!("restore on no other machine: start the other servers with empty directories and --join");
    Ok(())
}
