"""Handles attempts that a TLS handshake or a proxy rejects before they reach the cluster.

The cause may be a mistake in the client's settings, which a call should report quickly. It may also be a
deployment or a certificate rotation in progress, which a running application should survive.
"""

import ssl
from collections.abc import Mapping
from typing import NamedTuple

from .._time import now
from .endpoint import Address, Endpoint
from .request import Reply


class Reason(NamedTuple):
    advice: str
    grace: float
    """Seconds for which a call keeps retrying before it reports the rejection."""


SERVER_CERTIFICATE = Reason("check `ca` and the host name", 0)
# The retries give a load balancer the chance to pick a server that already trusts a new CA.
CLIENT_CERTIFICATE = Reason("the server rejected the client certificate, so check `cert` and `key`", 0.5)
NO_ROUTE = Reason("the response isn't from Atomix, so check the URL and the proxy's routes", 3)
NATIVE_PORT = Reason("use the server's `--http` address instead of its `--listen` address", 0)

_CERTIFICATE_ALERTS = (
    "ALERT_ACCESS_DENIED",
    "ALERT_BAD_CERTIFICATE",
    "ALERT_CERTIFICATE_EXPIRED",
    "ALERT_CERTIFICATE_REQUIRED",
    "ALERT_CERTIFICATE_REVOKED",
    "ALERT_CERTIFICATE_UNKNOWN",
    "ALERT_DECRYPT_ERROR",  # The certificate's issuer has the name of a trusted CA, but a different key.
    "ALERT_UNKNOWN_CA",
    "ALERT_UNSUPPORTED_CERTIFICATE",
)
# A proxy without a route responds as its default site does, or redirects to a maintenance page.
# Denials and permanent redirects aren't listed, because waiting doesn't fix them.
_NO_ROUTE_STATUSES = (302, 303, 307, 404, 405, 421)


class Rejected(ConnectionError):
    """An attempt that didn't reach the cluster, and therefore had no effect."""

    def __init__(self, cause: object, reason: Reason) -> None:
        super().__init__(f"{cause}; {reason.advice}")
        self.reason = reason


def classify_handshake_error(error: OSError) -> OSError:
    """Returns `Rejected` if either side rejected the other's certificate, and `error` otherwise."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return Rejected(error, SERVER_CERTIFICATE)
    if isinstance(error, ssl.SSLError) and str(getattr(error, "reason", "")).endswith(_CERTIFICATE_ALERTS):
        return Rejected(error, CLIENT_CERTIFICATE)
    return error


def check_proxy_rejection(reply: Reply) -> None:
    """Raises `Rejected` if a proxy responded that it has no route to the cluster."""
    if reply.status in _NO_ROUTE_STATUSES and not reply.problem:
        raise Rejected(reply.detail, NO_ROUTE)


class Rejections:
    """Tracks the failed attempts of one call, to tell when every server rejects it."""

    def __init__(self, endpoints: Mapping[str, Endpoint], began: float) -> None:
        self._endpoints = endpoints
        self._began = began
        self._first: float | None = None
        self._rejecting: dict[str, set[Address | None]] = {url: set() for url in endpoints}

    def add(self, url: str, address: Address | None, error: Exception | None) -> Rejected | None:
        """Records a failed attempt.

        Returns the attempt's error if every server is rejecting the call and the grace period has elapsed.
        """
        if not isinstance(error, Rejected):
            self._rejecting[url].discard(address)
            return None
        self._rejecting[url].add(address)
        if self._first is None:
            self._first = now()
        is_unanimous = all(
            addresses and self._endpoints[it].has_tried_all(addresses, self._began)
            for it, addresses in self._rejecting.items()
        )
        return error if is_unanimous and now() >= self._first + error.reason.grace else None
