"""Deliberate bugs that the soak test must catch. Each one is planted in a copy of the package."""

import shutil
from pathlib import Path
from typing import NamedTuple

from tests.support.servers import ROOT


class Bug(NamedTuple):
    checker: str
    file: str
    right: str
    wrong: str


BUGS = {
    "validity_too_long": Bug(
        "holders", "_core/holding.py", 'sent + grant["valid_for_ms"]', 'sent + 2 * grant["valid_for_ms"]'
    ),
    "done_after_commit": Bug(
        "tasks",
        "*/_attempt.py",
        'self._do("tasks done", token=self._attempt.token, **result_fields(result))',
        "return",
    ),
    "gap_ignored": Bug(
        "views", "_core/feed.py", 'name == "gap" or self._last_id is None', "self._last_id is None"
    ),
}


def copy_package(folder: Path, bug: Bug | None) -> None:
    package = folder / "atomix_client"
    shutil.copytree(ROOT / "python/src/atomix_client", package, ignore=shutil.ignore_patterns("__pycache__"))
    if bug:
        files = list(package.glob(bug.file))
        assert files, f"no file matches {bug.file}"
        for file in files:
            text = file.read_text()
            assert text.count(bug.right) == 1, f"the bug no longer fits {file.name}"
            file.write_text(text.replace(bug.right, bug.wrong))
