//! The file of a fence: its content, and the steps that replace it.

/// The first word of the file.
const MAGIC: &str = "atomix-fence-1";
/// The length of the file.
pub const FILE_BYTES: usize = MAGIC.len() + 2 * 17 + 1;

/// One step of replacing the file. They are carried out in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Remove the successor that a crash may have left.
    Clear,
    /// Create the successor with this content.
    Create(String),
    /// Make the successor's content durable.
    Sync,
    /// Put the successor in the file's place.
    Rename,
    /// Make the names in the folder durable.
    SyncFolder,
}

/// The steps that make the file hold a token. A power cut between any two leaves the old file or the new one,
/// whole. Behind the last step the token is durable.
#[must_use]
pub fn replace(token: u64) -> [Step; 5] {
    [Step::Clear, Step::Create(encode(token)), Step::Sync, Step::Rename, Step::SyncFolder]
}

/// The token and its complement: no other file of this length, and no corruption of a digit, reads as one.
#[must_use]
pub fn encode(token: u64) -> String {
    format!("{MAGIC} {token:016x} {:016x}\n", !token)
}

/// The token that the file holds; `None` if a fence never wrote it.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(bytes).ok()?;
    let token = u64::from_str_radix(text.split(' ').nth(1)?, 16).ok()?;
    (encode(token) == text).then_some(token)
}
