"""Runs the Python programs of the latest release against the current server."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.servers import BINARY, ROOT, Dev

PROGRAMS = sorted(ROOT.glob("tests/released/*/programs/*.py"))
SOURCE = "python/src"


def released_source(release: Path, folder: Path) -> Path:
    """Unpacks the package of a release from git history, or skips the test."""
    commit = (release / "commit").read_text().strip()
    if not shutil.which("git") or subprocess.call(["git", "cat-file", "-e", commit], cwd=ROOT) != 0:
        pytest.skip(f"needs git history, for {release.name}")
    archive = folder / "package.zip"
    subprocess.run(["git", "archive", "--output", archive, commit, SOURCE], cwd=ROOT, check=True)
    shutil.unpack_archive(archive, folder)
    return folder / SOURCE


def upgraded(program: Path, folder: Path) -> Path:
    """Copies a program, and makes the upgrade steps of the deliberate breaks in the copy."""
    text = program.read_text()
    for entry in json.loads((ROOT / "tests/released/breaks.json").read_text()):
        for edit in entry.get("edits", []):
            if edit["file"] == program.name:
                text = text.replace(edit["old"], edit["new"])
    copy = folder / program.name
    copy.write_text(text)
    return copy


def test_the_programs_are_found() -> None:
    assert PROGRAMS


@pytest.mark.parametrize("package", ["present", "released"])
@pytest.mark.parametrize("program", PROGRAMS, ids=lambda file: file.stem)
def test_a_released_program_passes(program: Path, package: str, dev: Dev, path: str, tmp_path: Path) -> None:
    if package == "present":
        source, program = ROOT / SOURCE, upgraded(program, tmp_path)
    else:
        source = released_source(program.parents[1], tmp_path)
    variables = os.environ | {"PYTHONPATH": str(source), "ATOMIX_URL": dev.url, "ATOMIX": BINARY}
    subprocess.run([sys.executable, program, path], cwd=tmp_path, env=variables, check=True)
