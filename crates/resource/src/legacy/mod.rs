//! Code that exists only for compatibility with older releases. Each module names the last release that needs
//! it.
//!
//! Two other forms of compatibility code live elsewhere. When a release replaces a rule for applying log
//! entries, the old rule needs access to private state, so it goes in a `legacy` module next to that state,
//! such as `server/delegation/legacy.rs`. When a release only adds a rule, the rule is guarded by a
//! [`Feature`](atomix_protocol::feature::Feature), and the table of features names the release.

pub(crate) mod kinds;
pub(crate) mod names;
pub(crate) mod turns;
