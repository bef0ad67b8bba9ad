"""Validates URLs, paths and credentials as soon as the application passes them in."""

import os
import ssl
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeAlias
from urllib.parse import urlsplit

from . import direct
from .loop import log

File: TypeAlias = str | os.PathLike[str]

_FILE_ARGUMENTS = (
    "`token_file` (ATOMIX_TOKEN_FILE)",
    "`ca` (ATOMIX_TLS_CA)",
    "`cert` (ATOMIX_TLS_CERT)",
    "`key` (ATOMIX_TLS_KEY)",
)


def full_path(path: str) -> str:
    if not isinstance(path, str):
        raise TypeError(f"{path!r} is not a valid path: pass a string such as '/jobs/nightly'")
    names = path.removeprefix("/").split("/")
    if any(name in ("", ".", "..") for name in names):
        raise ValueError(
            f"{path!r} is not a valid path: use names separated by single slashes, as in '/jobs/nightly', "
            "and don't use '.' or '..' as a name"
        )
    return "/" + "/".join(names)


def _is_address(url: str) -> bool:
    try:
        parts = urlsplit(url)
        host = (parts.hostname or "").encode("idna")
        has_host = bool(host) and not host.isdigit() and parts.port != 0
    except ValueError:
        return False
    return has_host and parts.scheme in ("http", "https") and not (parts.query or parts.fragment)


def parse_urls(given: str | Iterable[str], has_tls: bool) -> list[str]:
    urls = []
    for word in (given if isinstance(given, str) else ",".join(given)).replace(",", " ").split():
        if "@" in word:
            raise ValueError(
                "the URL must not contain a user name or password: pass `token` or `token_file` instead"
            )
        url = word if "://" in word else f"{'https' if has_tls else 'http'}://{word}"
        if not _is_address(url):
            raise ValueError(f"{word!r} is not a valid server URL: use the form http://HOST:PORT")
        urls.append(urlsplit(url).geturl().rstrip("/"))
    if not urls:
        raise ValueError(
            "no address to connect to: pass the URLs of the servers' --http addresses, or set ATOMIX_URL"
        )
    # Remove duplicates, because failover would never get past a URL that is listed twice in a row.
    return list(dict.fromkeys(urls))


def _existing_file(argument: str, file: File) -> Path:
    """Returns the absolute path of a credential's file.

    An error names the argument instead of the path, because the value may be the secret itself.
    """
    try:
        path = Path(file).expanduser().absolute()
        path.stat()
    except OSError as error:
        number, reason = error.errno, error.strerror
    else:
        return path
    # Raise outside of the handler, so that the original error and its path don't become the context.
    raise OSError(number, f"{reason}: {argument} must be the path of a readable file, not its contents")


@dataclass(frozen=True)
class Identity:
    """The access token and TLS context that were loaded at one point in time."""

    token: str | None = field(repr=False)
    tls: ssl.SSLContext | None


class Credentials:
    """Reloads the token and certificate files when they change, so that rotating them needs no restart."""

    def __init__(
        self, token: str | None, token_file: File | None, tls: tuple[File | None, ...] | None
    ) -> None:
        self._token = token
        files = zip(_FILE_ARGUMENTS, (token_file, *(tls or ())), strict=False)
        self._files = [_existing_file(argument, file) if file else None for argument, file in files]
        self._stamps = self._stamp()
        self._identity = self._load()

    async def current(self) -> Identity:
        try:
            if self._stamps and (stamps := self._stamp()) != self._stamps:
                await direct.move()
                self._reload(stamps)
        except FileNotFoundError:
            log.debug(
                "a token or certificate file is missing, so the client keeps using the previous credentials"
            )
        except (OSError, ValueError) as error:
            if isinstance(error, OSError) and direct.is_interruption(error):
                raise
            log.warning(
                "can't read the new credentials, so the client keeps using the previous ones: %s", error
            )
        return self._identity

    def _reload(self, stamps: list[tuple[int, int, int]]) -> None:
        # Set the stamps last, so that no other thread takes the previous identity for the current one.
        try:
            if stamps != self._stamps:
                self._identity = self._load()
        finally:
            self._stamps = stamps

    def _stamp(self) -> list[tuple[int, int, int]]:
        states = (file.stat() for file in self._files if file)
        return [(state.st_ino, state.st_ctime_ns, state.st_size) for state in states]

    def _load(self) -> Identity:
        token_file, *tls = self._files
        token = token_file.read_text("utf-8-sig") if token_file else self._token
        if token is not None:
            token = token.strip()
            if not (token and token.isascii() and token.isprintable()):
                raise ValueError(
                    "the access token is empty or malformed: use the token that `atomix permit token "
                    "add` printed"
                )
        if not tls:
            return Identity(token, None)
        ca, cert, key = tls
        try:
            context = ssl.create_default_context(cafile=ca)
            context.set_alpn_protocols(["http/1.1"])
            if cert:
                context.load_cert_chain(cert, key, password="")
        except ssl.SSLError as error:
            raise ValueError(
                "can't load the TLS files: `ca`, `cert` and `key` must be in PEM format, and the key must "
                f"not be encrypted: {error}"
            ) from error
        return Identity(token, context)


@dataclass(frozen=True)
class Settings:
    urls: list[str]
    credentials: Credentials
    timeout: float
    session_timeout: float
    label: str | None
