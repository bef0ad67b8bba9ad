//! Defines the database's tables and the encoding of their values.
//!
//! Every value has a CRC-32C that also covers its key, so a value that is stored under the wrong key counts
//! as corrupt.

use atomix_protocol::peer::SnapshotMeta;
use atomix_protocol::{ClusterTime, Entry, EntryId, EntryKind, Index, Term, codec};
use atomix_storage::StorageError;
use bytes::{Buf, Bytes};
use redb::{TableDefinition, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::database::Problem;

/// Metadata fields, such as the term and vote, keyed by name.
pub(crate) const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");
/// Log entries, keyed by index.
pub(crate) const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
/// The metadata of published snapshots, keyed by the index and term of their last entry.
pub(crate) const SNAPSHOTS: TableDefinition<'_, (u64, u64), &[u8]> = TableDefinition::new("snapshots");
/// Snapshot data, keyed by generation and piece number. This includes the snapshot that is being written.
pub(crate) const PIECES: TableDefinition<'_, (u64, u64), &[u8]> = TableDefinition::new("pieces");

/// The version of the tables and their encoding. Invariant: every version stores its number at the start of
/// the `FORMAT` field.
pub(crate) const FORMAT_VERSION: u32 = 1;
/// The format version that keeps releases before 0.1.3 from opening the database, even though the format is
/// unchanged. It is stored once the log or a snapshot contains the version [`mark`](atomix_protocol::mark).
pub(crate) const MARKED_VERSION: u32 = 2;
/// Names of the fields in [`META`].
pub(crate) const FORMAT: &str = "format";
pub(crate) const IDENTITY: &str = "identity";
pub(crate) const HARD_STATE: &str = "hard state";
pub(crate) const CONFIGURATION: &str = "configuration";
pub(crate) const REPAIR_UNTIL: &str = "abstention";
/// The field that stores the entry immediately before the first one in [`LOG`].
pub(crate) const BASE: &str = "base";

/// The number of snapshot bytes in one piece. redb allocates pages in powers of two, and this size lets a
/// piece and its key fit in 16 pages.
pub(crate) const PIECE_BYTES: usize = 60 << 10;

const CRC_BYTES: usize = 4;
/// Length of the fields before an entry's payload: term, time, kind, CRC.
const ENTRY_HEADER: usize = 8 + 8 + 1 + CRC_BYTES;

/// A published snapshot's metadata, and the generation under which its pieces are stored.
pub(crate) type StoredSnapshot = (SnapshotMeta, u64);

/// Encodes a two-part key as the bytes that the value's CRC covers.
pub(crate) fn key_of(first: u64, second: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&first.to_le_bytes());
    key[8..].copy_from_slice(&second.to_le_bytes());
    key
}

/// Returns `value` followed by a CRC of the key and the value.
pub(crate) fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    let crc = crc32c::crc32c_append(crc32c::crc32c(key), value);
    [value, &crc.to_le_bytes()].concat()
}

/// Returns the value without its CRC, or `None` if the CRC doesn't match the key and the value.
pub(crate) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Option<&'a [u8]> {
    let (value, crc) = sealed.split_last_chunk::<CRC_BYTES>()?;
    (crc32c::crc32c_append(crc32c::crc32c(key), value) == u32::from_le_bytes(*crc)).then_some(value)
}

pub(crate) fn encode<T: Serialize>(key: &[u8], value: &T) -> Vec<u8> {
    seal(key, &codec::to_bytes(value))
}

/// Writes a field in [`META`].
pub(crate) fn put<T: Serialize>(
    transaction: &WriteTransaction,
    name: &str,
    value: &T,
) -> Result<(), Problem> {
    transaction.open_table(META)?.insert(name, encode(name.as_bytes(), value).as_slice())?;
    Ok(())
}

/// Stores the format version.
pub(crate) fn put_version(transaction: &WriteTransaction, version: u32) -> Result<(), Problem> {
    transaction
        .open_table(META)?
        .insert(FORMAT, seal(FORMAT.as_bytes(), &version.to_le_bytes()).as_slice())?;
    Ok(())
}

pub(crate) fn decode<T: DeserializeOwned>(key: &[u8], sealed: &[u8]) -> Option<T> {
    codec::from_bytes(unseal(key, sealed)?).ok()
}

/// Encodes an entry into `out`. The entry's index is omitted, because it is the key.
pub(crate) fn encode_entry(entry: &Entry, out: &mut Vec<u8>) {
    out.clear();
    out.reserve(ENTRY_HEADER + entry.payload.len());
    out.extend_from_slice(&entry.id.term.0.to_le_bytes());
    out.extend_from_slice(&entry.time.0.to_le_bytes());
    out.push(entry.kind as u8);
    let crc = entry_crc(entry.id.index, out, &entry.payload);
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&entry.payload);
}

/// Decodes the entry at an index. Returns `None` if the value is corrupt.
///
/// # Errors
/// Returns an error if the entry has a type that this version doesn't know.
pub(crate) fn decode_entry(index: Index, value: &[u8]) -> Result<Option<Entry>, StorageError> {
    let Some((header, payload)) = value.split_first_chunk::<ENTRY_HEADER>() else { return Ok(None) };
    let (mut fields, crc) = header.split_at(ENTRY_HEADER - CRC_BYTES);
    if entry_crc(index, fields, payload).to_le_bytes() != crc {
        return Ok(None);
    }
    let Some(kind) = EntryKind::from_number(fields[16]) else {
        return Err(StorageError::OtherVersion(format!(
            "log entry {index} has a type that this version doesn't support"
        )));
    };
    let term = Term(fields.get_u64_le());
    let time = ClusterTime(fields.get_u64_le());
    Ok(Some(Entry { id: EntryId::new(term, index), time, kind, payload: Bytes::copy_from_slice(payload) }))
}

fn entry_crc(index: Index, fields: &[u8], payload: &[u8]) -> u32 {
    let crc = crc32c::crc32c(&index.0.to_le_bytes());
    crc32c::crc32c_append(crc32c::crc32c_append(crc, fields), payload)
}

#[cfg(test)]
mod tests {
    use atomix_protocol::{HardState, Identity, Incarnation, ServerId};

    use super::*;

    fn entry() -> Entry {
        Entry {
            id: EntryId::new(Term(3), Index(7)),
            time: ClusterTime(500),
            kind: EntryKind::Session,
            payload: Bytes::from_static(b"put"),
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Later versions must be able to read the files of this one.
    #[test]
    fn values_as_bytes_stay_what_they_are() {
        let mut value = Vec::new();
        encode_entry(&entry(), &mut value);
        assert_eq!(hex(&value), "0300000000000000f4010000000000000391fba67a707574");
        let identity = Identity { incarnation: Incarnation(0xA70_0001) };
        assert_eq!(hex(&encode(IDENTITY.as_bytes(), &identity)), "8180c05390d93211");
        let hard_state = HardState { term: Term(9), voted_for: Some(ServerId(2)) };
        assert_eq!(hex(&encode(HARD_STATE.as_bytes(), &hard_state)), "0901022d9265a2");
        assert_eq!(hex(&seal(&key_of(1, 2), b"piece")), "7069656365e6165fab");
        assert_eq!(hex(&seal(FORMAT.as_bytes(), &FORMAT_VERSION.to_le_bytes())), "010000003308890b");
    }

    #[test]
    fn an_entry_that_was_changed_or_lies_elsewhere_is_damaged() {
        let mut value = Vec::new();
        encode_entry(&entry(), &mut value);
        assert_eq!(decode_entry(Index(7), &value), Ok(Some(entry())));
        assert_eq!(decode_entry(Index(8), &value), Ok(None), "another index");
        for at in 0..value.len() {
            for bit in 0..8 {
                let mut flipped = value.clone();
                flipped[at] ^= 1 << bit;
                assert_eq!(decode_entry(Index(7), &flipped), Ok(None), "bit {bit} of byte {at}");
            }
            assert_eq!(decode_entry(Index(7), &value[..at]), Ok(None), "cut at {at}");
        }
    }

    #[test]
    fn a_kind_of_a_later_version_is_not_damage() {
        let mut fields = vec![0; 16];
        fields.push(77);
        let crc = entry_crc(Index(7), &fields, b"");
        fields.extend_from_slice(&crc.to_le_bytes());
        assert!(matches!(decode_entry(Index(7), &fields), Err(StorageError::OtherVersion(_))));
    }

    #[test]
    fn a_sealed_value_belongs_to_its_key() {
        let sealed = seal(b"key", b"value");
        assert_eq!(unseal(b"key", &sealed), Some(&b"value"[..]));
        assert_eq!(unseal(b"kez", &sealed), None);
        assert_eq!(unseal(b"key", &sealed[1..]), None);
        assert_eq!(unseal(b"key", b"abc"), None);
    }
}
