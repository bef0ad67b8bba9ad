//! The format of the file in which a fence stores its token, and the steps that replace that file safely.

/// The identifier at the start of every fence file.
const MAGIC: &str = "atomix-fence-1";
/// The length of a fence file, in bytes.
pub const FILE_BYTES: usize = MAGIC.len() + 2 * 17 + 1;

/// One step in replacing a fence file. The steps must be carried out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Remove the temporary file, in case a crash left one behind.
    Clear,
    /// Create the temporary file with this content.
    Create(String),
    /// Flush the temporary file's content to disk.
    Sync,
    /// Rename the temporary file so that it replaces the fence file.
    Rename,
    /// Flush the directory to disk, so that the rename is durable.
    SyncFolder,
}

/// Returns the steps that store `token` in a fence file.
///
/// A power failure between any two steps leaves either the complete old file or the complete new one. The
/// token is durable once the last step finishes.
#[must_use]
pub fn replace(token: u64) -> [Step; 5] {
    [Step::Clear, Step::Create(encode(token)), Step::Sync, Step::Rename, Step::SyncFolder]
}

/// Returns the content of a fence file that stores `token`.
///
/// The content includes both the token and its bitwise complement, so that a corrupted digit or an unrelated
/// file of the same length isn't mistaken for a valid token.
#[must_use]
pub fn encode(token: u64) -> String {
    format!("{MAGIC} {token:016x} {:016x}\n", !token)
}

/// Returns the token stored in a fence file, or `None` if `bytes` is not a valid fence file.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(bytes).ok()?;
    let token = u64::from_str_radix(text.split(' ').nth(1)?, 16).ok()?;
    (encode(token) == text).then_some(token)
}
