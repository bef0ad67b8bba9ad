//! A replicated set.
//!
//! Values can have any serde type whose encoding can be a [key](atomix_resource::encoding). They are in
//! order, and equal if their encodings are. A value can have a [time to live](crate::map#time-to-live).
//!
//! A set is a [map](crate::map) with the values of the set as keys, and without values of its own. So it has
//! the same guarantees and limits.
//!
//! ```
//! # use atomix_collections::{DistributedSet, SetChange, register};
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
//! # let online: DistributedSet<String> = DistributedSet::open(&session, "/online").await?;
//! // `online` comes from `atomix.set("/online")`.
//! let mut changes = online.watch().await?;
//! assert!(online.add("ada").await?);
//! assert!(!online.add("ada").await?); // it is there already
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
