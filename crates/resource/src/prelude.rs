//! The items that you need to write a custom resource with the `#[resource]` attribute.
//!
//! Import them with `use atomix_resource::prelude::*`. This example defines a counter that publishes an event
//! whenever it reaches a multiple of 100:
//!
//! ```
//! use atomix_resource::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! /// Counts visits.
//! #[derive(Clone, Default, Serialize, Deserialize)]
//! pub struct Visits(u64);
//!
//! /// Announces that the number of visits reached a multiple of 100.
//! #[derive(Debug, PartialEq, Serialize, Deserialize)]
//! pub struct Jubilee(u64);
//!
//! #[resource(kind = "example/visits", handle = DistributedVisits, event = Jubilee)]
//! impl Visits {
//!     /// Adds visits and returns the new total.
//!     #[command(1)]
//!     fn add(&mut self, cx: &mut CommandContext<'_>, visits: u64) -> u64 {
//!         self.0 += visits;
//!         if self.0 % 100 == 0 {
//!             let caller = cx.caller();
//!             cx.publish([caller], &Jubilee(self.0));
//!         }
//!         self.0
//!     }
//! }
//!
//! // A test can run the resource without a cluster.
//! use atomix_testkit::loopback::{Loopback, ready};
//!
//! let session = Loopback::new(Registry::new().with::<Visits>()).session();
//! let visits = ready(DistributedVisits::open(&session, "/visits"))?;
//! let mut events = visits.events();
//! assert_eq!(ready(visits.add(200)), Ok(200));
//! assert_eq!(ready(events.next()), Ok(Jubilee(200)));
//! # Ok::<(), ResourceError>(())
//! ```
//!
//! The attribute reports mistakes at compile time. For example, this resource doesn't compile, because two of
//! its operations have the same number:
//!
//! ```compile_fail
//! # use atomix_resource::prelude::*;
//! # use serde::{Deserialize, Serialize};
//! # #[derive(Clone, Default, Serialize, Deserialize)]
//! # pub struct Visits(u64);
//! #[resource(kind = "example/visits", handle = DistributedVisits)]
//! impl Visits {
//!     #[command(1)]
//!     fn add(&mut self) {}
//!     #[query(1)]
//!     fn get(&self) -> u64 { self.0 }
//! }
//! ```

pub use atomix_macros::resource;

pub use crate::encoding::opaque::Opaque;
pub use crate::error::ResourceError;
pub use crate::error::call::CallError;
pub use crate::fencing::FencedHandle;
pub use crate::server::registry::Registry;
pub use crate::state::context::{Caller, CommandContext, Context, QueryContext};
pub use crate::state::parts::{Deadlines, WaitQueue, Watchers};
pub use crate::state::resource::BadConfiguration;
pub use crate::transaction::Within;
pub use crate::{ClusterTime, Participants, SessionId, Slice, TimerId};
