//! Programs written against the public API of a released version compile unchanged against this tree, and pass.

use tokio::process::Command;

use super::release::{Release, WAIT, with_our_profiles};
use crate::copy::{self, Files};
use crate::server::finish;
use crate::task::{Context as _, Result, root};

pub(super) async fn check(release: &Release) -> Result<String> {
    let folder = release.target.join("programs");
    let files = sources(release)?;
    copy::write(&folder, &files).context(folder.display())?;
    release.cargo(&folder, "build --quiet --workspace --bins --test *")?;
    let programs = names(&files, "src/main.rs");
    ensure!(!programs.is_empty(), "it has no programs");
    // A program succeeds if all its assertions hold.
    for program in &programs {
        let mut command = Command::new(release.target.join("debug").join(program));
        let (code, out, err) = tokio::time::timeout(WAIT, finish(&mut command)).await.context(program)??;
        ensure!(code == Some(0), "{program} ended with {code:?}: {out}{err}");
    }
    release.cargo(&folder, "test --quiet --workspace --test *")?;
    Ok(format!("its {} programs pass", programs.len()))
}

/// Returns the names of the programs with such a file.
fn names(files: &Files, file: &str) -> Vec<String> {
    let folders = files.keys().filter_map(|path| path.strip_suffix(file)?.strip_suffix('/'));
    folders.map(str::to_owned).collect()
}

/// Returns the files of the programs. Their dependencies refer to this tree instead of `ATOMIX`.
fn sources(release: &Release) -> Result<Files> {
    let mut files = copy::read(&release.folder.join("programs"))?;
    let manifest = release.text("programs/Cargo.toml")?.replace("ATOMIX/", &format!("{}/", root().display()));
    let names = names(&files, "Cargo.toml");
    files.insert("Cargo.toml".into(), with_our_profiles(&manifest, names)?.into_bytes());
    files.extend(copy::read_some(root(), &["Cargo.lock"])?);
    Ok(files)
}
