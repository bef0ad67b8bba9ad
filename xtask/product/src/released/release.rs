//! Reads and writes a release's directory in `tests/released`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use atomix_protocol::feature::{Feature, Offer};

use super::kind::Kind;
use crate::task::{Context as _, Result, root};

/// Longest wait for a server or a program.
pub(super) const WAIT: Duration = Duration::from_secs(120);

/// Files that every release has: its full commit, its number, the addresses in its data, and its kinds.
pub(super) const COMMIT: &str = "commit";
pub(super) const VERSION: &str = "version";
pub(super) const CLUSTER: &str = "cluster";
pub(super) const KINDS: &str = "kinds";
/// Files that a release may have: its servers' settings, a manager's token, and a workspace of programs.
pub(super) const CONFIG: &str = "atomix.toml";
pub(super) const OPERATOR_TOKEN: &str = "operator.token";
pub(super) const PROGRAMS: &str = "programs";

/// A released version.
#[derive(Debug)]
pub(super) struct Release {
    /// Name of its folder: its abbreviated commit.
    pub(super) name: String,
    pub(super) folder: PathBuf,
    /// The parts of its number.
    version: Vec<u32>,
    /// Addresses of the servers in its data.
    pub(super) addresses: Vec<String>,
    pub(super) kinds: Vec<Kind>,
}

/// Returns the folder with the folders of all releases.
pub(super) fn home() -> PathBuf {
    root().join("tests/released")
}

fn parse_version(text: &str) -> Result<Vec<u32>> {
    text.trim().split('.').map(|part| part.parse::<u32>().context(VERSION)).collect()
}

impl Release {
    /// Returns all releases, the oldest first.
    pub(super) fn all() -> Result<Vec<Release>> {
        Self::find(&home(), |_| true)
    }

    /// Returns the releases in the wanted folders of `home`. Fails if two of them share an address, because
    /// their servers run at the same time.
    pub(super) fn find(home: &Path, is_wanted: impl Fn(&Path) -> bool) -> Result<Vec<Release>> {
        let mut releases = Vec::new();
        for entry in fs::read_dir(home)? {
            let folder = entry?.path();
            if folder.is_dir() && is_wanted(&folder) {
                releases.push(Release::read(&folder).context(folder.display())?);
            }
        }
        releases.sort_by(|one, other| one.version.cmp(&other.version));
        let mut owners = BTreeMap::new();
        for Release { name, addresses, .. } in &releases {
            for address in addresses {
                if let Some(other) = owners.insert(address, name) {
                    bail!("the data of {other} and of {name} both need the address {address}");
                }
            }
        }
        Ok(releases)
    }

    pub(super) fn read(folder: &Path) -> Result<Release> {
        let name = folder.file_name().ok_or("no name")?.display().to_string();
        let mut release = Release {
            name,
            folder: folder.into(),
            version: Vec::new(),
            addresses: Vec::new(),
            kinds: Vec::new(),
        };
        ensure!(
            release.has(COMMIT),
            "it is not recorded; run `cargo xtask released record {}`",
            release.name
        );
        release.version = parse_version(&release.text(VERSION)?)?;
        release.addresses = release.text(CLUSTER)?.trim().split(',').map(str::to_owned).collect();
        release.kinds = Kind::parse_list(&release.text(KINDS)?)?;
        Ok(release)
    }

    pub(super) fn knows(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Returns whether the binary `atomix` of this tree switches a feature on that this release does not know.
    pub(super) fn lacks_a_feature(&self) -> bool {
        let mut offered = Feature::ALL.iter().filter(|feature| feature.offer() != Offer::OwnKinds);
        offered.any(|feature| parse_version(feature.since().version).expect("a number") > self.version)
    }

    pub(super) fn has(&self, file: &str) -> bool {
        self.folder.join(file).exists()
    }

    /// Returns the path of one of its files, if it has that file.
    pub(super) fn optional(&self, file: &str) -> Option<PathBuf> {
        self.has(file).then(|| self.folder.join(file))
    }

    /// Returns the text of one of its files.
    pub(super) fn text(&self, file: &str) -> Result<String> {
        fs::read_to_string(self.folder.join(file)).context(file)
    }

    pub(super) fn write(&self, file: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        fs::write(self.folder.join(file), contents).context(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::copy;

    fn find(files: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let home = tempfile::tempdir().unwrap();
        let files = files.iter().map(|(path, text)| ((*path).into(), text.as_bytes().into())).collect();
        copy::write(home.path(), &files).unwrap();
        let releases = Release::find(home.path(), |_| true).map_err(|problem| problem.to_string())?;
        Ok(releases.into_iter().map(|release| release.name).collect())
    }

    fn two_releases(second_cluster: &str) -> [(&str, &str); 9] {
        [
            ("README.md", ""),
            ("b/commit", "b"),
            ("b/version", "0.1.9\n"),
            ("b/cluster", second_cluster),
            ("b/kinds", "map\nshared-lock\n"),
            ("a/commit", "a"),
            ("a/version", "0.1.10\n"),
            ("a/cluster", "host:1,host:2\n"),
            ("a/kinds", "map\n"),
        ]
    }

    #[test]
    fn each_folder_is_a_release_and_the_oldest_is_first() {
        assert_eq!(find(&two_releases("host:3\n")).unwrap(), ["b", "a"]);
        assert!(find(&[("c/programs/Cargo.toml", "")]).unwrap_err().contains("released record c"));
    }

    #[test]
    fn only_a_release_before_the_newest_feature_lacks_one() {
        let mut release = Release::all().unwrap().remove(0);
        assert!(release.lacks_a_feature());
        let newest = atomix_protocol::feature::needed_release(|_| true).unwrap();
        release.version = parse_version(newest.version).unwrap();
        assert!(!release.lacks_a_feature());
    }

    #[test]
    fn releases_share_no_address() {
        assert!(find(&two_releases("host:3,host:2\n")).unwrap_err().contains("the address host:2"));
    }
}
