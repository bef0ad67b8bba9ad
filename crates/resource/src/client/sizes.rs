//! Listing resources with their sizes.

use std::sync::Arc;

use atomix_protocol::client::Consistency;
use atomix_protocol::sizes::{ListSizes, ResourceSize, SizesPage};
use atomix_session::Session;

use crate::error::ResourceError;
use crate::wire::path::full_path;

/// Returns the resources at a path and below it with their sizes, in the order of their paths. `/` stands for
/// all. Each part of a long list is read linearizably.
///
/// Servers measure a resource of a program's own kind in the background once it has more than 64 KiB. Its
/// size then follows a change by a second, or by longer if it is very large.
///
/// # Errors
/// [`ResourceError::NotUnderstood`] while a server has an earlier version.
///
/// The call fails if the cluster can't answer it, for example because the session has ended. A retry is safe.
pub fn sizes(
    session: &Arc<dyn Session>,
    under: &str,
) -> impl Future<Output = Result<Vec<ResourceSize>, ResourceError>> + Send + use<> {
    let session = session.clone();
    let under = full_path(under).into_owned();
    async move {
        let mut all: Vec<ResourceSize> = Vec::new();
        loop {
            let after = all.last().map_or("", |last| &last.path);
            let query = ListSizes::new(&under, after).encode();
            let outcome = session.query(query, Consistency::Linearizable).await?;
            let page = SizesPage::decode(&outcome.body)
                .ok_or(ResourceError::NotUnderstood { kind: "list of sizes", operation: 1 })?;
            let is_last = !page.has_more || page.resources.is_empty();
            all.extend(page.resources);
            if is_last {
                return Ok(all);
            }
        }
    }
}
