//! `atomix list`, which lists resources and their sizes.

use std::cmp::Reverse;

use serde_json::json;

use super::holders::cut_to;
use crate::args::{ListResources, ResourceOrder};
use crate::client::session;
use crate::exit::{Result, say};
use crate::output::clients::json_line;
use crate::output::sizes::{size_json, size_table};
use crate::output::text::name;

/// Runs `atomix list`.
pub(crate) async fn run(args: &ListResources) -> Result {
    if args.long || args.sort.is_some() { with_sizes(args).await } else { with_kinds(args).await }
}

async fn with_kinds(ListResources { under, limit, look, .. }: &ListResources) -> Result {
    let found = session::with(&look.cluster, async |atomix| Ok(atomix.keys(under).await?)).await?;
    let found = cut_to(&found, *limit);
    if look.json {
        let all = found.iter().map(|listed| json!({ "path": listed.path, "kind": listed.kind }));
        say!("{}", json_line(&Vec::from_iter(all)));
        return Ok(());
    }
    for listed in found {
        say!("{}\t{}", name(&listed.path), name(&listed.kind));
    }
    Ok(())
}

async fn with_sizes(ListResources { under, sort, limit, look, .. }: &ListResources) -> Result {
    let mut found = session::with(&look.cluster, async |atomix| Ok(atomix.sizes(under).await?)).await?;
    match sort {
        None | Some(ResourceOrder::Path) => {}
        Some(ResourceOrder::Bytes) => found.sort_by_key(|size| Reverse(size.bytes)),
        Some(ResourceOrder::Entries) => found.sort_by_key(|size| Reverse(size.entries)),
    }
    let found = cut_to(&found, *limit);
    if look.json {
        say!("{}", json_line(&Vec::from_iter(found.iter().map(size_json))));
    } else {
        say!("{}", size_table(found).to_string().trim_end());
    }
    Ok(())
}
