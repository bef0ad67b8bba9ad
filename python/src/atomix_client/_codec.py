"""Codecs, which convert keys and values to and from JSON data."""

from collections.abc import Callable
from types import NoneType, UnionType
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeAlias

from ._annotations import choices, is_union, reachable
from ._decoding import typed
from ._encoding import outline, plain
from ._errors import Undecodable
from ._misfit import Misfit, misfit_of
from ._round_trip import SCALARS, first_change

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    K = TypeVar("K", default=str)
    V = TypeVar("V", default=Any)
    R = TypeVar("R", default=Any)
else:
    from typing import TypeVar

    K = TypeVar("K")
    V = TypeVar("V")
    R = TypeVar("R")


class Codec(Generic[V]):
    """A custom conversion between your values and JSON data.

    Pass a codec as a handle's `type` when the built-in conversions don't support your class. For example,
    `Codec(msgspec.to_builtins, lambda data: msgspec.convert(data, Price))` converts values with msgspec.

    You must make sure that `decode` reverses `encode`. A handle doesn't check this for a custom codec.

    Args:
        encode: Converts a value to the dictionaries, lists and scalars that represent it in JSON.
        decode: Converts JSON data back to a value. The data has the form that `json.loads` returns, except
            that stored binary data arrives as `bytes`.
    """

    _kind: Any = None
    """The declared type, or `None` for a custom codec."""

    def __init__(self, encode: Callable[[V], Any], decode: Callable[[Any], V]) -> None:
        self._encode = encode
        self._decode = decode

    def encode(self, value: V) -> Any:
        """Converts a value to the dictionaries, lists and scalars that represent it in JSON."""
        return self._encode(value)

    def decode(self, data: Any) -> V:
        """Converts JSON data, in the form that `json.loads` returns, to a value.

        Raises:
            Undecodable: The codec's `decode` function raised an exception.
        """
        try:
            return self._decode(data)
        except Exception as error:
            misfit = misfit_of(error, self._kind, data)
        # Raise outside the `except` block, because a chained exception could quote the data in a traceback.
        failure = Undecodable(f"the stored data doesn't match the handle's type: {misfit}")
        failure.original = misfit.original
        raise failure


class _Alias(Protocol):
    @property
    def __value__(self) -> Any: ...


ValueType: TypeAlias = type[V] | Codec[V] | UnionType | _Alias | None

_KEY_CHARACTERS = 200


def decoded(codec: Codec[V], data: Any, path: str, key: str | None = None) -> V:
    """Decodes data, and says in an error where it is stored. `key` is the JSON of a map entry's key."""
    try:
        return codec.decode(data)
    except Undecodable as error:
        error.args = (f"{path}{'' if key is None else f', key {key[:_KEY_CHARACTERS]}'}: {error}",)
        raise


def allows_none(codec: Codec[Any]) -> bool:
    """Returns whether the handle declares a type, and `None` is one of its values."""
    try:
        return not is_untyped(codec) and codec.decode(codec.encode(None)) is None
    except Exception:
        return False


def is_untyped(codec: Codec[Any]) -> bool:
    """Returns whether the handle has no type, or a custom codec that accepts any data."""
    if codec._kind is not None:
        return codec._kind is Any
    try:
        return all(codec.decode(codec.encode(data)) == data for data in ("", [0], {"": 0}))
    except Exception:
        return False


def codec_of(kind: ValueType[V], *, is_exact: bool = True) -> Codec[V]:
    if isinstance(kind, Codec):
        return kind

    def plain_parts(sent: Any, got: Any) -> list[tuple[Any, Any]] | None:
        return None if _has_choice(kind) else _plain_parts(sent, got)

    def change_of(value: V, data: Any) -> tuple[Any, Any] | None:
        # Decode the value now. Otherwise, a value of the wrong type would fail in every reader, far from the
        # code that wrote it.
        try:
            copy = typed(kind, data)
        except Misfit as misfit:
            problem = str(misfit)
        else:
            return first_change(value, copy, plain_parts) if is_exact and copy is not value else None
        raise TypeError(f"the argument doesn't match the handle's `type` or `key`: {problem}")

    def encode(value: V) -> Any:
        data = plain(value)
        if change := change_of(value, data):
            # Store fields with `init=False` only if their constructor doesn't recreate them.
            data = plain(value, owners=())
            change = change_of(value, data)
        if change:
            raise TypeError(_describe(*change))
        return data

    is_any = kind in (None, Any, object)
    codec: Codec[V] = Codec(plain, plain) if is_any else Codec(encode, lambda data: typed(kind, data))
    codec._kind = Any if is_any else kind
    return codec


def _has_choice(kind: Any) -> bool:
    """Returns whether a type contains a union with more than one alternative besides `None`."""
    unions = filter(is_union, reachable(kind, []))
    return any(sum(it is not NoneType for it in choices(union)) > 1 for union in unions)


def _plain_parts(sent: Any, got: Any) -> list[tuple[Any, Any]] | None:
    """Lets a caller pass the JSON form of the declared type, such as a string for a UUID.

    Returns the pairs that remain to be compared, or `None` if `sent` isn't a lossless JSON form of `got`.
    """
    if type(got) in (*SCALARS, dict, list):
        return None
    if type(sent) in SCALARS:
        return []
    if type(sent) in (list, tuple) and isinstance(got, set | frozenset | bytes):
        is_plain = all(type(item) in SCALARS for item in sent)
        return [] if is_plain and len(sent) == len(got) else None
    if type(sent) is dict and isinstance(fields := outline(got), dict) and sent.keys() <= fields.keys():
        return [(item, getattr(got, name, fields[name])) for name, item in sent.items()]
    return None


def _describe(sent: Any, got: Any) -> str:
    """Explains a failed round trip. The message contains only type names, because values may be secret."""
    name = type(sent).__name__
    if type(sent) is type(got):
        return (
            f"a value of type {name} in the argument would be read back with different content: check "
            "its dictionary keys and any fields that its class changes or doesn't store, or pass a "
            "Codec to the handle"
        )
    return (
        f"a value of type {name} in the argument would be read back as {type(got).__name__}: declare "
        "its exact type on the handle (if that is a union of similar classes, add a `Literal` field "
        "to tell them apart), or pass a Codec"
    )
