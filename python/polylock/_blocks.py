"""What `with` and `async with` do for locks, jobs and elections."""

from __future__ import annotations

import asyncio
import sys
import threading
from types import FrameType, TracebackType
from typing import Generic, TypeVar

from . import _native
from ._calls import run, run_async, start
from ._errors import Error, LockLost
from ._guard import Guard
from ._logs import logger

G = TypeVar("G", bound=Guard | None)


class _Block:
    """One execution of `with` in `frame`, by the thread or task `owner`. A job that is done has no guard."""

    __slots__ = ("frame", "guard", "owner", "watch")

    def __init__(self, frame: FrameType, owner: object, guard: Guard | None) -> None:
        self.frame = frame
        self.owner = owner
        self.guard = guard
        self.watch: _LossWatch | None = None

    def end(self, error: BaseException | None) -> _native.Call[None] | None:
        """Returns the call that releases the lock, if there is something to release."""
        if self.guard is None:
            return None
        native = self.guard._native
        return native.release() if error is None else native.fail(not isinstance(error, Exception))

    def must_raise(self, problem: Error, error: BaseException | None) -> bool:
        """Whether a problem of the release is raised. It never hides an exception of the block itself."""
        if isinstance(problem, LockLost):
            return error is None
        # The work was done under the lock. But a job that is not marked as done runs again.
        if error is None and self.guard is not None and self.guard._native.attempt:
            return True
        logger.warning("%s; the release goes on in the background", problem)
        return False


class _LossWatch:
    """Cancels a task when a lock is lost, as `asyncio.timeout` does at its deadline."""

    def __init__(self, task: asyncio.Task[object], guard: _native.Guard) -> None:
        self._task = task
        if sys.version_info >= (3, 11):
            self._earlier = task.cancelling()
        self._call = guard.lost()
        self._stop = start(self._call, self._cancel)
        self._loss: Error | None = None

    def _cancel(self) -> None:
        try:
            self._call.result()
        except Error as loss:
            self._loss = loss
            self._task.cancel()

    def stop(self) -> Error | None:
        """Returns the loss if it has cancelled the task, and nobody else has."""
        self._stop()
        if sys.version_info >= (3, 11) and self._loss and self._task.uncancel() > self._earlier:
            return None
        return self._loss


class Blocks(Generic[G]):
    """A context manager that any number of threads and tasks may use at the same time."""

    __slots__ = ("_blocks",)

    def __init__(self) -> None:
        self._blocks: list[_Block] = []

    def _begin(self) -> _native.Call[_native.Guard | None]:
        raise NotImplementedError

    def _wrap(self, native: _native.Guard | None) -> G:
        raise NotImplementedError

    def __enter__(self) -> G:
        return self._enter(self._wrap(run(self._begin())))

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        block = self._leave(threading.get_ident())
        if call := block.end(error):
            try:
                run(call)
            except Error as problem:
                if block.must_raise(problem, error):
                    raise

    async def __aenter__(self) -> G:
        return self._enter_task(self._wrap(await run_async(self._begin())))

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        block = self._leave(asyncio.current_task())
        loss = block.watch.stop() if block.watch else None
        if call := block.end(error):
            try:
                await run_async(call)
            except Error as problem:
                if block.must_raise(problem, error):
                    raise
        if loss and isinstance(error, asyncio.CancelledError):
            raise loss from error

    def _enter(self, guard: G) -> G:
        self._blocks.append(_Block(_frame_of_with(), threading.get_ident(), guard))
        return guard

    def _enter_task(self, guard: G) -> G:
        task = asyncio.current_task()
        block = _Block(_frame_of_with(), task, guard)
        if guard is not None and task is not None:
            block.watch = _LossWatch(task, guard._native)
        self._blocks.append(block)
        return guard

    def _leave(self, owner: object) -> _Block:
        # The frame tells generators apart, which may share a thread or change it. `ExitStack` leaves a block
        # in another frame, and maybe in another thread, too.
        frame, blocks = _frame_of_with(), self._blocks[::-1]
        found = [block for block in blocks if block.frame is frame]
        block = (found or [block for block in blocks if block.owner == owner] or blocks[-1:])[0]
        self._blocks.remove(block)
        return block


def _frame_of_with() -> FrameType:
    """For the methods that `__enter__`, `__exit__` and their asynchronous forms call."""
    return sys._getframe(3)
