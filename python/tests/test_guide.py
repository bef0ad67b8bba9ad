"""Installs the package as a user does, and runs the programs of the guide and the README as they stand."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from atomix_client import Client
from tests.support.servers import ROOT, WAIT, Dev, read_line, running, until

PAGES = (ROOT / "docs/guide/python.md").read_text() + (ROOT / "README.md").read_text()
PROGRAMS = dict(re.findall(r"<!-- program: (\w+) -->\n```python\n(.*?)```", PAGES, re.DOTALL))


def test_each_program_has_a_name_and_the_basic_ones_are_short() -> None:
    assert len(PROGRAMS) == PAGES.count("```python")
    for name in ("lock", "leader", "worker", "watch"):
        assert len(PROGRAMS[name].splitlines()) <= 8
    assert len(PROGRAMS["readme"].splitlines()) == 5


def install(source: str, folder: Path) -> Path:
    """Returns the interpreter of a new environment with the package and its newest dependencies."""

    def run(*line: str | Path) -> None:
        subprocess.run(line, cwd=folder, check=True)

    pip = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
    if source == "wheel":
        run(*pip, "wheel", "--no-deps", "--no-build-isolation", ROOT / "python")
        requirement = str(next(folder.glob("*-py3-none-any.whl")))
    else:
        # A new repository has the working tree's changes too.
        shutil.copytree(
            ROOT / "python", folder / "clone/python", ignore=shutil.ignore_patterns(".*", "__pycache__")
        )
        for line in (
            "init -q",
            "add .",
            "-c user.name=test -c user.email=test@invalid commit --no-gpg-sign -qm test",
        ):
            run("git", "-C", "clone", *line.split())
        requirement = f"git+{folder.as_uri()}/clone#subdirectory=python"
    python = folder / "venv/bin/python"
    run(sys.executable, "-m", "venv", "--without-pip", "venv")
    run(*pip, "--python", python, "install", "--no-compile", requirement)
    assert list(folder.glob("venv/lib/*/site-packages/atomix_client/py.typed"))
    return python


@pytest.mark.timeout(300)
@pytest.mark.parametrize("source", ["wheel", "git"])
def test_a_new_installation_runs_the_programs(
    source: str, tmp_path: Path, stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in list(os.environ):
        if name.startswith(("PYTHON", "GIT_")):
            monkeypatch.delenv(name)
    python = install(source, tmp_path)
    url = Dev(stack).url
    monkeypatch.setenv("ATOMIX_URL", url)
    atomix = stack.enter_context(Client())
    left = dict(PROGRAMS)

    def start(name: str) -> subprocess.Popen[str]:
        code = left.pop(name).replace("http://127.0.0.1:8700", url)
        return stack.enter_context(running(python, "-uc", code, cwd=tmp_path, stdout=subprocess.PIPE))

    for name in ("readme", "lock", "data", "producer", "transfer", "asyncio"):
        assert start(name).wait(WAIT) == 0, name
    assert read_line(start("leader")).startswith("leading")
    assert read_line(start("watch")) == "added tea {'cents': 310}"
    worker = start("worker")
    assert read_line(worker) == "mail to ada@example.org"
    worker.terminate()
    assert worker.wait(WAIT) == 0
    payments = atomix.task_queue("/payments", int)
    payment = payments.submit(5)
    start("once")
    until(lambda: (task := payments.get(payment.id)) is None or task.error)
    assert atomix.number("/revenue").get() == 5
    assert not left
