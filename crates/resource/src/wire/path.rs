//! Validation and normalization of resource paths.

use std::borrow::Cow;

use atomix_protocol::limits;

/// Paths are truncated just beyond this many bytes, so that commands and errors never contain a huge path. A
/// truncated path is still too long to be valid.
const KEPT_PATH_BYTES: usize = 2 * limits::PATH_BYTES;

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

/// Explains which rule an invalid path breaks. The message quotes the path unless it is too long.
pub(crate) fn why_invalid(path: &str) -> String {
    let limit = limits::PATH_BYTES;
    let problem = match path.len() {
        length if length > KEPT_PATH_BYTES => {
            return format!("the path is more than {KEPT_PATH_BYTES} bytes long, but the limit is {limit}");
        }
        length if length > limit => {
            return format!("the path is {length} bytes long, but the limit is {limit}");
        }
        _ if path.is_empty() || path == "/" => "has no name; a path needs at least one, as in \"/jobs\"",
        _ if path.contains("//") => "contains \"//\", but the name between two slashes can't be empty",
        _ if path.ends_with('/') => "ends with \"/\", but a path must end with a name",
        _ if !path.starts_with('/') => "doesn't start with \"/\", but every path must",
        _ => return format!("{path:?}"),
    };
    format!("{path:?} {problem}")
}

/// Returns `true` if `path` equals `prefix` or is below it.
///
/// For example, `/jobs/nightly` is below `/jobs`, but `/jobs2` is not.
#[must_use]
pub fn is_below(path: &str, prefix: &str) -> bool {
    prefix == "/" || path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns the ancestors of a path for which the registry keeps a count of resources, shortest first. Only
/// the first four are counted, which keeps deep paths cheap.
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
        let far_too_long = too_long.repeat(3);
        for path in ["/a", "/a/b", "/with space/äöü", &longest] {
            assert!(is_valid_path(path), "{path:?}");
        }
        let invalid = [
            (too_long.as_str(), "the path is 513 bytes long, but the limit is 512"),
            (far_too_long.as_str(), "the path is more than 1024 bytes long"),
            ("", "has no name"),
            ("/", "has no name"),
            ("a", "doesn't start with"),
            ("a/b", "doesn't start with"),
            ("/a/", "must end with a name"),
            ("//a", "between two slashes"),
            ("/a//b", "between two slashes"),
        ];
        for (path, rule) in invalid {
            assert!(!is_valid_path(path), "{path:?}");
            assert!(why_invalid(path).contains(rule), "{}", why_invalid(path));
        }
    }
}
