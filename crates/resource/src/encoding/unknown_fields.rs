//! Finds the stored fields that a write erased because the writer's type doesn't have them.
//!
//! Serde doesn't report the fields that it ignores. Watching for `deserialize_ignored_any` would miss
//! flattened structs and internally tagged or untagged enums, which buffer their input. This module therefore
//! compares encoded values, in three steps that are each rarer and more expensive than the previous one:
//!
//! 1. If the new value has the same fields as the stored one, nothing was erased. This step doesn't allocate.
//! 2. If a field is still there after decoding and re-encoding the stored value, the type knows the field,
//!    and the caller removed it on purpose.
//! 3. A known field can also disappear in that round trip, because of `alias` or `skip_serializing_if`. We
//!    replace the field's value with a probe and decode again. Only an unknown field makes no difference.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use bytes::Bytes;

use super::token::{DEPTH, Input, Read, Token};
use super::value::Value;

/// Decodes a value as the application's type and encodes it again. Returns `None` if either step fails.
pub(crate) type RoundTrip = fn(&[u8]) -> Option<Bytes>;

/// The encoded list `["atomix-probe", {}]`, which we substitute for a field's value to test whether a type
/// ignores that field. If the type does read the field, either decoding fails or the string shows up when the
/// result is encoded again.
const PROBE: &[u8] = b"\x92\xacatomix-probe\x80";
/// The string in [`PROBE`].
const PROBE_TEXT: &[u8] = b"atomix-probe";
/// Maximum number of probes for one write. Each probe decodes the whole value.
const MAX_PROBES: usize = 64;
/// Maximum number of probes for one field name, which can occur in every item of a long list.
const MAX_PROBES_PER_NAME: usize = 4;

/// Identifies a field by a hash of its name and the names of the fields that contain it. List positions are
/// left out, because items can move.
type Path = u64;

/// An entry of a struct or map whose key is a string and whose value isn't null.
struct Field<'a> {
    name: &'a [u8],
    path: Path,
    parent: Path,
    /// The number of lists and maps around the field.
    depth: u32,
    /// The position of the field's value in the encoded bytes.
    value: Range<usize>,
}

/// Returns whether the encoded value is a list or a map. No other value can contain fields.
pub(crate) fn may_have_fields(bytes: &[u8]) -> bool {
    Value::starts_with_group(bytes)
}

/// Returns the sorted names of the unknown fields that are erased when `written` replaces `stored`. A field
/// is unknown if the application's type, which `round_trip` decodes, doesn't have it.
///
/// The names come without their paths, because a path can contain map keys, which are user data.
pub(crate) fn erased_names(stored: &[u8], written: &[u8], round_trip: RoundTrip) -> Vec<String> {
    let Some(before) = fingerprint(stored).filter(|before| fingerprint(written) != Some(*before)) else {
        return Vec::new();
    };
    let Some(known) = round_trip(stored) else { return Vec::new() };
    let known_fingerprint = fingerprint(&known);
    if known_fingerprint == Some(before) {
        return Vec::new();
    }
    let is_ignored = |field: &Field<'_>| {
        let probed = [&stored[..field.value.start], PROBE, &stored[field.value.end..]].concat();
        round_trip(&probed).is_some_and(|read| {
            fingerprint(&read) == known_fingerprint
                && !read.windows(PROBE_TEXT.len()).any(|window| window == PROBE_TEXT)
        })
    };
    confirmed(missing_fields(stored, &known, written), is_ignored)
}

/// Returns the fields of `stored` that are missing from both `known` and `written`.
fn missing_fields<'a>(stored: &'a [u8], known: &[u8], written: &[u8]) -> Vec<Field<'a>> {
    let [in_stored, in_known, in_written] = [stored, known, written].map(count_paths);
    let mut missing = Vec::new();
    walk(stored, &mut |field| {
        let is_missing_from =
            |counts: &BTreeMap<Path, usize>| counts.get(&field.path) < in_stored.get(&field.path);
        let caller_removed_parent =
            in_known.contains_key(&field.parent) && !in_written.contains_key(&field.parent);
        if is_missing_from(&in_known) && is_missing_from(&in_written) && !caller_removed_parent {
            missing.push(field);
        }
    });
    missing
}

/// Probes the `missing` fields, and returns the names of those that the type really ignores. If an ignored
/// field contains other fields, only the outer one is reported.
fn confirmed(mut missing: Vec<Field<'_>>, is_ignored: impl Fn(&Field<'_>) -> bool) -> Vec<String> {
    missing.sort_by_key(|field| field.depth);
    let mut names = BTreeSet::new();
    let mut covered = BTreeSet::new();
    let mut probes_by_name = BTreeMap::new();
    let mut probes = 0;
    for field in missing {
        if covered.contains(&field.parent) || names.contains(field.name) {
            covered.insert(field.path);
            continue;
        }
        let probes_of_name = probes_by_name.entry(field.name).or_insert(0);
        if *probes_of_name == MAX_PROBES_PER_NAME {
            continue;
        }
        *probes_of_name += 1;
        if is_ignored(&field) {
            names.insert(field.name);
            covered.insert(field.path);
        }
        probes += 1;
        if probes == MAX_PROBES {
            break;
        }
    }
    names.into_iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect()
}

/// Returns a fingerprint of which fields a value has. It is the sum of their path hashes, so it doesn't
/// depend on the order or the values of the fields.
fn fingerprint(bytes: &[u8]) -> Option<u64> {
    let mut sum = 0u64;
    walk(bytes, &mut |field| sum = sum.wrapping_add(field.path))?;
    Some(sum)
}

fn count_paths(bytes: &[u8]) -> BTreeMap<Path, usize> {
    let mut counts = BTreeMap::new();
    walk(bytes, &mut |field| *counts.entry(field.path).or_default() += 1);
    counts
}

/// Calls `visit` for each field at any depth. Returns `None` if the bytes aren't a valid value.
fn walk<'a>(bytes: &'a [u8], visit: &mut dyn FnMut(Field<'a>)) -> Option<()> {
    let mut walker = Walker { bytes, input: Input(bytes), visit };
    walker.value(0, 0).map(drop)
}

struct Walker<'a, 'v> {
    bytes: &'a [u8],
    input: Input<'a>,
    visit: &'v mut dyn FnMut(Field<'a>),
}

impl<'a> Walker<'a, '_> {
    /// Walks one whole value, and returns its first token.
    fn value(&mut self, path: Path, depth: u32) -> Option<Token<'a>> {
        let token = Value::token(&mut self.input).ok()?;
        match token {
            Token::List(_) | Token::Map(_) if depth == DEPTH => return None,
            Token::List(length) => (0..length?).try_for_each(|_| self.value(path, depth + 1).map(drop))?,
            Token::Map(length) => (0..length?).try_for_each(|_| self.entry(path, depth + 1))?,
            _ => {}
        }
        Some(token)
    }

    fn entry(&mut self, parent: Path, depth: u32) -> Option<()> {
        let Token::Text(key) = self.value(parent, depth)? else { return self.value(parent, depth).map(drop) };
        let start = self.position();
        let name = &self.bytes[start - key.len()..start];
        let mut hasher = DefaultHasher::new();
        (parent, name).hash(&mut hasher);
        let path = hasher.finish();
        if !matches!(self.value(path, depth)?, Token::Null(0)) {
            let value = start..self.position();
            (self.visit)(Field { name, path, parent, depth, value });
        }
        Some(())
    }

    fn position(&self) -> usize {
        self.bytes.len() - self.input.0.len()
    }
}
