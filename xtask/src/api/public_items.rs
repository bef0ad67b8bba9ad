//! The `public-items` binary, which prints the public items in a rustdoc JSON file for `cargo xtask api`.
//!
//! If an item is hidden from the documentation, its line starts with `#[doc(hidden)]`. Items inside a hidden
//! module, type or `impl` block also count as hidden.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use public_api::{Builder, PublicItem};
use serde_json::Value;

const HIDDEN: &str = "#[doc(hidden)]";

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let json = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: public-items FILE")?);
    let documented: HashSet<String> = lines(&copy_without_hidden_items(&json)?)?.into_iter().collect();
    for line in lines(&json)? {
        if documented.contains(&line) {
            println!("{line}");
        } else {
            println!("{HIDDEN} {line}");
        }
    }
    Ok(())
}

/// Writes a copy of the file without the items that are marked as hidden, and returns its path. `public-api`
/// skips an item that is missing, along with everything that can only be reached through it.
fn copy_without_hidden_items(json: &Path) -> Result<PathBuf> {
    let mut description: Value = serde_json::from_slice(&fs::read(json)?)?;
    let items = description["index"].as_object_mut().ok_or("the file has no index of items")?;
    items.retain(|_, item| !item["attrs"].to_string().contains(HIDDEN));
    let copy = json.with_extension("documented.json");
    fs::write(&copy, serde_json::to_vec(&description)?)?;
    Ok(copy)
}

fn lines(json: &Path) -> Result<Vec<String>> {
    let api = Builder::from_rustdoc_json(json)
        .omit_blanket_impls(true)
        .omit_auto_trait_impls(true)
        .omit_auto_derived_impls(true)
        .build()?;
    let trait_impls: HashSet<_> =
        api.items().filter(|item| is_trait_impl(item)).map(PublicItem::id).collect();
    // The trait determines all members of an implementation except for the associated types.
    let is_listed = |item: &&PublicItem| {
        let is_in_trait_impl = item.parent_id().is_some_and(|parent| trait_impls.contains(&parent));
        !is_in_trait_impl || item.to_string().starts_with("pub type ")
    };
    Ok(api.items().filter(is_listed).map(ToString::to_string).collect())
}

fn is_trait_impl(item: &PublicItem) -> bool {
    let line = item.to_string();
    line.trim_start_matches("unsafe ").starts_with("impl") && line.contains(" for ")
}
