//! The traits that describe a resource's operations, which are its commands and queries.
//!
//! Each operation is a type with an associated response type. You list a resource's operations once, in
//! [`operations!`](crate::operations). The macro then generates the code that decodes each operation, passes
//! it to the state and encodes the response. If the state doesn't implement one of the listed operations,
//! your code doesn't compile.
//!
//! The highest number in the list is the resource type's feature version (its *level*).
//!
//! The servers reject an operation if its number isn't in the list, if its body can't be decoded, or if it is
//! sent as a command but has the number of a query. Every server makes the same decision, and the state
//! remains unchanged.

use std::fmt;

use atomix_protocol::codec;
use atomix_protocol::envelope::OperationStatus;
use atomix_protocol::stop::stopped_reply;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::context::{CommandContext, QueryContext};
#[doc(hidden)]
pub use super::flags::{Flag, Flagged, count, select};
#[doc(hidden)]
pub use super::refusal::{NeverRefuses, ReplyType};
use crate::encoding::compact::Bounds;
use crate::encoding::{self, Codec, Encoding};

/// A command or query that clients can send to a resource. [`operations!`](crate::operations) implements this
/// trait for you.
///
/// An operation is serialized with the [`Encoding`] of its resource type. Once you have deployed an
/// operation, you must never change its number, fields or response type. To change its behavior, check the
/// [code revision](crate::Context::revision) or add a new operation.
pub trait Operation: Serialize + DeserializeOwned {
    /// The number that identifies the operation. It must be unique among the commands and queries of the
    /// resource type.
    const NUMBER: u16;
    /// The type of the response. If the resource can reject the operation, this type should be a `Result`.
    type Reply: Serialize + DeserializeOwned;

    /// Returns whether a response rejects the command. The servers roll back a rejected command of a custom
    /// resource.
    ///
    /// [`operations!`](crate::operations) makes this return `true` for the `Err` of a `Result`. If you
    /// implement the trait by hand, you should do the same.
    fn is_refusal(_reply: &Self::Reply) -> bool {
        false
    }
}

/// Implemented by a resource's state for each command `O` that it supports.
///
/// The implementation must be deterministic: its result may depend only on the state, the command and the
/// context.
pub trait Apply<O: Operation> {
    /// Applies the command to the state, and returns the response.
    fn apply(&mut self, cx: &mut CommandContext<'_>, command: O) -> O::Reply;

    /// Applies a command directly from its encoded form, which lets the implementation borrow the fields
    /// instead of copying them.
    ///
    /// If this method returns `None`, it must have changed nothing. The command is then decoded and passed to
    /// [`Apply::apply`].
    #[doc(hidden)]
    fn apply_encoded(&mut self, _cx: &mut CommandContext<'_>, _command: &[u8]) -> Option<Reply> {
        None
    }
}

/// Implemented by a resource's state for each query `O` that it supports.
pub trait Answer<O: Operation> {
    /// Returns the response to the query, based on the current state.
    fn answer(&self, cx: &QueryContext, query: O) -> O::Reply;

    /// Answers a query directly from its encoded form, which lets the implementation borrow the fields
    /// instead of copying them.
    ///
    /// If this method returns `None`, the query is decoded and passed to [`Answer::answer`].
    #[doc(hidden)]
    fn answer_encoded(&self, _query: &[u8]) -> Option<Reply> {
        None
    }
}

/// The list of all operations of a resource whose state has the type `S`. [`operations!`](crate::operations)
/// implements this trait for you.
pub trait Operations<S> {
    /// The highest operation number, which serves as the resource type's feature version.
    const LEVEL: u16;

    /// The numbers of all commands and queries.
    const NUMBERS: &'static [u16] = &[];

    /// The number of each command and query, paired with the name of its type.
    #[doc(hidden)]
    const NAMES: &'static [(u16, &'static str)] = &[];

    /// For each flag, the numbers of the operations that have it.
    #[doc(hidden)]
    const FLAGGED: Flagged = Flagged::NONE;

    /// The number of the operation that a handle sends to close its instance of the resource.
    ///
    /// If this is `None`, an instance remains open until its session ends.
    const CLOSE: Option<u16> = None;

    /// The encoding of this resource type's operations, responses, events, configuration and snapshots.
    const ENCODING: Encoding = Encoding::Postcard;

    /// Decodes a command, applies it to the state, and returns the encoded response.
    fn apply(state: &mut S, cx: &mut CommandContext<'_>, number: u16, body: &Bytes) -> Reply;

    /// Returns whether a command is nested so deeply, or has so many empty items, that the leader must not
    /// write it to the log.
    #[doc(hidden)]
    fn exceeds_limits(_number: u16, _body: &Bytes) -> bool {
        false
    }

    /// Decodes a query, answers it from the state, and returns the encoded response.
    fn answer(state: &S, cx: &QueryContext, number: u16, body: &Bytes) -> Reply;
}

/// The encoded response to an operation.
///
/// The bytes start with an [`OperationStatus`]. If the status is `Ok`, the operation's own response follows.
#[derive(Clone, PartialEq, Eq)]
pub struct Reply {
    bytes: Bytes,
    /// Whether the command returned `Err` and may have changed something first.
    pub(crate) needs_rollback: bool,
}

impl Reply {
    fn new(bytes: Bytes) -> Self {
        Reply { bytes, needs_rollback: false }
    }

    /// Encodes the response to an operation that was carried out.
    ///
    /// # Panics
    /// Panics if the response can't be serialized, which indicates a bug in the resource. The command has
    /// already been applied at that point.
    #[must_use]
    pub fn ok<T: Serialize + ?Sized>(reply: &T) -> Self {
        Reply::new(codec::to_bytes(&(OperationStatus::Ok, reply)))
    }

    /// Like [`Reply::ok`], but uses the resource type's encoding. If `has_any_depth` is set, a
    /// self-describing response has no nesting limit.
    fn encoded<L: Operations<S>, S>(reply: &impl Serialize, has_any_depth: bool) -> Self {
        if Codec::<L, S>::IS_POSTCARD {
            Reply::ok(reply)
        } else {
            let reply = L::ENCODING.encode(reply, has_any_depth).expect("the type of a reply can be encoded");
            Reply::new([codec::to_bytes(&OperationStatus::Ok), reply].concat().into())
        }
    }

    /// Encodes the response to an operation that was rejected without changing the state.
    #[must_use]
    pub fn refused(status: OperationStatus) -> Self {
        Reply::new(codec::to_bytes(&status))
    }

    /// Creates the response that a stopped resource returns for every operation.
    pub(crate) fn stopped(reason: &str) -> Self {
        Reply::new(stopped_reply(reason))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the bytes of the encoded response.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reply({} bytes)", self.bytes.len())
    }
}

/// Decodes a command, applies it to the state, and returns the encoded response. This is a helper for
/// [`operations!`](crate::operations).
#[doc(hidden)]
pub fn apply<L: Operations<S>, S: Apply<O>, O: Operation>(
    state: &mut S,
    cx: &mut CommandContext<'_>,
    body: &Bytes,
) -> Reply {
    if let Some(reply) = <S as Apply<O>>::apply_encoded(state, cx, body) {
        return reply;
    }
    match Codec::<L, S>::decode_request(body, Bounds::STORED) {
        Ok(command) => {
            let reply = state.apply(cx, command);
            let needs_rollback = O::is_refusal(&reply) && !L::FLAGGED.checks_first.contains(&O::NUMBER);
            Reply { needs_rollback, ..Reply::encoded::<L, S>(&reply, cx.allows_oversize) }
        }
        Err(_) => Reply::refused(OperationStatus::Malformed),
    }
}

/// Decodes a query, answers it from the state, and returns the encoded response. This is a helper for
/// [`operations!`](crate::operations).
#[doc(hidden)]
pub fn answer<L: Operations<S>, S: Answer<O>, O: Operation>(
    state: &S,
    cx: &QueryContext,
    body: &Bytes,
) -> Reply {
    if let Some(reply) = <S as Answer<O>>::answer_encoded(state, body) {
        return reply;
    }
    match Codec::<L, S>::decode_request(body, Bounds::REQUEST) {
        Ok(query) => Reply::encoded::<L, S>(&state.answer(cx, query), true),
        Err(_) => Reply::refused(OperationStatus::Malformed),
    }
}

/// Implements [`Operations::exceeds_limits`] for the command `O`. This is a helper for
/// [`operations!`](crate::operations).
#[doc(hidden)]
#[must_use]
pub fn exceeds_limits<O: Operation>(body: &Bytes) -> bool {
    encoding::exceeds_limits::<O>(body)
}

/// Returns the highest of the given operation numbers.
///
/// This function runs at compile time, so a number that is zero or appears twice causes a compile error.
#[doc(hidden)]
#[must_use]
pub const fn level(numbers: &[u16]) -> u16 {
    let mut highest = 0;
    let mut i = 0;
    while i < numbers.len() {
        assert!(numbers[i] != 0, "operation numbers begin at 1");
        let mut j = 0;
        while j < i {
            assert!(numbers[i] != numbers[j], "two operations have the same number");
            j += 1;
        }
        if numbers[i] > highest {
            highest = numbers[i];
        }
        i += 1;
    }
    highest
}

/// Declares the commands and queries of a resource, each with its number, type and response type.
///
/// You need this macro only if you implement [`Resource`](crate::Resource) by hand.
///
/// # Numbers
///
/// Operation numbers are part of the wire format, so you must never change or reuse one. Give each new
/// operation a number that is higher than all existing ones. That raises the resource type's feature version,
/// and the cluster rejects the new operation until all servers support it.
///
/// # Operation types
///
/// If you write an operation with parentheses, as in `1: Add(amount: u64) -> u64`, the macro declares a
/// struct with those fields. A struct with exactly one field also implements `From` for the field's type.
/// Your crate must depend on `serde` to use this form.
///
/// Without parentheses, as in `1: Add -> u64`, the name refers to an existing type that implements
/// `Serialize` and `Deserialize`. The name must be a single identifier, not a path.
///
/// # Optional sections
///
/// These sections can follow the queries, in this order:
///
/// - `fenced { 64: Add }` gives commands a second form that carries a lock's fencing token. See
///   [`fencing`](crate::fencing).
/// - `close { 4 }` sets the number of the operation that closes a handle's instance. See
///   [`Operations::CLOSE`].
/// - `encoding { SelfDescribing }` selects the resource type's [`Encoding`]. The default is `Postcard`. You
///   must never change the encoding after you deploy the resource type.
///
/// # Flags
///
/// A command can have flags, in brackets after its response type. The fenced form of a command has the same
/// flags.
///
/// | Flag | Meaning |
/// |---|---|
/// | `for_readers` | The command requires only read permission, because it starts or stops a watch, or releases something. |
/// | `frees` | The command only removes data or releases something, so the cluster accepts it even at the quota or when the disks are full. |
/// | `repeatable` | The command may appear several times in one transaction. |
/// | `checks_first` | You promise that the command has changed nothing when it returns `Err`, so the servers skip the rollback, which would clone the state. |
///
/// # Examples
///
/// ```
/// atomix_resource::operations! {
///     /// The operations of a counter.
///     pub struct CounterOperations;
///     commands {
///         /// Adds a number and returns the sum.
///         1: Add(amount: u64) -> u64 [repeatable],
///         /// Resets the sum to zero.
///         3: Reset() -> () [frees],
///     }
///     queries {
///         /// Returns the sum.
///         2: Sum() -> u64,
///     }
/// }
///
/// assert_eq!(Add { amount: 7 }.amount, 7);
/// ```
///
/// Using the same number twice is a compile error:
///
/// ```compile_fail
/// atomix_resource::operations! {
///     /// The operations of a counter.
///     pub struct CounterOperations;
///     commands { 1: Add(amount: u64) -> u64 }
///     queries { 1: Sum() -> u64 }
/// }
/// ```
#[macro_export]
macro_rules! operations {
    (
        $(#[$meta:meta])*
        $visibility:vis struct $name:ident;
        commands { $(
            $(#[$command_meta:meta])*
            $command_number:literal : $command:ident $(($($command_field:ident : $command_type:ty),*))? -> $command_reply:ty
            $([$($command_flag:ident),*])?
        ),* $(,)? }
        queries { $(
            $(#[$query_meta:meta])*
            $query_number:literal : $query:ident $(($($query_field:ident : $query_type:ty),*))? -> $query_reply:ty
            $([$($query_flag:ident),*])?
        ),* $(,)? }
        $(fenced { $($fenced_number:literal : $fenced:ident),* $(,)? })?
        $(close { $close_number:literal })?
        $(encoding { $encoding:ident })?
    ) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug)]
        $visibility struct $name;

        $($crate::operation_type! {
            $visibility $command $(($($command_field : $command_type),*))? $(#[$command_meta])*
        })*
        $($crate::operation_type! {
            $visibility $query $(($($query_field : $query_type),*))? $(#[$query_meta])*
        })*

        impl $name {
            /// A description of all operations, with each one's number, name and response type on a separate
            /// line.
            #[doc(hidden)]
            #[allow(dead_code, unreachable_pub, reason = "not every resource tests its operation list")]
            pub const LIST: &'static str = concat!(
                $(stringify!($command_number), " ", stringify!($command), " -> ", stringify!($command_reply), "\n",)*
                $(stringify!($query_number), " ", stringify!($query), " -> ", stringify!($query_reply), "\n",)*
                $($(stringify!($fenced_number), " Fenced<", stringify!($fenced), ">\n",)*)?
                $(stringify!($close_number), " close\n",)?
            );
        }

        const _: u16 =
            $crate::operation::level(&[$($command_number,)* $($query_number,)* $($($fenced_number,)*)? $($close_number)?]);

        $($(
            impl $crate::fencing::Fenceable for $fenced {
                const FENCED_NUMBER: u16 = $fenced_number;
            }
        )*)?

        $(
            impl $crate::Operation for $command {
                const NUMBER: u16 = $command_number;
                type Reply = $command_reply;

                fn is_refusal(reply: &Self::Reply) -> bool {
                    #[allow(unused_imports, reason = "only a response that isn't a `Result` needs it")]
                    use $crate::operation::NeverRefuses as _;
                    $crate::operation::ReplyType::<Self::Reply>::is_refusal(reply)
                }
            }
        )*
        $(
            impl $crate::Operation for $query {
                const NUMBER: u16 = $query_number;
                type Reply = $query_reply;
            }
        )*

        impl<S> $crate::Operations<S> for $name
        where
            $(S: $crate::Apply<$command>,)*
            $(S: $crate::Answer<$query>,)*
            $($(S: $crate::Apply<$crate::fencing::Fenced<$fenced>>,)*)?
        {
            const LEVEL: u16 =
                $crate::operation::level(&[$($command_number,)* $($query_number,)* $($($fenced_number,)*)? $($close_number)?]);

            const NUMBERS: &'static [u16] = &[$($command_number,)* $($query_number,)*];

            const NAMES: &'static [(u16, &'static str)] =
                &[$(($command_number, stringify!($command)),)* $(($query_number, stringify!($query)),)*];

            const FLAGGED: $crate::operation::Flagged = $crate::flagged! {
                [
                    $(($command_number, &[$($($crate::operation::Flag::$command_flag),*)?]),)*
                    $(($query_number, &[$($($crate::operation::Flag::$query_flag),*)?]),)*
                ]
                [$($((<$fenced as $crate::Operation>::NUMBER, $fenced_number),)*)?]
                for_readers frees without_data repeatable checks_first in_transactions has_within
            };

            const CLOSE: Option<u16> = [$(Some($close_number),)? None][0];

            const ENCODING: $crate::Encoding =
                [$($crate::Encoding::$encoding,)? $crate::Encoding::Postcard][0];

            #[allow(unused_variables, reason = "a resource may have no commands")]
            fn apply(
                state: &mut S,
                cx: &mut $crate::CommandContext<'_>,
                number: u16,
                body: &$crate::Bytes,
            ) -> $crate::Reply {
                match number {
                    $($command_number => $crate::operation::apply::<Self, S, $command>(state, cx, body),)*
                    $($($fenced_number => {
                        $crate::operation::apply::<Self, S, $crate::fencing::Fenced<$fenced>>(state, cx, body)
                    })*)?
                    _ => $crate::Reply::refused($crate::OperationStatus::UnknownOperation),
                }
            }

            #[allow(unused_variables, reason = "a resource may have no commands")]
            fn exceeds_limits(number: u16, body: &$crate::Bytes) -> bool {
                match number {
                    $($command_number => $crate::operation::exceeds_limits::<$command>(body),)*
                    $($($fenced_number => $crate::operation::exceeds_limits::<$crate::fencing::Fenced<$fenced>>(body),)*)?
                    _ => false,
                }
            }

            #[allow(unused_variables, reason = "a resource may have no queries")]
            fn answer(
                state: &S,
                cx: &$crate::QueryContext,
                number: u16,
                body: &$crate::Bytes,
            ) -> $crate::Reply {
                match number {
                    $($query_number => $crate::operation::answer::<Self, S, $query>(state, cx, body),)*
                    _ => $crate::Reply::refused($crate::OperationStatus::UnknownOperation),
                }
            }
        }
    };
}

/// Declares the struct for an operation that has a list of fields. This is a helper for
/// [`operations!`](crate::operations).
#[doc(hidden)]
#[macro_export]
macro_rules! operation_type {
    ($visibility:vis $name:ident $(#[$meta:meta])*) => {};
    ($visibility:vis $name:ident ($field:ident : $type:ty) $(#[$meta:meta])*) => {
        $crate::operation_type! { $visibility $name ($field: $type,) $(#[$meta])* }

        impl From<$type> for $name {
            fn from($field: $type) -> Self {
                $name { $field }
            }
        }
    };
    ($visibility:vis $name:ident ($($field:ident : $type:ty),* $(,)?) $(#[$meta:meta])*) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, ::serde::Serialize, ::serde::Deserialize)]
        #[allow(missing_docs, reason = "the fields are described in the operation's documentation")]
        $visibility struct $name {
            $($visibility $field: $type,)*
        }
    };
}
