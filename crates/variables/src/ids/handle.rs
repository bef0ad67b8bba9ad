//! The handle of an id generator.

use std::ops::Range;
use std::sync::Arc;

use atomix_resource::{Handle, ResourceError, ResourceHandle, Session, Sharing, open};
use tokio::sync::Mutex;

use super::op::Take;
use super::state::Ids;

/// How many bits of an id count within a block.
const BLOCK_BITS: u32 = 12;

/// A generator of ids that are unique in the whole cluster, for example for orders.
///
/// `atomix.ids(path)` returns this handle. The [module](crate::ids) has the guarantees and an example.
///
/// Clones are cheap. All handles of a generator in one client share the reserved ids.
#[derive(Clone, Debug)]
pub struct DistributedIdGenerator {
    handle: Handle<Ids>,
    reserved: Arc<Reservation>,
}

/// The ids that a client has reserved at one generator.
#[derive(Debug)]
struct Reservation {
    generator: Handle<Ids>,
    /// What is left of the last block.
    ids: Mutex<Range<u64>>,
}

/// # Generating ids
impl DistributedIdGenerator {
    /// Returns an id that no other call gets. Only one call in 4,096 sends a command to the cluster.
    ///
    /// # Errors
    /// The call fails if the client can't reserve more ids, for example because its session has ended. It is
    /// safe to retry the call, or to drop its future: at worst, some ids stay unused.
    // Implements L14 of protocol.md.
    pub async fn next_id(&self) -> Result<u64, ResourceError> {
        // While one call reserves more ids, the others wait for it.
        let mut reserved = self.reserved.ids.lock().await;
        if let Some(id) = reserved.next() {
            return Ok(id);
        }
        let (index, ()) = self.handle.command(&Take {}).await?;
        let first = index.0 << BLOCK_BITS;
        *reserved = first + 1..first + (1 << BLOCK_BITS);
        Ok(first)
    }
}

/// # Path and opening
impl DistributedIdGenerator {
    /// Returns the path of the generator.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Prefer `atomix.ids(path)`, unless you have only a [`Session`], as in a test without a cluster.
    ///
    /// Opens the generator at a path, and creates it if there is none.
    ///
    /// # Errors
    #[doc = atomix_resource::errors_doc!(open)]
    pub fn open(
        session: &Arc<dyn Session>,
        path: &str,
    ) -> impl Future<Output = Result<Self, ResourceError>> + Send + use<> {
        open(session, path, &(), Sharing::Shared)
    }
}

impl ResourceHandle for DistributedIdGenerator {
    type State = Ids;

    fn from_handle(handle: Handle<Ids>) -> Self {
        let create = || Arc::new(Reservation { generator: handle.clone(), ids: Mutex::default() });
        DistributedIdGenerator { reserved: handle.shared(|reserved| &reserved.generator, create), handle }
    }
}
