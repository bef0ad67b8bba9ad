//! The backup file format.
//!
//! A backup consists of these parts, in order:
//!
//! 1. 16 bytes that identify the format.
//! 2. The length of the description, as a little-endian `u32`.
//! 3. The *description*, which is the snapshot's metadata and includes the snapshot's length and CRC-32C.
//! 4. The CRC-32C of the description.
//! 5. The snapshot.
//!
//! Format 2 appends the time of the backup to the description. Versions before 0.1.3 reject that format, so
//! we use it only for snapshots that those versions would reject anyway.

use std::io::{self, Read, Write};
use std::time::{Duration, SystemTime};

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{codec, mark};
use crc32c::Crc32cWriter;

use super::BackupError;
use crate::{ClusterId, Index};

/// The magic bytes of format 1.
const FORMAT: &[u8; 16] = b"atomix backup 1\n";
/// The magic bytes of format 2, which records the time of the backup.
const DATED_FORMAT: &[u8; 16] = b"atomix backup 2\n";
/// The prefix that the magic bytes of all formats share.
const ANY_FORMAT: &[u8] = b"atomix backup ";
/// The maximum size of a description.
const DESCRIPTION_BYTES: u32 = 1 << 20;
/// The magic bytes of common compression formats, each with the command that decompresses it.
const COMPRESSED: [(&[u8], &str); 5] = [
    (b"\x1f\x8b", "gzip -dc"),
    (b"\x28\xb5\x2f\xfd", "zstd -dc"),
    (b"\xfd7zXZ", "xz -dc"),
    (b"BZh", "bzip2 -dc"),
    (b"PK\x03\x04", "unzip -p"),
];

/// The metadata at the start of a backup, which identifies its cluster, log index and time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub(super) meta: SnapshotMeta,
    time: Option<SystemTime>,
}

impl Header {
    /// Reads the header at the start of a backup, without verifying the state that follows it.
    ///
    /// # Errors
    /// Fails if the input isn't a backup, or if the header is corrupt.
    pub fn read(mut backup: impl Read) -> Result<Self, BackupError> {
        read_header(&mut backup)
    }

    /// Reads a backup's header, and then reads the rest of the backup to verify the checksum of its state.
    ///
    /// # Errors
    /// Fails if the backup is incomplete or corrupt.
    #[doc(hidden)]
    pub fn read_checked(mut backup: impl Read) -> Result<Self, BackupError> {
        read(&mut backup, &mut io::sink())
    }

    /// Returns the ID of the cluster that was backed up.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.meta.configuration.cluster
    }

    /// Returns the index of the last log entry that the backup includes.
    #[must_use]
    pub fn index(&self) -> Index {
        self.meta.last.index
    }

    /// Returns the time at which the backup started, according to the clock of the process that wrote it.
    ///
    /// Returns `None` if the cluster hadn't finished upgrading to version 0.1.3, or if the backup was written
    /// by a version older than that.
    #[must_use]
    pub fn time(&self) -> Option<SystemTime> {
        self.time
    }

    /// Returns `true` if this backup could be a newer version of `earlier`: both come from the same cluster,
    /// and this backup's log index and term are at least as high.
    #[doc(hidden)]
    #[must_use]
    pub fn may_continue(&self, earlier: &Header) -> bool {
        self.cluster() == earlier.cluster()
            && self.index() >= earlier.index()
            && self.meta.last.term >= earlier.meta.last.term
    }

    /// Returns `true` if the two backups have a cluster member in common. The member must have the same data
    /// directory and the same address in both.
    ///
    /// If they don't, then either all servers were moved or replaced, or one cluster runs on copies of the
    /// other cluster's data directories.
    #[doc(hidden)]
    #[must_use]
    pub fn shares_member(&self, other: &Header) -> bool {
        self.meta.configuration.members.iter().any(|ours| {
            let theirs = other.meta.configuration.member_by_incarnation(ours.incarnation);
            theirs.is_some_and(|theirs| theirs.peer_address == ours.peer_address)
        })
    }
}

/// Encodes the header that precedes the snapshot. `head` is the start of the snapshot, which determines the
/// format.
pub(super) fn header(meta: &SnapshotMeta, head: &[u8], time: SystemTime) -> Vec<u8> {
    let seconds = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    let (format, description) = if mark::is_in_snapshot(head) {
        (DATED_FORMAT, codec::to_bytes(&(meta, seconds)))
    } else {
        (FORMAT, codec::to_bytes(meta))
    };
    let length = (description.len() as u32).to_le_bytes();
    let checksum = crc32c::crc32c(&description).to_le_bytes();
    [&format[..], &length, &description, &checksum].concat()
}

/// Reads and verifies a whole backup, copying its snapshot to `snapshot`. If this function fails, the caller
/// must discard the copied bytes.
pub(super) fn read(source: &mut dyn Read, snapshot: &mut dyn Write) -> Result<Header, BackupError> {
    let header = read_header(source)?;
    let meta = &header.meta;
    let mut snapshot = Crc32cWriter::new(snapshot);
    let size = io::copy(&mut source.take(meta.size), &mut snapshot)?;
    if size < meta.size {
        return Err(corrupt(&format!(
            "the file is truncated (the last {} bytes are missing)",
            meta.size - size
        )));
    }
    if snapshot.crc32c() != meta.checksum {
        return Err(corrupt("the saved state doesn't match its checksum"));
    }
    if !up_to(source, 1)?.is_empty() {
        return Err(corrupt("there is unexpected data after the end of the backup"));
    }
    Ok(header)
}

/// Reads and verifies the header, leaving `source` at the start of the snapshot.
fn read_header(source: &mut dyn Read) -> Result<Header, BackupError> {
    let format = up_to(source, FORMAT.len() as u32)?;
    check_format(&format)?;
    let wrong = || BackupError::Damaged("the backup's header is corrupt".into());
    let length = number(source)?;
    if length > DESCRIPTION_BYTES {
        return Err(wrong());
    }
    let description = up_to(source, length)?;
    if number(source)? != crc32c::crc32c(&description) {
        return Err(wrong());
    }
    if format == FORMAT {
        return Ok(Header { meta: codec::from_bytes(&description).map_err(|_| wrong())?, time: None });
    }
    let (meta, seconds) = codec::from_bytes(&description).map_err(|_| wrong())?;
    Ok(Header { meta, time: SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds)) })
}

fn check_format(first: &[u8]) -> Result<(), BackupError> {
    let foreign = |what: &str| Err(BackupError::Foreign(what.into()));
    if let Some((_, program)) = COMPRESSED.iter().find(|(magic, _)| first.starts_with(magic)) {
        return foreign(&format!("the file is compressed; decompress it with `{program}` first"));
    }
    match first.strip_prefix(ANY_FORMAT) {
        _ if first == FORMAT || first == DATED_FORMAT => Ok(()),
        _ if first.is_empty() => foreign("it is empty"),
        _ if FORMAT.starts_with(first) || DATED_FORMAT.starts_with(first) => Err(cut_in_header()),
        Some(b"1\r" | b"2\r") => Err(corrupt(
            "the file's line endings were changed, probably by a terminal or a text-mode transfer",
        )),
        Some([b'3'..=b'9', b'\n'] | [b'1'..=b'9', b'0'..=b'9']) => Err(BackupError::OtherVersion),
        _ => foreign("the file does not begin with `atomix backup`"),
    }
}

fn number(source: &mut dyn Read) -> Result<u32, BackupError> {
    up_to(source, 4)?.try_into().map(u32::from_le_bytes).map_err(|_| cut_in_header())
}

/// Reads `length` bytes, or fewer if the source ends first.
fn up_to(source: &mut dyn Read, length: u32) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(length.into()).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn cut_in_header() -> BackupError {
    corrupt("the file is truncated partway through the header and contains no data")
}

fn corrupt(how: &str) -> BackupError {
    BackupError::Damaged(format!("the backup is corrupt: {how}"))
}

#[cfg(test)]
pub(super) mod tests {
    use atomix_protocol::{
        Address, ClusterId, ClusterTime, Configuration, EntryId, Incarnation, Index, Member, MemberKind,
        ServerId, Term,
    };

    use super::*;

    /// Returns a whole backup with a state of five bytes.
    pub(in crate::backup) fn backup(cluster: u128, index: u64) -> Vec<u8> {
        backup_at("production", cluster, 1, index)
    }

    /// As [`backup`], with the address of the only member, and a term.
    pub(in crate::backup) fn backup_at(address: &str, cluster: u128, term: u64, index: u64) -> Vec<u8> {
        let members = vec![Member {
            id: ServerId(1),
            incarnation: Incarnation(1),
            peer_address: Address::new(address),
            client_address: Address::new(address),
            kind: MemberKind::Voter,
            priority: 0,
        }];
        let meta = SnapshotMeta {
            last: EntryId::new(Term(term), Index(index)),
            time: ClusterTime::ZERO,
            configuration: Configuration { cluster: ClusterId(cluster), members, ..Configuration::default() },
            size: 5,
            checksum: crc32c::crc32c(b"state"),
        };
        [&header(&meta, b"state", SystemTime::UNIX_EPOCH)[..], b"state"].concat()
    }

    fn check(mut bytes: &[u8]) -> Result<Vec<u8>, String> {
        let mut state = Vec::new();
        read(&mut bytes, &mut state).map(|_| state).map_err(|error| error.to_string())
    }

    #[test]
    fn each_cut_and_each_flipped_bit_is_found() {
        let whole = backup(7, 9);
        assert_eq!(check(&whole), Ok(b"state".into()));
        for end in 1..whole.len() {
            assert!(check(&whole[..end]).unwrap_err().contains("truncated"), "cut at {end}");
        }
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(check(&flipped).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn only_a_snapshot_that_earlier_versions_refuse_gets_a_time() {
        let meta = read_header(&mut &backup(7, 9)[..]).unwrap().meta;
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(300);
        let [plain, dated] = [&b"state"[..], mark::SNAPSHOT_HEAD].map(|head| header(&meta, head, time));
        assert!(plain.starts_with(b"atomix backup 1\n") && dated.starts_with(b"atomix backup 2\n"));
        assert_eq!(dated[20..dated.len() - 4], [&plain[20..plain.len() - 4], &[0xac, 2]].concat());
        assert_eq!(Header::read(&plain[..]).unwrap(), Header { meta: meta.clone(), time: None });
        assert_eq!(Header::read(&dated[..]).unwrap(), Header { meta, time: Some(time) });
    }

    #[test]
    fn other_bytes_are_named() {
        let whole = backup(7, 9);
        for (bytes, words) in [
            (&b""[..], "it is empty"),
            (b"\x1f\x8b\x08\x00", "`gzip -dc`"),
            (b"\x28\xb5\x2f\xfd\x04", "`zstd -dc`"),
            (b"atomix backup 1\r\n", "line endings"),
            (b"atomix backup 3\n", "newer version"),
            (b"<html>403 Forbidden</html>", "does not begin with"),
            (&[&whole[..], b"\n"].concat(), "unexpected data after the end"),
            (&whole.repeat(2), "unexpected data after the end"),
        ] {
            let error = check(bytes).unwrap_err();
            assert!(error.contains(words), "{words} in {error}");
        }
    }

    #[test]
    fn a_claimed_size_reserves_no_memory() {
        let meta = SnapshotMeta { size: u64::MAX, ..read_header(&mut &backup(7, 9)[..]).unwrap().meta };
        assert!(check(&header(&meta, b"", SystemTime::UNIX_EPOCH)).unwrap_err().contains("truncated"));
    }
}
