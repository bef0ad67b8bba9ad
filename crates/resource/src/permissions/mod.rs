//! The rules and tokens of a cluster: which client may do what below which path.
//!
//! Without rules, every client may do everything. With the first rule, servers refuse all that no rule allows. A change counts for all
//! commands and linearizable reads that begin after it has completed. Followers learn of it as they learn of any write.
//!
//! ```
//! use atomix_resource::permissions::{DistributedPermissions, Permissions, Right};
//! use atomix_testkit::loopback::{Loopback, ready};
//!
//! let session = Loopback::new(atomix_resource::Registry::new().with::<Permissions>()).session();
//! let permissions = ready(DistributedPermissions::open(&session))?;
//! ready(permissions.add("operator", &[Right::Manage], "/"))?;
//! ready(permissions.add("billing", &[Right::Write, Right::Own], "/billing"))?;
//! assert_eq!(ready(permissions.list())?.rules.len(), 3);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod handle;
pub mod op;
mod state;

pub use atomix_protocol::access::{ANONYMOUS, Right, Token};

pub use self::handle::DistributedPermissions;
pub use self::op::{Listing, PermissionRefusal, Rule, TokenInfo};
pub use self::state::{PATH, Permissions};
