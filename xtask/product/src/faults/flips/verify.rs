//! Checks `atomix log verify` on a stopped server's directory.
//!
//! The command must report every file in which a meaningful byte was flipped, even if the server doesn't need
//! that byte to start. It must not report any other file.

use std::path::{Path, PathBuf};

use atomix_storage_file::inspect::{Inspection, Report};

use super::layout::Layout;
use crate::copy;
use crate::task::Result;

/// Checks a directory in which a bit of a file was flipped, or no bit.
pub(super) async fn look(directory: &Path, layout: &Layout, flipped: Option<&str>) -> Result<()> {
    let findings = inspect(directory.to_owned()).await?.findings;
    let before = layout.known_damage.iter().chain(&layout.quiet_damage);
    let wanted: Vec<&str> = before.map(String::as_str).chain(flipped).collect();
    let named = |file: &&str| findings.iter().any(|finding| finding.file.as_deref() == Some(file));
    let right = wanted.iter().all(named) && wanted.is_empty() == findings.is_empty();
    ensure!(right, "the corrupt files are {wanted:?}, and the findings are {findings:?}");
    Ok(())
}

/// Inspects a directory, and checks that this leaves it as it is.
pub(super) async fn inspect(directory: PathBuf) -> Result<Report> {
    let inspecting = tokio::task::spawn_blocking(move || {
        let before = copy::read(&directory)?;
        let report = Inspection::of_directory(&directory)?.report()?;
        ensure!(before == copy::read(&directory)?, "the inspection has changed the directory");
        Ok(report)
    });
    inspecting.await?
}

#[cfg(test)]
mod tests {
    use super::super::draw::Flip;
    use super::super::layout::tests::written;
    use super::super::round::turn;
    use super::*;

    #[tokio::test]
    async fn every_part_that_means_something_is_named_and_no_other() {
        let image = written();
        let folder = tempfile::tempdir().expect("a directory");
        let layout = Layout::of(&image).expect("whole");
        for (number, part) in layout.parts.iter().enumerate() {
            let directory = folder.path().join(number.to_string());
            copy::write(&directory, &image).expect("written");
            look(&directory, &layout, None).await.expect("nothing is corrupt");
            let at = part.bytes.start + part.bytes.len() / 2;
            turn(&directory, &Flip { part: part.clone(), at, bit: 2 }).expect("flipped");
            let meant = part.class.means_something();
            let named = look(&directory, &layout, Some(&part.file)).await;
            let quiet = look(&directory, &layout, None).await;
            assert_eq!((named.is_ok(), quiet.is_ok()), (meant, !meant), "{part:?}: {named:?}, {quiet:?}");
        }
    }
}
