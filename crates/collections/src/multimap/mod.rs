//! A replicated multimap, which associates each key with a set of values.
//!
//! Both keys and values can be any serde type that can be [encoded as a key](atomix_resource::encoding). The
//! values of a key are unique and sorted, and a key only exists while it has at least one value. Each
//! key-value pair can have its own [time to live](crate::map#time-to-live) (TTL).
//!
//! A multimap is implemented as a [set](crate::set) of key-value pairs, so it has the same guarantees as a
//! set. The size limit for a map's key applies to a multimap's key and value combined.
//!
//! ```
//! # use atomix_collections::{DistributedMultiMap, register};
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
//! # let services: DistributedMultiMap<String, String> = DistributedMultiMap::open(&session, "/services").await?;
//! // In a real application, you would get `services` from `atomix.multimap("/services")`.
//! services.put("web", "10.0.0.7:80").await?;
//! services.put("web", "10.0.0.8:80").await?;
//! assert_eq!(services.get("web").await?, ["10.0.0.7:80", "10.0.0.8:80"]);
//! # Ok(())
//! # }
//! ```

pub(crate) mod handle;
mod within;

pub use self::handle::DistributedMultiMap;
pub use self::within::MultiMapWithin;
