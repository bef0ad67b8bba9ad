//! What the author of a resource needs: `use atomix_resource::prelude::*`.
//!
//! ```
//! use atomix_resource::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! /// Counts visits.
//! #[derive(Clone, Default, Serialize, Deserialize)]
//! pub struct Visits(u64);
//!
//! /// The number of visits can be divided by 100.
//! #[derive(Debug, PartialEq, Serialize, Deserialize)]
//! pub struct Jubilee(u64);
//!
//! #[resource(kind = "example/visits", handle = DistributedVisits, event = Jubilee)]
//! impl Visits {
//!     /// Adds visits. Returns their number.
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
//! // A test needs no cluster.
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
//! Mistakes are reported where they are. Here, two operations have one number:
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
