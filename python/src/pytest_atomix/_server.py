"""Runs the `atomix dev` server that the tests in one pytest process share."""

import os
import re
import selectors
import shutil
import subprocess
import sys
import sysconfig
import tempfile

import pytest

_START_TIME = 60

# A script that runs the server, and kills it on any input or at the end of input. The input pipe closes when
# pytest exits, even after a crash or SIGKILL, so the server doesn't outlive the tests.
_SUPERVISOR = """
import os, subprocess, sys
server = subprocess.Popen(sys.argv[1:], stdin=subprocess.DEVNULL)
os.close(1)
os.read(0, 1)
server.kill()
server.wait()
"""


def _find_binary() -> str:
    name = os.getenv("ATOMIX") or "atomix"
    # Look in the virtual environment first, because its scripts are only on the PATH if it is activated.
    found = shutil.which(name, path=sysconfig.get_path("scripts")) or shutil.which(name)
    if not found:
        pytest.fail(
            f"can't find the `{name}` binary: install the wheel atomix_server, which `cargo xtask "
            "dist` builds, or set the ATOMIX environment variable to the binary's path",
            pytrace=False,
        )
    return os.path.abspath(found)


class Server:
    def __init__(self) -> None:
        self._binary = _find_binary()
        # Drop the ATOMIX_ variables, so that the developer's own cluster and credentials aren't used.
        self._variables = {name: it for name, it in os.environ.items() if not name.startswith("ATOMIX_")}
        self.url = "http://127.0.0.1:0"
        self.address = ""
        self._start()

    def reset(self) -> None:
        """Deletes all resources. The URL doesn't change, so an application can reuse its client."""
        try:
            if self._supervisor.poll() is None:
                listed = self._run("list").split("\n")[:-1]
                for name in {line.split("\t")[0].split("/")[1] for line in listed}:
                    self._run("delete", "--recursive", f"/{name}")
                return
        except subprocess.CalledProcessError:
            # A test left a grant behind or configured permissions. Restart the server, because revoking the
            # grant would have to wait for its holder.
            self.close()
        self._start()

    def close(self) -> None:
        if self._supervisor.returncode is None:
            # Write to the pipe instead of only closing it, because a forked child may be keeping it open.
            self._supervisor.communicate(b"\n")

    def _run(self, *words: str) -> str:
        line = [self._binary, *words, f"--cluster={self.address}"]
        return subprocess.run(line, env=self._variables, capture_output=True, check=True).stdout.decode()

    def _start(self) -> None:
        line = [self._binary, "dev", "--servers=1", f"--http={self.url.removeprefix('http://')}"]
        with tempfile.TemporaryFile("a+b") as log, selectors.DefaultSelector() as selector:
            self._supervisor = subprocess.Popen(
                [sys.executable, "-ISc", _SUPERVISOR, *line],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env=self._variables,
                # Shield the server from Ctrl-C, because the clients still need it while they close.
                start_new_session=True,
            )
            assert self._supervisor.stdout
            selector.register(self._supervisor.stdout, selectors.EVENT_READ)
            ready = self._supervisor.stdout.readline() if selector.select(_START_TIME) else b""
            log.seek(0)
            output = (log.read() + ready).decode(errors="replace")
        exported = dict(re.findall(r"export ATOMIX_(URL|CLUSTER)=(\S+)", output))
        if len(exported) < 2:
            self.close()
            pytest.fail(f"`{' '.join(line)}` failed to start:\n{output}", pytrace=False)
        self.url = exported["URL"]
        self.address = exported["CLUSTER"]
