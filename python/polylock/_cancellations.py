"""Finds out whether the task that repeats a job has been cancelled during a run."""

from __future__ import annotations

import asyncio
import sys
import types
import weakref
from collections.abc import Awaitable, Coroutine, Generator, Iterator
from typing import Any, TypeVar, cast

from ._errors import LockLost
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
        return not _MAY_MISCOUNT or any(self._delivered.get(it + 1) is cause for it in range(_count()))

    async def watch(self, work: Awaitable[T]) -> T:
        async def coroutine() -> T:
            return await work

        return await (self._note_deliveries(coroutine()) if _MAY_MISCOUNT else work)

    @types.coroutine
    def _note_deliveries(self, work: Coroutine[Any, None, T]) -> Generator[Any, None, T]:
        """Acts as `await work`, but sees the exceptions that asyncio throws into it."""
        thrown: BaseException | None = None
        while True:
            before = _count()
            try:
                future = work.send(None) if thrown is None else work.throw(thrown)
            except StopIteration as stop:
                return cast(T, stop.value)
            finally:
                thrown = None
            before = min(before, _count())
            try:
                yield future
            except BaseException as error:
                thrown = error
                if _count() > before:
                    self._note(error)

    def _note(self, error: BaseException) -> None:
        # An awaited task may have converted the cancellation already.
        for cause in contexts(error):
            if isinstance(cause, asyncio.CancelledError):
                self._delivered[_count()] = cause
                return


def contexts(error: BaseException | None) -> Iterator[BaseException]:
    """Yields `error`, then the exception that was being handled when it was raised, and so on."""
    seen = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__context__


def _count() -> int:
    if sys.version_info >= (3, 11) and (task := current_task()):
        return task.cancelling()
    return 0
