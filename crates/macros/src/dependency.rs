//! Finds the path through which the application can refer to the `atomix-resource` crate.

use std::{env, fs, path::Path};

use proc_macro_crate::{FoundCrate, crate_name};
use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;
use syn::{Error, Result};

/// Returns the path to `atomix-resource`, which is either the crate's own name or `atomix::resource`.
///
/// The direct dependency is preferred, unless it is available only to tests while `atomix` is a normal
/// dependency.
///
/// # Errors
/// Fails if the application depends on neither crate.
pub(crate) fn path() -> Result<TokenStream> {
    let found = |package: &str| {
        crate_name(package).ok().map(|found| match found {
            FoundCrate::Itself => package.replace('-', "_"),
            FoundCrate::Name(name) => name,
        })
    };
    let ident = |name: &str| Ident::new(name, Span::call_site());
    let direct = found("atomix-resource");
    let umbrella = found("atomix");
    match (direct, umbrella) {
        (direct, Some(umbrella))
            if direct
                .as_ref()
                .is_none_or(|direct| !is_non_dev_dependency(direct) && is_non_dev_dependency(&umbrella)) =>
        {
            let umbrella = ident(&umbrella);
            Ok(quote!(::#umbrella::resource))
        }
        (Some(direct), _) => {
            let direct = ident(&direct);
            Ok(quote!(::#direct))
        }
        (None, _) => {
            let problem =
                "this crate doesn't depend on Atomix; add `atomix` or `atomix-resource` to its dependencies";
            Err(Error::new(Span::call_site(), problem))
        }
    }
}

/// Returns whether the crate being compiled has `name` as a normal dependency, and not just as a
/// dev-dependency.
fn is_non_dev_dependency(name: &str) -> bool {
    let folder = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default();
    fs::read_to_string(Path::new(&folder).join("Cargo.toml")).is_ok_and(|manifest| is_normal(&manifest, name))
}

/// Returns whether the text of a `Cargo.toml` lists `name` as a normal dependency.
fn is_normal(manifest: &str, name: &str) -> bool {
    let mut is_list = false;
    manifest.lines().any(|line| {
        let line = line.trim().replace('-', "_");
        if let Some(table) = line.strip_prefix('[').and_then(|line| line.split(']').next()) {
            is_list = table == "dependencies" || table.ends_with(".dependencies");
            return table.rsplit_once("dependencies.").is_some_and(|(before, dependency)| {
                (before.is_empty() || before.ends_with('.')) && dependency == name
            });
        }
        let key = line.split(['=', '.']).next().unwrap_or_default();
        is_list && key.trim().trim_matches('"') == name
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dependency_of_the_tests_is_not_a_normal_one() {
        let manifest = "[package]\nname = \"hall\"\n[dependencies]\natomix.workspace = true\n\n\
                        [dev-dependencies]\natomix-resource = \"0.1\"\n[dependencies.serde]\nversion = \"1\"\n\
                        [dev-dependencies.tokio]\nversion = \"1\"\n";
        let normal =
            ["hall", "atomix", "atomix_resource", "serde", "tokio"].map(|name| is_normal(manifest, name));
        assert_eq!(normal, [false, true, false, true, false]);
    }
}
