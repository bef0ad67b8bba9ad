"""`atomix dev` for the tests of one process."""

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

# The end of pytest closes this program's input, also after a crash or SIGKILL.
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
    # The scripts of an environment are on the PATH only if the user has activated it.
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
        # The developer's own cluster and credentials stay out of the tests.
        self._variables = {name: it for name, it in os.environ.items() if not name.startswith("ATOMIX_")}
        self.url = "http://127.0.0.1:0"
        self.address = ""
        self._start()

    def reset(self) -> None:
        """Deletes all resources. The URL stays, so a program may keep its client from test to test."""
        try:
            if self._supervisor.poll() is None:
                listed = self._run("list").split("\n")[:-1]
                for name in {line.split("\t")[0].split("/")[1] for line in listed}:
                    self._run("delete", "--recursive", f"/{name}")
                return
        except subprocess.CalledProcessError:
            # A test has left a grant behind, or has set permissions. A revocation would wait for the holder.
            self.close()
        self._start()

    def close(self) -> None:
        if self._supervisor.returncode is None:
            # A forked child may keep the pipe open, so closing it is not enough.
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
                # After Ctrl-C, the clients still need the server to close.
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
