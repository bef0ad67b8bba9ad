//! The client-side handle for an ID generator.

use std::ops::Range;
use std::sync::Arc;

use atomix_resource::{Handle, ResourceError, ResourceHandle, Session, Sharing, open};
use tokio::sync::Mutex;

use super::op::{BLOCK_BITS, Take};
use super::state::Ids;

/// A handle to a generator of IDs that are unique across the cluster, such as order numbers.
///
/// Call `atomix.ids(path)` to get a handle. See the [module documentation](crate::ids) for guarantees and an
/// example.
///
/// Cloning a handle is cheap. All of a client's handles to the same generator share one block of reserved
/// IDs.
#[derive(Clone, Debug)]
pub struct DistributedIdGenerator {
    handle: Handle<Ids>,
    reserved: Arc<Reservation>,
}

/// The IDs that a client reserved from one generator. All of the client's handles to the generator share
/// them.
#[derive(Debug)]
struct Reservation {
    generator: Handle<Ids>,
    /// The unused IDs in the most recent block.
    ids: Mutex<Range<u64>>,
}

/// # Generating IDs
impl DistributedIdGenerator {
    /// Returns a new ID that is unique across the cluster.
    ///
    /// IDs are reserved in blocks, so only one call in 4,096 has to contact the cluster.
    ///
    /// # Errors
    /// Fails if the client needs a new block of IDs and can't reserve one, for example because its session
    /// has ended. It is safe to retry the call or to drop its future. At worst, some IDs are never used.
    // Implements L14 of protocol/data-and-messaging.md.
    pub async fn next_id(&self) -> Result<u64, ResourceError> {
        // Hold the lock while reserving a new block, so that concurrent calls wait and then use the same
        // block.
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

/// # Opening a generator and getting its path
impl DistributedIdGenerator {
    /// Returns the path of the generator.
    #[must_use]
    pub fn path(&self) -> &str {
        self.handle.path()
    }

    /// Opens the ID generator at `path`, creating it if it doesn't exist.
    ///
    /// Most applications should call `atomix.ids(path)` instead. This function is for code that has only a
    /// [`Session`], such as a test that runs without a cluster.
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
