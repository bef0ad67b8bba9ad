//! Valid paths of resources.

use std::borrow::Cow;

use atomix_protocol::limits;

/// Bytes beyond which a path is cut off. It stays too long, but no command or error holds all of it.
pub(crate) const KEPT_PATH_BYTES: usize = 2 * limits::PATH_BYTES;

/// Returns `path` with a leading slash, so that `jobs` means the same as `/jobs`.
///
/// An empty path stays empty. A path that is far too long to be valid is truncated, but remains invalid.
#[must_use]
pub fn full_path(path: &str) -> Cow<'_, str> {
    let path = &path[..path.ceil_char_boundary(path.len().min(KEPT_PATH_BYTES + 1))];
    if path.is_empty() || path.starts_with('/') { path.into() } else { format!("/{path}").into() }
}

/// Returns `true` if `path` is a valid resource path.
///
/// A valid path consists of one or more nonempty names, each preceded by `/`, and is at most
/// [`PATH_BYTES`](limits::PATH_BYTES) bytes long.
///
/// ```
/// assert!(atomix_resource::is_valid_path("/jobs/nightly"));
/// assert!(!atomix_resource::is_valid_path("jobs"));
/// assert!(!atomix_resource::is_valid_path("/jobs//nightly"));
/// ```
#[must_use]
pub fn is_valid_path(path: &str) -> bool {
    let Some(names) = path.strip_prefix('/') else { return false };
    path.len() <= limits::PATH_BYTES && names.split('/').all(|name| !name.is_empty())
}

/// Returns `true` if `path` equals `prefix` or is below it.
///
/// For example, `/jobs/nightly` is below `/jobs`, but `/jobs2` is not.
#[must_use]
pub fn is_below(path: &str, prefix: &str) -> bool {
    prefix == "/" || path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the prefixes of a path below which the registry counts resources, shortest first. The bound on
/// their number keeps long paths cheap.
pub(crate) fn counted_prefixes(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').skip(1).take(4).map(|(end, _)| &path[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_and_invalid_paths() {
        let longest = format!("/{}", "x".repeat(limits::PATH_BYTES - 1));
        let too_long = format!("{longest}x");
        let table = [
            ("/a", true),
            ("/a/b", true),
            ("/with space/äöü", true),
            (longest.as_str(), true),
            (too_long.as_str(), false),
            ("", false),
            ("/", false),
            ("a", false),
            ("a/b", false),
            ("/a/", false),
            ("//a", false),
            ("/a//b", false),
        ];
        for (path, valid) in table {
            assert_eq!(is_valid_path(path), valid, "{path:?}");
        }
    }
}
