//! The binary `public-items`: prints the public items in a JSON file of rustdoc, for `cargo xtask api`.

use std::collections::HashSet;

use public_api::{Builder, PublicItem};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let json = std::env::args_os().nth(1).ok_or("usage: public-items FILE")?;
    let api = Builder::from_rustdoc_json(json)
        .omit_blanket_impls(true)
        .omit_auto_trait_impls(true)
        .omit_auto_derived_impls(true)
        .build()?;
    let trait_impls: HashSet<_> =
        api.items().filter(|item| is_trait_impl(item)).map(PublicItem::id).collect();
    for item in api.items() {
        let line = item.to_string();
        // The trait fixes all members but the associated types.
        let is_in_trait_impl = item.parent_id().is_some_and(|parent| trait_impls.contains(&parent));
        if !is_in_trait_impl || line.starts_with("pub type ") {
            println!("{line}");
        }
    }
    Ok(())
}

fn is_trait_impl(item: &PublicItem) -> bool {
    let line = item.to_string();
    line.trim_start_matches("unsafe ").starts_with("impl") && line.contains(" for ")
}
