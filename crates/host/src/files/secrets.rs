//! Recognizes a secret that was given in place of a path, so that errors don't print it.

use std::path::Path;

/// The shortest text that can be a key. The smallest keys have 32 bytes, which take 43 characters in base64.
const SHORTEST_KEY: usize = 40;
/// The length of the longest file extension that marks a text as a path.
const LONGEST_EXTENSION: usize = 8;

/// The problem to report for a value that [`looks_like_secret`], after the name of its setting.
pub const SECRET_AS_PATH: &str = "must be the path of a file, but there is no such file, and the value isn't \
    shown because it looks like a key or a token. Save the secret in a file, and pass that file's path";

/// Returns `true` if `path` doesn't exist and may be the contents of a file instead, such as a key in PEM,
/// base64, hex or JSON, or an access token.
///
/// Leading directories that exist are ignored, because a relative value may have been joined to one.
#[must_use]
pub fn looks_like_secret(path: &Path) -> bool {
    let existing = path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok());
    let missing = existing.and_then(|existing| path.strip_prefix(existing).ok()).unwrap_or(path);
    let text = missing.to_string_lossy();
    let has_extension = text.rsplit_once('.').is_some_and(|(_, extension)| {
        (1..=LONGEST_EXTENSION).contains(&extension.len()) && extension.chars().all(char::is_alphanumeric)
    });
    let is_encoded = text.contains(|c: char| c.is_ascii_digit() || c.is_ascii_uppercase());
    text.contains("-----BEGIN") || (text.len() >= SHORTEST_KEY && is_encoded && !has_extension)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_distinguished_from_mistyped_paths() {
        let directory = tempfile::tempdir().unwrap();
        let base64 = "MC4CAQAw/QYDK2VwBCIEIN+5x3/kQ0m8cYw1Zr7uT2v/a9LpE4sHj6bGdXfOiWqU";
        for secret in [
            base64.to_owned(),
            format!("/{base64}==\n"),
            base64.repeat(100),
            format!("-----BEGIN PRIVATE KEY-----\n{base64}\n-----END PRIVATE KEY-----\n"),
            format!(r#"{{"kty":"OKP","kid":"a.b","d":"{base64}"}}"#),
            "9d61b19d".repeat(8),
            format!("atx_{}", "0f".repeat(32)),
        ] {
            assert!(looks_like_secret(Path::new(&secret)), "{secret}");
            assert!(looks_like_secret(&directory.path().join(&secret)), "{secret}");
        }
        let existing = directory.path().join("0f".repeat(32));
        std::fs::write(&existing, "").unwrap();
        assert!(!looks_like_secret(&existing));
        for path in [
            "",
            "key",
            "tls/server-1",
            "/no/such/directory/atomix-0.atomix.default.svc-8701.key",
            "/no/such/directory/for/secrets/of/the/servers/key",
        ] {
            assert!(!looks_like_secret(Path::new(path)), "{path}");
        }
    }
}
