//! `cargo xtask licences`: checks the licences of all dependencies.

use spdx::{Expression, ParseMode};

use crate::metadata::{Metadata, Package};
use crate::task::{End, Result};

/// Licences that require no more than attribution.
const ALLOWED: &[&str] =
    &["Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "ISC", "MIT", "NCSA", "Unicode-3.0", "Zlib"];

/// A licence with copyleft for single files, and the only packages that may have it: the persistent maps.
const MPL: (&str, &[&str]) = ("MPL-2.0", &["imbl", "imbl-sized-chunks"]);

/// Old manifests have a slash for `OR`, and names that SPDX has replaced since.
const SYNTAX: ParseMode =
    ParseMode { allow_slash_as_or_operator: true, allow_deprecated: true, ..ParseMode::STRICT };

pub(crate) fn run() -> Result<End> {
    let metadata = Metadata::with_all_features()?;
    let others = metadata.packages.iter().filter(|package| !metadata.is_ours(package));
    let refused: Vec<&Package> = others.clone().filter(|package| !is_allowed(package)).collect();
    for Package { name, version, license, .. } in &refused {
        println!("licences: VIOLATION {name} {version}: {}", license.as_deref().unwrap_or("no licence"));
    }
    for name in MPL.1 {
        let is_needed = others
            .clone()
            .any(|it| it.name == *name && it.license.as_ref().is_some_and(|it| it.contains(MPL.0)));
        ensure!(
            is_needed,
            "no package {name} has the licence {}; remove the exception in {}",
            MPL.0,
            file!()
        );
    }
    println!("licences: {} crates of others, {} refused", others.count(), refused.len());
    Ok(refused.is_empty().into())
}

/// Whether allowed licences satisfy the SPDX expression of a package. An exception (`WITH`) only adds
/// permissions, so it is ignored.
fn is_allowed(Package { name, license, .. }: &Package) -> bool {
    let allowed = |id| ALLOWED.contains(&id) || (id == MPL.0 && MPL.1.contains(&name.as_str()));
    let terms = Expression::parse_mode(license.as_deref().unwrap_or_default(), SYNTAX);
    terms.is_ok_and(|terms| terms.evaluate(|term| term.license.id().is_some_and(|id| allowed(id.name))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(package: &str, expression: Option<&str>, passes: bool) {
        let package = Package {
            id: package.into(),
            name: package.into(),
            version: "1.0.0".into(),
            license: expression.map(str::to_owned),
            manifest_path: "Cargo.toml".into(),
            dependencies: Vec::new(),
            features: [].into(),
            targets: Vec::new(),
        };
        assert_eq!(is_allowed(&package), passes, "{expression:?}");
    }

    #[test]
    fn expressions_are_met_or_not() {
        check("a", Some("MIT OR Apache-2.0"), true);
        check("a", Some("MIT/Apache-2.0"), true);
        check("a", Some("Unlicense OR MIT"), true);
        check("a", Some("Apache-2.0 WITH LLVM-exception OR Apache-2.0 OR MIT"), true);
        check("a", Some("(MIT OR Apache-2.0) AND Unicode-3.0"), true);
        check("a", Some("(MIT OR Apache-2.0) AND GPL-3.0"), false);
        check("a", Some("GPL-3.0"), false);
        check("a", Some("MIT AND"), false);
        check("a", Some("(MIT"), false);
        check("a", Some("MIT GPL-3.0"), false);
        check("a", None, false);
    }

    #[test]
    fn copyleft_is_for_the_persistent_maps_alone() {
        check("imbl", Some("MPL-2.0+"), true);
        check("im", Some("MPL-2.0"), false);
    }
}
