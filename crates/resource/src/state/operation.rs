//! Operations: the commands and queries of a resource. Each is a type that names the type of its reply.
//!
//! A resource lists its operations once, with [`operations!`](crate::operations). From this list, the macro
//! generates the code that decodes operations, calls the state and encodes the replies. The highest number in
//! the list is the resource's level.
//!
//! An operation is refused if its number is not in the list, or if its body does not decode. A command with
//! the number of a query is refused too. All replicas refuse alike, and the state is not touched. If the
//! state lacks an implementation of a listed operation, the code does not compile.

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
use crate::encoding::compact::Bounds;
use crate::encoding::{self, Codec, Encoding};

/// A command or a query. [`operations!`](crate::operations) implements this trait.
///
/// On the wire, an operation has the [`Encoding`] of its kind. The number, fields and reply of a released
/// operation never change. To change what an operation does, ask for the
/// [revision](crate::Context::revision), or add a new operation.
pub trait Operation: Serialize + DeserializeOwned {
    /// Number of the operation, unique among the commands and queries of its resource.
    const NUMBER: u16;
    /// Type of the reply. If the resource can refuse the operation, this type includes the refusals.
    type Reply: Serialize + DeserializeOwned;
}

/// A state that applies a command. The result may depend only on the state, the command and the context.
pub trait Apply<O: Operation> {
    /// Applies the command.
    fn apply(&mut self, cx: &mut CommandContext<'_>, command: O) -> O::Reply;

    /// Does the same with the encoded command, and borrows its fields. With `None`, it has done nothing.
    #[doc(hidden)]
    fn apply_encoded(&mut self, _cx: &mut CommandContext<'_>, _command: &[u8]) -> Option<Reply> {
        None
    }
}

/// A state that answers a query.
pub trait Answer<O: Operation> {
    /// Answers the query from the current state.
    fn answer(&self, cx: &QueryContext, query: O) -> O::Reply;

    /// Does the same with the encoded query, and borrows its fields.
    #[doc(hidden)]
    fn answer_encoded(&self, _query: &[u8]) -> Option<Reply> {
        None
    }
}

/// All operations of a resource with the state `S`. [`operations!`](crate::operations) implements this trait.
pub trait Operations<S> {
    /// Highest number of an operation.
    const LEVEL: u16;

    /// Numbers of the commands and queries.
    const NUMBERS: &'static [u16] = &[];

    /// The same numbers, each with the name of the operation's type.
    #[doc(hidden)]
    const NAMES: &'static [(u16, &'static str)] = &[];

    /// Numbers of the operations with each flag.
    #[doc(hidden)]
    const FLAGGED: Flagged = Flagged::NONE;

    /// Number of the operation that closes a handle's instance. Without one, an instance stays until its
    /// session ends.
    const CLOSE: Option<u16> = None;

    /// Encoding of the operations, replies, events, configuration and snapshots of this kind.
    const ENCODING: Encoding = Encoding::Postcard;

    /// Decodes a command, applies it to the state and encodes the reply.
    fn apply(state: &mut S, cx: &mut CommandContext<'_>, number: u16, body: &Bytes) -> Reply;

    /// Returns whether a command is so deep, or has so many empty items, that a leader must not log it.
    #[doc(hidden)]
    fn exceeds_limits(_number: u16, _body: &Bytes) -> bool {
        false
    }

    /// Decodes a query, answers it from the state and encodes the answer.
    fn answer(state: &S, cx: &QueryContext, number: u16, body: &Bytes) -> Reply;
}

/// An encoded reply: an [`OperationStatus`], followed by the operation's own reply if the status is `Ok`.
#[derive(Clone, PartialEq, Eq)]
pub struct Reply(Bytes);

impl Reply {
    /// Creates the reply to an operation that was carried out.
    ///
    /// # Panics
    /// If `Serialize` fails for the reply. This is a bug in the resource, and the command has already been
    /// applied.
    #[must_use]
    pub fn ok<T: Serialize + ?Sized>(reply: &T) -> Self {
        Reply(codec::to_bytes(&(OperationStatus::Ok, reply)))
    }

    /// As [`Reply::ok`], in the encoding of a kind.
    fn encoded<L: Operations<S>, S>(reply: &impl Serialize, has_any_depth: bool) -> Self {
        if Codec::<L, S>::IS_POSTCARD {
            Reply::ok(reply)
        } else {
            let reply = L::ENCODING.encode(reply, has_any_depth).expect("the type of a reply can be encoded");
            Reply([codec::to_bytes(&OperationStatus::Ok), reply].concat().into())
        }
    }

    /// Creates the reply to an operation that was refused without touching the state.
    #[must_use]
    pub fn refused(status: OperationStatus) -> Self {
        Reply(codec::to_bytes(&status))
    }

    /// Creates the reply to an operation of a resource that has stopped.
    pub(crate) fn stopped(reason: &str) -> Self {
        Reply(stopped_reply(reason))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the encoded reply.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reply({} bytes)", self.0.len())
    }
}

/// Decodes a command and applies it to the state. The code that [`operations!`](crate::operations) generates
/// calls this.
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
        Ok(command) => Reply::encoded::<L, S>(&state.apply(cx, command), cx.allows_oversize),
        Err(_) => Reply::refused(OperationStatus::Malformed),
    }
}

/// Decodes a query and answers it from the state. The code that [`operations!`](crate::operations) generates
/// calls this.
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

/// See [`Operations::exceeds_limits`]. The code that [`operations!`](crate::operations) generates calls this.
#[doc(hidden)]
#[must_use]
pub fn exceeds_limits<O: Operation>(body: &Bytes) -> bool {
    encoding::exceeds_limits::<O>(body)
}

/// Returns the highest of a list of operation numbers. This runs at compile time, where zero or a number that
/// is used twice is an error.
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

/// Lists the operations of a resource, each with its number, type and reply.
///
/// Numbers are part of the wire format: never change or reuse one. Give a new operation a number above all
/// others. This raises the kind's level, and the cluster refuses the new operation until all servers know it.
///
/// With parentheses, as in `1: Add(amount: u64) -> u64`, the macro declares the operation's type: a struct
/// with these fields. A struct with one field can be created from it, by `From`. This needs the crate
/// `serde`. Without parentheses, name a type that derives `Serialize` and `Deserialize`, by a single
/// identifier. The optional list `fenced` gives commands a second form, which carries the fencing token of a
/// lock (see [`fencing`](crate::fencing)). With `encoding { SelfDescribing }` at the end, the kind has that
/// [`Encoding`]. It never changes after a release.
///
/// Flags in brackets may follow a reply. The fenced form of a command has its flags too.
///
/// | flag | the command |
/// |---|---|
/// | `for_readers` | needs only the right to read, because it begins or ends a watch, or gives something back |
/// | `frees` | only removes data or releases something, so it passes at the quota and on a full disk |
/// | `repeatable` | may occur several times in one transaction |
/// | `checks_first` | returns a `Result`, and changes nothing if that is an `Err`, so a transaction need not undo it |
///
/// ```
/// atomix_resource::operations! {
///     /// The operations of a counter.
///     pub struct CounterOperations;
///     commands {
///         /// Adds a number. Replies with the sum.
///         1: Add(amount: u64) -> u64 [repeatable],
///         /// Returns to zero.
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
/// A number that is used twice does not compile:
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
            /// All operations, one per line: number, name and reply.
            #[doc(hidden)]
            #[allow(dead_code, unreachable_pub, reason = "a resource need not compare its list with the released one")]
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
                for_readers frees without_data repeatable checks_first in_transactions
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

/// Declares the type of an operation, if it has a list of fields. [`operations!`](crate::operations) calls
/// this.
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
        #[allow(missing_docs, reason = "the text of the operation explains its fields")]
        $visibility struct $name {
            $($visibility $field: $type,)*
        }
    };
}
