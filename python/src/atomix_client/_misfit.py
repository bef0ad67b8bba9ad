"""Explains why data doesn't fit a type, without quoting the data.

Stored values may be secret, and error messages reach logs and a task's `error`. Exceptions from the standard
library, from pydantic and from the application's own classes often quote their input, so their text is never
used.
"""

from contextlib import suppress
from typing import Any

from ._annotations import field_names

_MAX_ERRORS = 5


class Misfit(TypeError):
    """Raised when data doesn't fit a type. The message names only fields and types."""

    def __init__(self, problem: str, original: Exception | None = None) -> None:
        super().__init__(problem)
        self.original = original
        self.place = ""
        """The path to the part that doesn't fit. `[]` stands for a list's index or a dictionary's key."""

    def __str__(self) -> str:
        return f"in `{self.place.removeprefix('.')}`, {self.args[0]}" if self.place else str(self.args[0])


def misfit_of(error: Exception, kind: Any, data: Any) -> Misfit:
    """Describes an exception that was raised while converting `data` to the type `kind`."""
    if isinstance(error, Misfit):
        return error
    if isinstance(error, NameError) and error.name:
        return Misfit(f"the name `{error.name}` is not defined", error)
    if type(error).__name__ == "ValidationError" and type(error).__module__.startswith("pydantic"):
        with suppress(Exception):
            return Misfit(_validation_errors(error, kind), error)
    name = getattr(kind, "__name__", "the type")
    return Misfit(f"converting {type(data).__name__} to {name} raised {type(error).__name__}", error)


def _validation_errors(error: Any, kind: Any) -> str:
    names = field_names(kind)

    def describe(found: Any) -> str:
        # A location can contain dictionary keys, which are stored data.
        steps = [f".{step}" if step in names else "[]" for step in found["loc"]]
        if found["type"] in ("missing", "extra_forbidden") and steps:
            steps[-1] = f".{found['loc'][-1]}"
        place = "".join(steps).removeprefix(".")
        place = f"`{place}`" if place else "the value"
        if found["type"] == "missing":
            return f"{place} is missing"
        return f"{place} ({type(found['input']).__name__}) failed the check `{found['type']}`"

    errors = error.errors()
    more = f"; and {len(errors) - _MAX_ERRORS} more" if len(errors) > _MAX_ERRORS else ""
    return f"{error.title} is invalid: {'; '.join(map(describe, errors[:_MAX_ERRORS]))}{more}"
