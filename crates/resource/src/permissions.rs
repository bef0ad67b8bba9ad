//! The rules and tokens of a cluster: which client may do what below which path.
//!
//! Without rules, every client may do everything. With the first rule, servers refuse all that no rule
//! allows. A change counts for all commands and linearizable reads that begin after it has completed.
//! Followers learn of it as they learn of any write.
//!
//! ```
//! use atomix_resource::permissions::{DistributedPermissions, Permissions, Right, Rule};
//! use atomix_testkit::loopback::{Loopback, ready};
//!
//! let session = Loopback::new(atomix_resource::Registry::new().with::<Permissions>()).session();
//! let permissions = ready(DistributedPermissions::open(&session))?;
//! let first = vec![Rule::new("operator", Right::Manage, "/"), Rule::new("billing", Right::Write, "/billing")];
//! ready(permissions.add_all(first))?;
//! // From here on, this must be a session of the client `operator`.
//! ready(permissions.add("billing", &[Right::Own], "/billing"))?;
//! assert_eq!(ready(permissions.list())?.rules.len(), 3);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use atomix_protocol::access::{ANONYMOUS, AccessToken, Right};

pub use crate::client::permissions::DistributedPermissions;
pub use crate::state::permissions::{PATH, Permissions};
pub use crate::wire::permissions as op;
pub use crate::wire::permissions::{Listing, PermissionRefusal, Rule, TokenInfo};
