"""Tells a failure of a job's work from a request to end the thread or task that repeats the job."""

from __future__ import annotations

import asyncio
import sys

from . import _signals
from ._calls import is_exiting
from ._errors import LockLost
from ._owner import current_task


class Interruptions:
    """Recognises the interruptions of one run. Create it just before the run."""

    def __init__(self, signals: _signals.Watch, earlier_cancellations: int) -> None:
        self.signals, self._earlier_error = signals, sys.exc_info()[1]
        self._earlier_cancellations = earlier_cancellations

    @property
    def is_cancelled(self) -> bool:
        """Whether the current task may have been cancelled during the run. Python 3.10 cannot tell."""
        if sys.version_info < (3, 11):
            return current_task() is not None
        return cancellations() > self._earlier_cancellations

    def find(self, error: BaseException) -> BaseException | None:
        """Returns `error` if it is an interruption, or else any interruption that the work has converted."""
        if self._is_interruption(error):
            return error
        seen = {id(error), id(self._earlier_error)}
        while (cause := error.__context__) is not None and id(cause) not in seen:
            # A timeout interrupts the work in the same ways.
            if not isinstance(error, TimeoutError) and self._is_converted(cause, error):
                return cause
            seen.add(id(error := cause))
        return None

    def _is_interruption(self, error: BaseException) -> bool:
        if isinstance(error, asyncio.CancelledError):
            return self.is_cancelled
        if isinstance(error, SystemExit):
            return self.signals.has_caused(error) or is_exiting()
        return not isinstance(error, Exception)

    def _is_converted(self, cause: BaseException, error: BaseException) -> bool:
        if sys.version_info >= (3, 11) and isinstance(cause, asyncio.CancelledError):
            # The count may be left over from a `TaskGroup`, so trust an explicit `raise … from` instead.
            is_unsure = sys.version_info < (3, 13) or isinstance(error, LockLost)
            return self.is_cancelled and not (is_unsure and error.__suppress_context__)
        is_shutdown = isinstance(cause, SystemExit) and _signals.is_from_handler(cause)
        return is_shutdown or isinstance(cause, KeyboardInterrupt)


def cancellations() -> int:
    """Counts the current task's cancellations. Before Python 3.13, a failed `TaskGroup` can leave one."""
    if sys.version_info >= (3, 11) and (task := current_task()):
        return task.cancelling()
    return 0


def is_timeout_of_the_work(error: BaseException) -> bool:
    """Whether this is a `Timeout` of gevent or eventlet that is closed. One around `repeat` is still open.

    Closing a timeout gives it the same timer as a timeout that never expires.
    """
    for kind in type(error).__mro__:
        if kind.__module__ in ("gevent.timeout", "eventlet.timeout"):
            return getattr(error, "timer", error) is getattr(kind(), "timer", None)
    return False
