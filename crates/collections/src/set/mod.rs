//! A replicated set of unique values.
//!
//! The values can be any serde type that can be [encoded as a key](atomix_resource::encoding). They are kept
//! in sorted order, and two values are equal if their encodings are equal. Each value can have its own [time
//! to live](crate::map#time-to-live) (TTL).
//!
//! A set is implemented as a [map](crate::map) whose keys are the set's values, so it has the same guarantees
//! and limits as a map.
//!
//! ```
//! # use atomix_collections::{DistributedSet, SetChange, register};
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
//! # let online: DistributedSet<String> = DistributedSet::open(&session, "/online").await?;
//! // In a real application, you would get `online` from `atomix.set("/online")`.
//! let mut changes = online.watch().await?;
//! assert!(online.add("ada").await?);
//! assert!(!online.add("ada").await?); // The value is already in the set.
//! assert_eq!(changes.next().await?, SetChange::Added("ada".to_owned()));
//! # Ok(())
//! # }
//! ```

mod handle;
#[cfg(test)]
mod tests;
mod within;

pub use self::handle::{DistributedSet, SetChange, SetStream};
pub use self::within::SetWithin;
