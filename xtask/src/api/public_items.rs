//! The `public-items` binary, which prints the public items in a rustdoc JSON file for `cargo xtask api`.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use public_api::{Builder, PublicItem};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let json = PathBuf::from(std::env::args_os().nth(1).ok_or("usage: public-items FILE")?);
    for line in lines(&json)? {
        println!("{line}");
    }
    Ok(())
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
