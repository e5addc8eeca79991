"""Makes TLS contexts from files, and makes them again when the files change. Parsing them takes milliseconds."""

import functools
import logging
import os
import ssl
import threading
import time
from collections.abc import Callable

_SYSTEM = ssl.get_default_verify_paths()

# Not every change of the system's authorities shows in a file, so they are also read again after this many seconds.
_SYSTEM_MAX_AGE = 300


def _version(path: str | None) -> object:
    try:
        status = os.stat(path) if path else None
    except OSError:
        return None
    return status and (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)


def _system_version() -> object:
    file = os.environ.get(_SYSTEM.openssl_cafile_env, _SYSTEM.openssl_cafile)
    directories = os.environ.get(_SYSTEM.openssl_capath_env, _SYSTEM.openssl_capath).split(os.pathsep)
    return _version(file), [*map(_version, directories)], ssl.SSLContext, time.monotonic() // _SYSTEM_MAX_AGE


class _Cache:
    """Holds the last context that could be made."""

    def __init__(self, load: Callable[[], ssl.SSLContext]) -> None:
        self._load = load
        self._locks: dict[int, threading.Lock] = {}  # by process, because a fork may inherit a held one
        self._version: object = None
        self._context: ssl.SSLContext | None = None

    def get(self, version: object) -> ssl.SSLContext:
        if version == self._version and self._context:
            return self._context
        with self._locks.setdefault(os.getpid(), threading.Lock()):
            if self._context is None:
                self._context = self._load()
            elif version != self._version:
                try:
                    self._context = self._load()
                except OSError as error:
                    logging.getLogger("writ").warning("writ: keeping the former certificates: %s", error)
            self._version = version
            return self._context


class TlsFiles:
    """The PEM files of a client or a worker, for its argument tls. Each new connection uses their current content.

    ca has the authorities that verify the nodes, by default the system's. cert and key are the program's own
    certificate, if it needs one. While a file is missing or damaged, the last good content stays in use.
    """

    def __init__(
        self,
        ca: str | os.PathLike[str] | None = None,
        *,
        cert: str | os.PathLike[str] | None = None,
        key: str | os.PathLike[str] | None = None,
    ) -> None:
        if key and not cert:
            raise ValueError("a key needs its certificate: give cert too")
        self._ca, self._cert, self._key = (os.path.abspath(path) if path else None for path in (ca, cert, key))
        self._cache = _Cache(self._load)
        self.context()

    def context(self) -> ssl.SSLContext:
        """Returns a context with the current content, for example for send_http."""
        authorities = _version(self._ca) if self._ca else _system_version()
        return self._cache.get((authorities, _version(self._cert), _version(self._key)))

    def _load(self) -> ssl.SSLContext:
        try:
            context = ssl.create_default_context(cafile=self._ca)
            if self._cert:
                context.load_cert_chain(self._cert, self._key)
            return context
        except OSError as error:
            paths = ", ".join(filter(None, (self._ca, self._cert, self._key)))
            raise type(error)(error.errno, f"cannot load {paths}: {error.strerror}") from None


def context_of(tls: ssl.SSLContext | TlsFiles) -> ssl.SSLContext:
    return tls.context() if isinstance(tls, TlsFiles) else tls


def _https_factory() -> Callable[[], ssl.SSLContext]:
    # PEP 476 lets a program replace this function, and urllib then uses it.
    return getattr(ssl, "_create_default_https_context", ssl.create_default_context)


def _load_https() -> ssl.SSLContext:
    context = _https_factory()()
    context.set_alpn_protocols(["http/1.1"])
    return context


_https = _Cache(_load_https)


@functools.lru_cache(maxsize=1)
def _shared_system_version(period: float) -> object:
    return _system_version()


def https_context(busy: bool) -> ssl.SSLContext:
    """Returns a shared context like the one that urllib makes for each connection.

    A busy process looks at the files ten times per second, because each system call makes its threads switch.
    """
    version = _shared_system_version(time.monotonic() // 0.1) if busy else _system_version()
    return _https.get((_https_factory(), version))
