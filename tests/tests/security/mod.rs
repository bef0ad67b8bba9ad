//! Tests permissions and access tokens.

mod bus;
#[expect(unreachable_pub, reason = "the handle of a resource is public, and needs a public state")]
mod permissions;
mod tokens;
