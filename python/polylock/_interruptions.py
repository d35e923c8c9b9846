"""Tells a failure of a job's work from a request to end the thread or task that repeats the job."""

from __future__ import annotations

import asyncio
import sys

from . import _signals
from ._calls import is_exiting
from ._errors import LockLost
from ._owner import current_task
from ._waiting import is_failure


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
            if isinstance(cause, asyncio.CancelledError):
                if sys.version_info >= (3, 11) and self.is_cancelled and not _may_be_own_cancellation(error):
                    return cause
            elif isinstance(cause, KeyboardInterrupt | SystemExit) and self._is_interruption(cause):
                return cause
            seen.add(id(error := cause))
        return None

    def _is_interruption(self, error: BaseException) -> bool:
        if isinstance(error, asyncio.CancelledError):
            return self.is_cancelled
        if isinstance(error, SystemExit):
            return self.signals.has_caused(error) or is_exiting()
        return not is_failure(error)


def _may_be_own_cancellation(error: BaseException) -> bool:
    """Whether the error's source cancels its task itself, so that the count may have another reason."""
    if sys.version_info >= (3, 11) and isinstance(error, BaseExceptionGroup):  # noqa: F821
        return sys.version_info < (3, 13)
    is_loss = isinstance(error, LockLost) and error.__cause__ is error.__context__
    return is_loss or isinstance(error, TimeoutError)


def cancellations() -> int:
    """Counts the current task's cancellations. Before Python 3.13, a failed `TaskGroup` can leave one."""
    if sys.version_info >= (3, 11) and (task := current_task()):
        return task.cancelling()
    return 0
