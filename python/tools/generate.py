"""Generates the synchronous API in `_sync` from `aio`. With `--check`, only verifies that it is current."""

import argparse
import re
import subprocess
import sys
from pathlib import Path

PACKAGE = Path(__file__).resolve().parent.parent / "src/atomix_client"
RULES = [
    (r"\basync (def|with|for)\b", r"\1"),
    (r"\bawait ", ""),
    (r"\b__a(enter|exit|iter)__\b", r"__\1__"),
    (r"\bAsyncIterator\b", "Iterator"),
    (r"-> Coroutine\[Any, Any, (.+)]:", r"-> \1:"),
    (r"\bAwaitable\[(\w+)]", r"\1"),
]


def synchronous(source: str) -> str:
    for pattern, replacement in RULES:
        source = re.sub(pattern, replacement, source)
    return source


def generated(source: Path, target: Path) -> str:
    text = f"# Generated from aio/{source.name} by tools/generate.py. Don't edit.\n"
    text += synchronous(source.read_text())
    for step in (["check", "--fix-only", "--select=I,F401,F811"], ["format"]):
        ruff = [sys.executable, "-m", "ruff", *step, "--quiet", "--no-cache", f"--stdin-filename={target}"]
        text = subprocess.check_output(ruff, input=text, text=True)
    return text


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true")
    only_checks = parser.parse_args().check
    names = {file.name for face in ("aio", "_sync") for file in (PACKAGE / face).glob("*.py")}
    for name in sorted(names - {"_bridge.py"}):
        source = PACKAGE / "aio" / name
        target = PACKAGE / "_sync" / name
        if not source.exists():
            sys.exit(f"{target} has no source: remove it")
        text = generated(source, target)
        if not only_checks:
            target.write_text(text)
        elif not target.exists() or target.read_text() != text:
            sys.exit(f"{target} is stale: run `python/check generate`")


if __name__ == "__main__":
    main()
