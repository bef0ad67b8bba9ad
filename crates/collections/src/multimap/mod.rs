//! A replicated multimap: each key has a set of values.
//!
//! Keys and values can have any serde type whose encoding can be a [key](atomix_resource::encoding). The
//! values of a key are in order, each once. A key without values does not exist. Each pair can have a
//! [time to live](crate::map#time-to-live).
//!
//! A multimap is a [set](crate::set) of pairs. So it makes the same promises. Key and value together have the
//! limit of a key.
//!
//! ```
//! # use atomix_collections::{DistributedMultiMap, register};
//! # use atomix_testkit::loopback::Loopback;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let session = Loopback::new(register(atomix_resource::Registry::new())).session();
//! # let services: DistributedMultiMap<String, String> = DistributedMultiMap::open(&session, "/services").await?;
//! // `services` comes from `atomix.multimap("/services")`.
//! services.put("web", "10.0.0.7:80").await?;
//! services.put("web", "10.0.0.8:80").await?;
//! assert_eq!(services.get("web").await?, ["10.0.0.7:80", "10.0.0.8:80"]);
//! # Ok(())
//! # }
//! ```

mod handle;
mod within;

pub use self::handle::DistributedMultiMap;
pub use self::within::MultiMapWithin;
