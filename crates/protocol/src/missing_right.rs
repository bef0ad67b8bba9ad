//! Details of the permission that a rejected request was missing.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::access::Right;
use crate::limits;
use crate::text::{shell_word, shortened};

/// A permission that a client needed at a path but didn't have.
///
/// The `Display` output includes the command that an operator can run to add the missing ACL rule.
///
/// ```
/// use atomix_protocol::access::Right;
/// use atomix_protocol::missing_right::MissingRight;
///
/// let missing = MissingRight::new("billing", Right::Own, "/billing/nightly");
/// assert!(missing.to_string().ends_with("`atomix permit add billing own /billing/nightly`"));
/// ```
///
/// A server sends this information in a separate frame just before the rejection. The information only
/// contains names that the client itself used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingRight {
    client: String,
    right: Right,
    path: String,
    right_to_change: Option<Right>,
}

impl MissingRight {
    /// Creates a description of a missing permission.
    ///
    /// A path that is too long for a resource is shortened, and control characters are escaped.
    #[must_use]
    pub fn new(client: &str, right: Right, path: &str) -> Self {
        let bounded = |text| shortened(text, limits::PATH_BYTES, 0);
        MissingRight { client: bounded(client), right, path: bounded(path), right_to_change: None }
    }

    /// Sets the permission that [`MissingRight::right_to_change`] returns, unless it is the same as the
    /// missing permission.
    #[must_use]
    pub fn with_right_to_change(self, right: Right) -> Self {
        MissingRight { right_to_change: Some(right).filter(|right| *right != self.right), ..self }
    }

    /// Returns the client's name, as it appears in ACL rules.
    #[must_use]
    pub fn client(&self) -> &str {
        &self.client
    }

    /// Returns the minimum permission that the request needs.
    #[must_use]
    pub fn right(&self) -> Right {
        self.right
    }

    /// Returns the path at which the request needs the permission.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// If the client wasn't allowed to open the resource at all, returns the permission that it would need in
    /// order to create, change or hold the resource.
    ///
    /// When a client opens a resource, the server can't tell whether the client only intends to read, so it
    /// reports both permissions.
    #[must_use]
    pub fn right_to_change(&self) -> Option<Right> {
        self.right_to_change
    }

    /// Returns a copy that is safe to display, for a value that was received from a server.
    #[doc(hidden)]
    #[must_use]
    pub fn bounded(&self) -> Self {
        MissingRight {
            right_to_change: self.right_to_change,
            ..Self::new(&self.client, self.right, &self.path)
        }
    }
}

impl fmt::Display for MissingRight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MissingRight { client, right, path, right_to_change } = self;
        let (name, prefix) = (shell_word(client), shell_word(path));
        write!(
            f,
            "no rule allows this request, because client {client} lacks the permission `{right}` at \
            {path}: "
        )?;
        match right_to_change {
            Some(more) => write!(
                f,
                "to let the client create, change or hold the resource, ask an operator to run `atomix \
                 permit add {name} {more} {prefix}`; for read-only access, use `atomix permit add {name} \
                 {right} {prefix}`"
            ),
            None => write!(f, "ask an operator to run `atomix permit add {name} {right} {prefix}`"),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_path_is_bounded_and_stays_one_word() {
        let text = |path: &str| MissingRight::new("a", Right::Own, path).to_string();
        assert!(text("/it's $(x)").ends_with(r"add a own '/it'\''s $(x)'`"));
        assert!(!text("/a\nb").contains('\n'));
        assert!(text(&"/x".repeat(1 << 19)).len() < 1_500);
    }
}
