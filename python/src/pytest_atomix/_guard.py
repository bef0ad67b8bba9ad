"""Keeps a test from reaching the cluster that the shell's `ATOMIX_URL` points to."""

import pytest


class Guard:
    def __init__(self) -> None:
        self.is_armed = False
        self._violation: str | None = None

    def arm(self) -> None:
        from atomix_client._core.link import isolation

        self.is_armed = True
        isolation.check = self._reject

    def disarm(self) -> None:
        if self.is_armed:
            from atomix_client._core.link import isolation

            self.is_armed = False
            isolation.check = None

    def take_violation(self) -> str | None:
        violation, self._violation = self._violation, None
        return violation

    def _reject(self, urls: list[str]) -> None:
        self._violation = violation = (
            f"this test used an Atomix client for {', '.join(urls)} instead of the test server, so the "
            "request was not sent. The client read ATOMIX_URL before the `atomix_url` fixture replaced it, "
            "for example at import time or in an earlier fixture. Create the client on first use, and make "
            "any fixture that uses it depend on `atomix_url`. If you do want to use that cluster, pass its "
            "URL to the client explicitly."
        )
        pytest.fail(violation)
