"""Formats a handler's exception as the error text that is stored with its task."""

from collections.abc import Iterator, Sequence
from pathlib import PurePath
from traceback import walk_tb

from ._records import Dead, Retry

_MESSAGE_CHARACTERS = 4096
_TRACE_BYTES = 500
"""The size limit for the trace. The queue keeps about this much of each end of a long error, so it fits."""
_LINE_BYTES = 160
_MAX_CALLS = 50
_CAUSE_DEPTH = 20
_ERROR_BYTES = 1024
"""The size up to which the queue keeps all of an error."""


def describe(error: Exception | str) -> str:
    """Returns the message, the errors in an exception group, and then the calls, innermost first."""
    if isinstance(error, str | Retry | Dead):
        return _encodable(str(error)[:_MESSAGE_CHARACTERS])
    calls = _calls(error)
    del calls[_MAX_CALLS:-1]
    ending = []
    cause = _root_cause(error)
    if cause is not error and not _members(error) and (origin := _calls(cause)):
        ending = [_line(f"caused by {type(cause).__name__} {origin[0].strip()}")]
    # Shorten the trace from the middle. The innermost call raised the exception and the outermost is the
    # handler, so those matter most.
    while len("\n".join(calls + ending).encode()) >= _TRACE_BYTES:
        calls[max(1, len(calls) - 3) : -1] = ["  ..."]
    message = _encodable(f"{type(error).__name__}: {error}"[:_MESSAGE_CHARACTERS])
    space = _ERROR_BYTES - len("\n".join([message, *calls]).encode())
    return "\n".join([message, *_inner_errors(error, space), *calls, *ending])


def _members(error: BaseException) -> Sequence[BaseException]:
    """Returns the exceptions in a group. Checking the name also recognizes the backport for Python 3.10."""
    is_group = any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__)
    return getattr(error, "exceptions", ()) if is_group else ()


def _leaves(group: BaseException) -> Iterator[BaseException]:
    pending = [*reversed(_members(group))]
    while pending:
        error = pending.pop()
        if members := _members(error):
            pending += reversed(members)
        else:
            yield error


def _inner_errors(group: BaseException, space: int) -> list[str]:
    """Describes the first error in a group, and as many of the others as fit in `space` bytes."""
    leaves = list(_leaves(group))
    lines: list[str] = []
    space -= len(f"\n- and {len(leaves)} more")
    for index, error in enumerate(leaves):
        headline = str(error).strip().partition("\n")[0]
        own = [_line(f"- {type(error).__name__}: {headline}"), *(f"  {call}" for call in _calls(error)[:1])]
        space -= sum(len(line.encode()) + 1 for line in own)
        if space < 0 and lines:
            return [*lines, f"- and {len(leaves) - index} more"]
        lines += own
    return lines


def _calls(error: BaseException) -> list[str]:
    """Lists the calls in an exception's traceback, except for those inside this package."""
    calls = [
        _line(f"  at {frame.f_code.co_name} ({_short_path(frame.f_code.co_filename)}:{number})")
        for frame, number in walk_tb(error.__traceback__)
        if not str(frame.f_globals.get("__name__")).startswith(f"{__package__}.")
    ]
    return calls[::-1]


def _root_cause(error: BaseException) -> BaseException:
    # The depth is limited because causes can form a cycle.
    for _ in range(_CAUSE_DEPTH):
        cause = error.__cause__ or (None if error.__suppress_context__ else error.__context__)
        if members := _members(error):
            cause = members[0]
        if cause is None:
            break
        error = cause
    return error


def _short_path(file: str) -> str:
    return "/".join(PurePath(file).parts[-2:]).replace("//", "/")


def _line(text: str) -> str:
    return text.encode(errors="replace")[:_LINE_BYTES].decode(errors="ignore")


def _encodable(text: str) -> str:
    return text.encode(errors="replace").decode()
