from __future__ import annotations

import warnings
from datetime import timedelta

from . import _native
from ._calls import run, run_async

Duration = float | timedelta | str
"""A number of seconds, a `timedelta`, or a text such as "90s" or "1h"."""


class Guard:
    """A held lock. It is renewed in the background, without the GIL, until it is released or lost.

    A child of `fork` inherits no locks: there a guard is not held, and releases nothing.
    """

    __slots__ = ("_native",)

    def __init__(self, native: _native.Guard) -> None:
        self._native = native

    @property
    def name(self) -> str:
        """The name of the lock."""
        return self._native.name

    @property
    def token(self) -> int:
        """The fencing token: each holder has a larger one than those before. Send it with every write."""
        return self._native.token

    @property
    def held(self) -> bool:
        """Whether the lock is held now, by the local clock."""
        return self._native.held

    @property
    def remaining(self) -> float:
        """For how many seconds the lock is still held if no further renewal succeeds."""
        return self._native.remaining

    def check(self) -> None:
        """Raises `LockLost` unless the lock is held. It does no I/O, so call it before each step."""
        self._native.check()

    def sleep(self, time: Duration) -> None:
        """Sleeps, but raises `LockLost` as soon as the lock is not held."""
        run(self._native.sleep(time))

    async def sleep_async(self, time: Duration) -> None:
        """As `sleep`, for asyncio."""
        await run_async(self._native.sleep(time))

    def release(self) -> None:
        """Releases the lock. A second call does nothing.

        Raises `LockLost` if the lock was lost before. After `Unavailable`, the release goes on in the
        background.
        """
        if call := self._native.release():
            run(call)

    async def release_async(self) -> None:
        """As `release`, for asyncio. If the task is cancelled, the release goes on in the background."""
        if call := self._native.release():
            await run_async(call)

    def __repr__(self) -> str:
        return f"<polylock.{type(self).__name__} {self.name!r} token={self.token} held={self.held}>"

    def __del__(self) -> None:
        # An exception from a signal handler may have ended `__init__`.
        if hasattr(self, "_native") and self._native.held:
            text = f"the lock {self.name!r} is released because nothing refers to its guard; keep the guard"
            warnings.warn(text, RuntimeWarning, stacklevel=2)
