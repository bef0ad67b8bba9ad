//! The size of a resource's state. A resource either reports its own size, or is *measured* by encoding it.

use std::fmt::{self, Display};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::ser::{self, Serialize, Serializer};

use super::memory;
use crate::state::fencing::{Fenceable, Fenced};

/// The approximate size of one holder, waiter or watcher in a snapshot, in bytes.
const REQUEST_BYTES: usize = 32;
/// The assumed memory overhead per item, in bytes, for a state whose size was measured by encoding it.
const MEASURED_ITEM: u64 = 256;
/// The maximum memory overhead that is assumed per encoded byte, for a state whose size was measured by
/// encoding it. Each item's first byte isn't counted. This cap keeps tiny items, such as the numbers in a
/// list, from being charged as much as map entries.
const MEASURED_BYTE: u64 = 24;
/// How many levels of structs, tuples, variants and options `count_entries` searches for collections.
const DEPTH: u8 = 8;

/// The size of a resource's state, as reported by a built-in resource type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateSize {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
    /// The estimated memory use in bytes, excluding the state's own struct.
    pub(crate) memory: u64,
    pub(crate) is_expiring: bool,
}

impl StateSize {
    /// Creates the size of a state that has `entries` entries, and that takes up roughly `bytes` bytes both
    /// in a snapshot and in memory.
    #[must_use]
    pub fn new(entries: usize, bytes: usize) -> Self {
        StateSize { entries: entries as u64, bytes: bytes as u64, memory: bytes as u64, is_expiring: false }
    }

    /// Creates the size of a state that was measured by encoding it. The memory use is only a guess, because
    /// the state's layout in memory is unknown.
    pub(crate) fn measured(entries: u64, bytes: u64) -> Self {
        let items = entries.saturating_mul(MEASURED_ITEM);
        let overhead = items.min(bytes.saturating_sub(entries).saturating_mul(MEASURED_BYTE));
        StateSize { entries, bytes, memory: bytes + overhead, is_expiring: false }
    }

    pub(crate) fn of(self, measure: Measure) -> u64 {
        match measure {
            Measure::Bytes => self.bytes,
            Measure::Memory => self.memory,
        }
    }

    /// Replaces the estimate of how much [`memory`] the state uses.
    #[must_use]
    pub fn with_memory(self, memory: usize) -> Self {
        StateSize { memory: memory as u64, ..self }
    }

    /// Declares that all of the state expires automatically, which lets it use the quota's reserve.
    #[doc(hidden)]
    #[must_use]
    pub fn expiring(self) -> Self {
        StateSize { is_expiring: true, ..self }
    }

    /// Creates the size of a state whose entries are all holders, waiters or subscribers.
    #[must_use]
    pub fn of_requests(requests: usize) -> Self {
        StateSize::new(requests, 0).with_requests(requests)
    }

    /// Adds the size of requests that don't count as entries, such as watches.
    #[must_use]
    pub fn with_requests(self, requests: usize) -> Self {
        let bytes = self.bytes + (requests * REQUEST_BYTES) as u64;
        StateSize { bytes, memory: self.memory + (requests * memory::REQUEST) as u64, ..self }
    }
}

/// The way in which a quota measures the size of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Measure {
    /// The number of bytes in a snapshot.
    Bytes,
    /// The estimated number of bytes in [`memory`].
    Memory,
}

/// Describes how a command would change the size of a state. The default value means no change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SizeChange {
    /// Identifies which of the resource's data the command replaces. A transaction uses this key to avoid
    /// counting the same data twice. An empty key stands for all of the resource's data.
    pub key: Bytes,
    /// The size of the data that the command replaces, in bytes.
    pub before: usize,
    /// The size of the new data, in bytes.
    pub after: usize,
}

impl SizeChange {
    /// Describes a command that adds `after` bytes and replaces nothing.
    #[must_use]
    pub fn adding(after: usize) -> Self {
        SizeChange { after, ..SizeChange::default() }
    }
}

/// Decodes a postcard-encoded command as `O`, accepting both its plain and fenced forms. Returns `None` if
/// `number` belongs to another operation, or if the body can't be decoded.
#[must_use]
pub fn decode_as<O: Fenceable + DeserializeOwned>(number: u16, body: &Bytes) -> Option<O> {
    if number == O::NUMBER {
        postcard::from_bytes(body).ok()
    } else if number == O::FENCED_NUMBER {
        postcard::from_bytes::<Fenced<O>>(body).ok().map(|fenced| fenced.operation)
    } else {
        None
    }
}

/// Returns the number of items in the outermost lists, sets and maps of a state.
pub(crate) fn count_entries(state: &impl Serialize) -> u64 {
    let mut counter = EntryCounter { entries: 0, depth: 0 };
    // Ignore errors here. If the state can't be serialized, the next snapshot reports that.
    let _ = state.serialize(&mut counter);
    counter.entries
}

/// A serializer that counts the items of each collection without descending into them.
struct EntryCounter {
    entries: u64,
    depth: u8,
}

#[derive(Debug)]
struct Unwritable;

impl Display for Unwritable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the state can't be written")
    }
}

impl std::error::Error for Unwritable {}

impl ser::Error for Unwritable {
    fn custom<T: Display>(_: T) -> Self {
        Unwritable
    }
}

type Counted = Result<(), Unwritable>;

impl EntryCounter {
    fn look_into<T: Serialize + ?Sized>(&mut self, value: &T) -> Counted {
        if self.depth == DEPTH {
            return Ok(());
        }
        self.depth += 1;
        let counted = value.serialize(&mut *self);
        self.depth -= 1;
        counted
    }
}

/// Generates `Serializer` methods that ignore their arguments.
macro_rules! ignore {
    ($result:ty, |$this:ident| $value:expr; $($method:ident($($argument:ty),*))*) => {
        $(fn $method($this, $(_: $argument),*) -> Result<$result, Unwritable> {
            Ok($value)
        })*
    };
}

impl Serializer for &mut EntryCounter {
    type Ok = ();
    type Error = Unwritable;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    ignore! { (), |self| ();
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_none() serialize_unit()
        serialize_unit_struct(&'static str) serialize_unit_variant(&'static str, u32, &'static str)
    }

    ignore! { Self, |self| self;
        serialize_seq(Option<usize>) serialize_map(Option<usize>) serialize_tuple(usize)
        serialize_tuple_struct(&'static str, usize) serialize_struct(&'static str, usize)
        serialize_tuple_variant(&'static str, u32, &'static str, usize)
        serialize_struct_variant(&'static str, u32, &'static str, usize)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Counted {
        self.look_into(value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Counted {
        self.look_into(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Counted {
        self.look_into(value)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Implements serde's traits for tuples, structs and variants so that they search each field for collections.
macro_rules! look_into_fields {
    ($($compound:ident::$method:ident($($name:ty)?))*) => {
        $(impl ser::$compound for &mut EntryCounter {
            type Ok = ();
            type Error = Unwritable;

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Counted {
                self.look_into(value)
            }

            fn end(self) -> Counted {
                Ok(())
            }
        })*
    };
}

look_into_fields! {
    SerializeTuple::serialize_element()
    SerializeTupleStruct::serialize_field()
    SerializeTupleVariant::serialize_field()
    SerializeStruct::serialize_field(&'static str)
    SerializeStructVariant::serialize_field(&'static str)
}

impl ser::SerializeSeq for &mut EntryCounter {
    type Ok = ();
    type Error = Unwritable;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, _: &T) -> Counted {
        self.entries += 1;
        Ok(())
    }

    fn end(self) -> Counted {
        Ok(())
    }
}

impl ser::SerializeMap for &mut EntryCounter {
    type Ok = ();
    type Error = Unwritable;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, _: &T) -> Counted {
        self.entries += 1;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, _: &T) -> Counted {
        Ok(())
    }

    fn end(self) -> Counted {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(serde::Serialize)]
    struct Shop {
        name: String,
        stock: BTreeMap<u8, Vec<u8>>,
        orders: Option<(u8, Vec<u8>)>,
    }

    #[derive(serde::Serialize)]
    struct Chain(Vec<u8>, Option<Box<Chain>>);

    #[test]
    fn only_the_outermost_collections_count() {
        let stock = [(1, vec![0; 9]), (2, vec![])].into();
        assert_eq!(count_entries(&Shop { name: "text".into(), stock, orders: Some((7, vec![1, 2, 3])) }), 5);
        assert_eq!(count_entries(&7u64), 0);
    }

    #[test]
    fn a_deep_state_is_not_followed_to_its_end() {
        let chain = (0..100).fold(Chain(vec![0], None), |rest, _| Chain(vec![0], Some(Box::new(rest))));
        assert_eq!(count_entries(&chain), u64::from(DEPTH / 2));
    }
}
