"""Runs pytest with our plugin in a separate project, as a user would."""

import subprocess
import sys
from pathlib import Path

from .servers import BINARY, ROOT


def run_pytest(folder: Path, tests: str, arguments: str = "", binary: str = BINARY, **shell: str) -> str:
    (folder / "test_user.py").write_text(tests)
    variables = shell | {
        "ATOMIX": binary,
        "ATOMIX_TOKEN": "production",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTHONPATH": str(ROOT / "python/src"),
        "PYTHONPYCACHEPREFIX": sys.pycache_prefix or "",
    }
    line = [sys.executable, "-m", "pytest", "-p", "pytest_atomix", "-Werror", *arguments.split()]
    return subprocess.run(line, cwd=folder, env=variables, stdout=subprocess.PIPE, text=True).stdout
