"""Runs pytest on itself, to use the `atomix_faults` fixture. `ATOMIX` names the server binary."""

import os
import sys

import pytest

from atomix_client import Client, Fenced, Lost, Unavailable, Unknown
from pytest_atomix import Faults


def test_a_late_write_is_fenced(atomix: Client, atomix_faults: Faults) -> None:
    guard = atomix.lock("/booth").acquire()
    atomix_faults.expire_sessions()
    with atomix_faults.other.lock("/booth"), pytest.raises(Fenced):
        atomix.value("/till", int).fenced(guard).set(1)


def test_a_block_fences_its_writes(atomix: Client, atomix_faults: Faults) -> None:
    with pytest.raises(Lost), atomix.lock("/booth"):
        atomix_faults.expire_sessions()
        atomix.value("/till", int).set(1)
    assert atomix_faults.other.value("/till", int).get() is None


def test_an_outage_ends(atomix: Client, atomix_faults: Faults) -> None:
    with atomix_faults.outage(), pytest.raises(Unavailable):
        atomix.number("/cars").get()
    assert atomix.number("/cars").get() == 0


def test_a_write_without_a_response_takes_effect(atomix: Client, atomix_faults: Faults) -> None:
    atomix_faults.lose_responses()
    with pytest.raises(Unknown):
        atomix.number("/cars").add(1)
    assert atomix.number("/cars").get() == 1


if __name__ == "__main__":
    # The package is only on the path, so pytest can't find the plugin through its entry point.
    os.environ["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    options = ["-q", "-p", "pytest_atomix", "-p", "no:cacheprovider", "-c", os.devnull, "--rootdir", "."]
    sys.exit(pytest.main([*options, __file__]))
