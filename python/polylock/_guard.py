from __future__ import annotations

from datetime import timedelta
from typing import TypeVar

from ._calls import run, run_async
from ._errors import Error
from ._hold import Hold
from ._statement import Exits, Statement

Duration = float | timedelta | str
"""A number of seconds, a `timedelta`, or a text such as "90s" or "1h"."""

G = TypeVar("G", bound="Guard")


class Guard(Exits):
    """A held lock. It is renewed in the background, without the GIL, until it is released or lost.

    `with` and `async with` release it at their end, as they do for a `Lock`.

    A child of `fork` inherits no locks: there a guard is not held, and releases nothing.
    """

    def __init__(self, hold: Hold) -> None:
        assert hold.guard is not None
        self._hold, self._native = hold, hold.guard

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

    def __enter__(self: G) -> G:
        hold, statement = self._hold, Statement.take()
        if not hold.owner.is_current and not hold.is_reader and self._is_reentered():
            self._native.release()
            raise Error(
                f"the thread or task that acquired {self.name!r} has re-entered it, so its guard cannot move "
                "here and is released; to pass a guard on, acquire the lock without `reentrant`"
            )
        hold.move_to_caller()
        hold.is_in_block = statement.stays_with_owner
        return self

    async def __aenter__(self: G) -> G:
        self.__enter__()
        self._hold.cancel_task_on_loss()
        return self

    def _is_reentered(self) -> bool:
        return any(it.guard and it.guard.token == self.token for it in self._hold.peers(self.name))

    def _hold_of(self, statement: Statement) -> Hold:
        return self._hold

    def __repr__(self) -> str:
        return f"<polylock.{type(self).__name__} {self.name!r} token={self.token} held={self.held}>"
