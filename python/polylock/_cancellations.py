"""Finds out whether the task that repeats a job has been cancelled during a run."""

from __future__ import annotations

import asyncio
import sys
import types
import weakref
from collections.abc import Awaitable, Coroutine, Generator
from typing import Any, TypeVar, cast

from ._errors import LockLost, contexts
from ._owner import current_task

T = TypeVar("T")

_MAY_MISCOUNT = (3, 11) <= sys.version_info < (3, 13)
"""Whether a failed `TaskGroup` can leave a cancellation in the count of its task."""


class Cancellations:
    """The cancellations of the current task from now on."""

    def __init__(self) -> None:
        self._earlier = _count()
        self._delivered = weakref.WeakValueDictionary[int, BaseException]()
        """The exception that has delivered each cancellation to the work, by its position in the count."""
        self._latest = 0
        """The position of the cancellation that was delivered last."""

    @property
    def is_cancelled(self) -> bool:
        """Whether the task may have been cancelled. Python 3.10 cannot tell."""
        if sys.version_info < (3, 11):
            return current_task() is not None
        return _count() > self._earlier

    def is_converted(self, cause: asyncio.CancelledError, error: BaseException) -> bool:
        """Whether the work has raised `error` while it was handling a cancellation that is still open."""
        if sys.version_info < (3, 11) or not self.is_cancelled:
            return False
        if error.__suppress_context__ and (_MAY_MISCOUNT or isinstance(error, LockLost)):
            return False
        return not _MAY_MISCOUNT or any(self._delivered.get(it) is cause for it in range(_count()))

    async def watch(self, work: Awaitable[T]) -> T:
        """Awaits the work, and notes its cancellations if the count cannot be trusted."""

        async def coroutine() -> T:
            return await work

        try:
            return await (self._note_deliveries(coroutine()) if _MAY_MISCOUNT else work)
        except BaseException as error:
            # If the work has swallowed the latest one, that may be the one that is left in the count.
            if not any(it is self._delivered.get(self._latest) for it in contexts(error)):
                self._delivered.clear()
            raise

    @types.coroutine
    def _note_deliveries(self, work: Coroutine[Any, None, T]) -> Generator[Any, None, T]:
        """Acts as `await work`, but sees the exceptions that asyncio throws into it.

        No variable keeps an exception or its future, because the traceback would then keep itself alive.
        """
        thrown: list[BaseException] = []
        before = self._earlier
        while True:
            try:
                future = [work.throw(thrown.pop()) if thrown else work.send(None)]
            except StopIteration as stop:
                return cast(T, stop.value)
            before = min(before, _count())
            try:
                yield future.pop()
            except BaseException as error:
                thrown.append(error)
                self._note(error, range(before, _count()))
            before = _count()

    def _note(self, error: BaseException, positions: range) -> None:
        # An awaited task may have converted the cancellation already.
        cause = next((it for it in contexts(error) if isinstance(it, asyncio.CancelledError)), None)
        if cause is not None and positions:
            self._delivered.update(dict.fromkeys(positions, cause))
            self._latest = positions[-1]


def _count() -> int:
    if sys.version_info >= (3, 11) and (task := current_task()):
        return task.cancelling()
    return 0
