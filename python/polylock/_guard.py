from __future__ import annotations

from datetime import timedelta
from types import FrameType
from typing import TypeVar

from ._calls import ask, run_async
from ._errors import Error, LockLost
from ._exits import Exits
from ._hold import Hold
from ._owner import current_task
from ._statement import Statement

Duration = float | timedelta | str
"""A number of seconds, a `timedelta`, or a string such as "90s" or "1h"."""

G = TypeVar("G", bound="Guard")


class Guard(Exits):
    """Represents a lock that you hold. polylock renews it in the background until it is released or lost.

    You can use a guard in `with` or `async with`. The lock is released when the last open block of the guard
    ends, and entering a released guard raises `LockLost`, unless it belongs to a job that is done.

    A forked child does not inherit its parent's locks. In the child, `held` is `False` and `release` does
    nothing.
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
        """The fencing token, a number that is larger than that of every earlier holder.

        Send it with every write, so that your database can reject writes from a holder that lost the lock.
        """
        return self._native.token

    @property
    def held(self) -> bool:
        """Whether you still hold the lock. This uses the local clock and does not contact the server."""
        return self._native.held

    @property
    def remaining(self) -> float:
        """The number of seconds until the lock is lost if no further renewal succeeds."""
        return self._native.remaining

    def check(self) -> None:
        """Raises `LockLost` if you no longer hold the lock. This does no I/O, so you can call it often."""
        self._native.check()

    def sleep(self, time: Duration) -> None:
        """Sleeps for `time`, but raises `LockLost` as soon as the lock is lost or released."""
        ask(lambda: self._native.sleep(time))

    async def sleep_async(self, time: Duration) -> None:
        """The asyncio version of `sleep`."""
        await run_async(self._native.sleep(time))

    def release(self) -> None:
        """Releases the lock. A second call does nothing.

        Raises `LockLost` if the lock had already been lost. Raises `Unavailable` if the server does not
        answer, in which case polylock keeps trying in the background.
        """
        ask(self._native.release)

    async def release_async(self) -> None:
        """The asyncio version of `release`. Once it has started, cancellation does not stop the release."""
        if call := self._native.release():
            await run_async(call)

    def __enter__(self: G) -> G:
        self._enter(Statement.take(self))
        return self

    async def __aenter__(self: G) -> G:
        self._enter(statement := Statement.take(self))
        self._hold.cancel_task_on_loss(statement)
        return self

    def _enter(self, statement: Statement) -> None:
        hold = self._hold
        if self._native.is_spent:
            self.check()
        if not hold.owner.is_current and not hold.is_reader and self._is_reentered():
            if not hold.open_blocks():
                self._native.release()
            raise Error(
                f"the thread or task that acquired {self.name!r} has re-entered it, so its guard cannot move "
                "here, and is released unless it is in a `with` block; to pass a guard on, acquire the lock "
                "without `reentrant`"
            )
        hold.move_to_caller()
        hold.enter(statement)
        if hold.endings:
            too_late = LockLost(f"the lock {self.name!r} is not held: its last block has ended")
            hold.leave(statement, too_late)
            raise too_late

    def _is_reentered(self) -> bool:
        """Whether code that can run at the same time as the caller shares this guard's claim."""
        others = [it for it in self._hold.peers(self.name) if current_task() or not it.encloses_caller]
        return any(it.guard and it.guard.token == self.token for it in others)

    def _hold_of(self, statement: Statement, caller: FrameType | None) -> Hold:
        return self._hold

    def __repr__(self) -> str:
        return f"<polylock.{type(self).__name__} {self.name!r} token={self.token} held={self.held}>"
