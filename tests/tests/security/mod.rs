//! Tests permissions and access tokens.

#[expect(unreachable_pub, reason = "the handle of a resource is public, and needs a public state")]
mod permissions;
mod tokens;
