//! Lists resources along with their sizes.

use std::sync::Arc;

use atomix_protocol::client::Consistency;
use atomix_protocol::sizes::{ListSizes, ResourceSize, SizesPage};
use atomix_session::Session;

use crate::error::ResourceError;
use crate::wire::path::full_path;

/// Lists the resources at and below the path `under` with their sizes, sorted by path. Pass `/` to list all
/// resources.
///
/// A long list is fetched in pages, and each page is a separate linearizable read.
///
/// The servers measure custom resources that are larger than 64 KiB in the background. The reported size of
/// such a resource lags behind changes by about a second, or longer if the resource is very large.
///
/// # Errors
/// Returns [`ResourceError::NotUnderstood`] if the leader's response can't be decoded.
///
/// The call also fails if the cluster can't respond, for example because the session ended. You can safely
/// retry it.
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
