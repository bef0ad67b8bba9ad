"""Installs the package as a user would, and runs the examples in the guide and the READMEs unmodified."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

from atomix_client import Client
from tests.support.pytest_project import run_pytest
from tests.support.servers import ROOT, WAIT, Dev, read_line, running, until

FILES = ["docs/guide/python.md", "docs/guide/task-steps.md", "README.md", "python/README.md"]
PAGES = "".join((ROOT / file).read_text() for file in FILES)
PROGRAMS = dict(re.findall(r"<!-- program: (\w+) -->\n```python\n(.*?)```", PAGES, re.DOTALL))
WHEELS = os.getenv("WHEELS", "")
"""A folder with the wheels of `cargo xtask dist`."""

USER_TESTS = """
def test_fastapi(atomix):
    import guide_fastapi
    from fastapi.testclient import TestClient
    with TestClient(guide_fastapi.app) as web:
        web.post("/welcome?address=ada").raise_for_status()
        assert len(atomix.group("/services/web").members()) == 1
    assert atomix.task_queue("/mails").counts().due == 1

def test_django(atomix):
    import django.conf, guide_django, multiprocessing
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
    django.conf.settings.configure(DATABASES={"default": database})
    django.setup()
    mails = atomix.task_queue("/mails")
    with django.db.transaction.atomic():
        guide_django.welcome("ada")
        assert mails.counts().due == 0
    assert mails.counts().due == 1
    work = lambda: django.core.management.call_command(guide_django.Command())
    worker = multiprocessing.get_context("fork").Process(target=work, daemon=True)
    worker.start()
    assert mails.submit_and_wait("bob", timeout=60) == "done"
    worker.terminate()
    worker.join()
"""


def test_each_program_has_a_name_and_the_basic_ones_are_short() -> None:
    assert len(PROGRAMS) == PAGES.count("```python")
    for name in ("lock", "leader", "worker", "watch"):
        assert len(PROGRAMS[name].splitlines()) <= 8
    assert len(PROGRAMS["readme"].splitlines()) == 5


def test_the_fault_example_fails_without_its_lock(tmp_path: Path) -> None:
    unfenced = PROGRAMS["faults"].replace("with atomix.lock(", "with nullcontext(")
    unfenced = "from contextlib import nullcontext\n" + unfenced.replace("save_report", "save_unfenced")
    output = run_pytest(tmp_path, PROGRAMS["faults"] + unfenced.replace("test_a_late", "test_an_unfenced"))
    assert "1 failed, 1 passed in" in output and "assert 'late' == 'new'" in output, output
    assert "FAILED test_user.py::test_an_unfenced" in output, output


def test_the_telemetry_example_exports_a_span_and_metrics(dev: Dev) -> None:
    [code] = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guide/observing.md").read_text(), re.DOTALL)
    variables = os.environ | {"ATOMIX_URL": dev.url}
    output = subprocess.check_output([sys.executable, "-c", code], env=variables, text=True)
    assert '"send /mails"' in output and "atomix_client_call_seconds" in output


def test_the_journal_example_bills_and_replays(dev: Dev) -> None:
    [code] = re.findall(r"```python\n(.*?)```", (ROOT / "docs/guide/journals.md").read_text(), re.DOTALL)
    variables = os.environ | {"ATOMIX_URL": dev.url}
    assert subprocess.check_output([sys.executable, "-c", code], env=variables, text=True) == "3\n3\n"


def install(source: str, folder: Path) -> Path:
    """Returns the interpreter of a new environment with the package and its newest dependencies."""

    def run(*line: str | Path) -> None:
        subprocess.run(line, cwd=folder, check=True)

    pip = (sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check")
    if source == "wheels":
        requirements = [*map(str, Path(WHEELS).glob("*.whl")), "django", "fastapi", "httpx2", "pytest-xdist"]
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
        requirements = [f"git+{folder.as_uri()}/clone#subdirectory=python"]
    python = folder / "venv/bin/python"
    run(sys.executable, "-m", "venv", "--without-pip", "venv")
    run(*pip, "--python", python, "install", "--no-compile", *requirements)
    assert list(folder.glob("venv/lib/*/site-packages/atomix_client/py.typed"))
    assert list(folder.glob("venv/lib/*/site-packages/pytest_atomix"))
    return python


@pytest.mark.timeout(300)
@pytest.mark.parametrize("source", ["git", "wheels"] if WHEELS else ["git"])
def test_a_new_installation_runs_the_programs(
    source: str, tmp_path: Path, stack: ExitStack, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in list(os.environ):
        if name.startswith(("PYTHON", "GIT_")):
            monkeypatch.delenv(name)
    python = install(source, tmp_path)
    left = dict(PROGRAMS)
    (tmp_path / "test_user.py").write_text(left.pop("pytest") + left.pop("faults") + USER_TESTS)
    for name in ("fastapi", "django"):
        (tmp_path / f"guide_{name}.py").write_text(left.pop(name))
    if source == "wheels":
        monkeypatch.setenv("PATH", str(python.parent))
        monkeypatch.setattr("tests.support.servers.BINARY", "atomix")
        subprocess.run([python, "-m", "pytest", "-n2"], cwd=tmp_path, env={"PATH": ""}, check=True)
    url = Dev(stack).url
    monkeypatch.setenv("ATOMIX_URL", url)
    atomix = stack.enter_context(Client())

    def start(name: str) -> subprocess.Popen[str]:
        code = left.pop(name).replace("http://127.0.0.1:8700", url)
        return stack.enter_context(running(python, "-uc", code, cwd=tmp_path, stdout=subprocess.PIPE))

    for name in (
        "readme",
        "package",
        "lock",
        "unfenced",
        "data",
        "producer",
        "transfer",
        "asyncio",
        "others",
    ):
        assert start(name).wait(WAIT) == 0, name
    assert read_line(start("leader")).startswith("leading")
    assert read_line(start("watch")) == "added tea {'cents': 310}"
    worker = start("worker")
    assert read_line(worker) == "mail to ada@example.org"
    worker.terminate()
    assert worker.wait(WAIT) == 0
    member = start("shards")
    until(lambda: atomix.map("/sync/progress", int).get("initech"))
    member.terminate()
    assert member.wait(WAIT) == 0
    payments = atomix.task_queue("/payments", int)
    payment = payments.submit(5)
    start("once")
    until(lambda: (task := payments.get(payment.id)) is None or task.error)
    assert atomix.number("/revenue").get() == 5
    start("orders")
    assert start("order").communicate(timeout=WAIT)[0].endswith("done\nship receipt\n")
    assert atomix.number("/shipped").get() == 1
    start("schedule")
    until(atomix.task_queue("/digests").schedules)
    assert not left
