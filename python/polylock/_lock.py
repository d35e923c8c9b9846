from __future__ import annotations

from . import _native
from ._blocks import Blocks
from ._calls import run, run_async
from ._guard import Guard


class Lock(Blocks[Guard]):
    """A lock, for `with` and `async with`. `Locks.lock` and `Locks.semaphore` make it.

    If the lock is lost, `async with` cancels its task and raises `LockLost`. Blocking code cannot be stopped:
    `with` raises `LockLost` at its end, and `Guard.check` before that.

    A lock is not reentrant: code that holds it and acquires it again waits for itself.
    """

    __slots__ = ("_native",)

    def __init__(self, native: _native.Lock) -> None:
        super().__init__()
        self._native = native

    @property
    def name(self) -> str:
        """The name of the lock."""
        return self._native.name

    def acquire(self) -> Guard:
        """Acquires the lock, which is held until the guard is released. Keep a reference to the guard.

        Raises `Busy` after the time to `wait`, and `Unavailable` if the server does not answer. An exception
        during the wait, such as `KeyboardInterrupt`, leaves nothing on the server.
        """
        return Guard(run(self._begin()))

    async def acquire_async(self) -> Guard:
        """As `acquire`, for asyncio. Unlike `async with`, this cancels no task if the lock is lost."""
        return Guard(await run_async(self._begin()))

    def __repr__(self) -> str:
        return f"<polylock.Lock {self.name!r}>"

    def _begin(self) -> _native.Call[_native.Guard]:
        return self._native.acquire()

    def _wrap(self, native: _native.Guard | None) -> Guard:
        assert native is not None
        return Guard(native)
