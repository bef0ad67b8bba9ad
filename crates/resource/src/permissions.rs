//! The cluster's ACL rules and access tokens, which control what each client may do at each path.
//!
//! A cluster without rules allows every client to do everything. As soon as you add the first rule, the
//! servers reject every request that no rule allows.
//!
//! A change to the rules applies to all commands and linearizable reads that start after the change
//! completes. Followers receive the change through the log, like any other write.
//!
//! Any client with a rule can read the cluster's status, and can release what it already holds. With TLS, the
//! client of an embedded server has every permission. A client that can only read can't create a resource
//! that has data or settings, so it can open an empty queue without settings only while another client has it
//! open.
//!
//! If you make a client read-only while it is disconnected, it doesn't learn about its shorter session
//! timeout, and may trust its views until the previous timeout has passed. Its locks remain safe.
//!
//! ```
//! use atomix_resource::permissions::{DistributedPermissions, Permissions, Right, Rule};
//! use atomix_testkit::loopback::{Loopback, ready};
//!
//! let session = Loopback::new(atomix_resource::Registry::new().with::<Permissions>()).session();
//! let permissions = ready(DistributedPermissions::open(&session))?;
//! let first = vec![Rule::new("operator", Right::Manage, "/"), Rule::new("billing", Right::Write, "/billing")];
//! ready(permissions.add_all(first))?;
//! // Now that there are rules, the next call must come from a session of the client `operator`.
//! ready(permissions.add("billing", &[Right::Own], "/billing"))?;
//! assert_eq!(ready(permissions.list())?.rules.len(), 3);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use atomix_protocol::access::{ANONYMOUS, AccessToken, Right};

pub use crate::client::permissions::DistributedPermissions;
pub use crate::state::permissions::{PATH, Permissions};
#[doc(hidden)]
pub use crate::wire::permissions as op;
pub use crate::wire::permissions::{Listing, PermissionRefusal, Rule, TokenInfo};
