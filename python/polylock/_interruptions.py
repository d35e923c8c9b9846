"""Tells a failure of a job's work from a request to end the thread or task that repeats the job."""

from __future__ import annotations

import asyncio
import itertools
import sys

from . import _signals
from ._calls import is_exiting
from ._cancellations import Cancellations
from ._errors import contexts


class Interruptions:
    """Recognises the interruptions of one run. Create it just before the run."""

    def __init__(self, signals: _signals.Watch, cancellations: Cancellations) -> None:
        self.signals, self._cancellations = signals, cancellations
        self._earlier_error = sys.exc_info()[1]

    def find(self, error: BaseException) -> BaseException | None:
        """Returns `error` if it is an interruption, or else any interruption that the work has converted."""
        if self._is_interruption(error):
            return error
        for later, cause in itertools.pairwise(contexts(error)):
            if cause is self._earlier_error:
                break
            # A timeout interrupts the work in the same ways.
            if not isinstance(later, TimeoutError) and self._is_converted(cause, later):
                return cause
        return None

    def _is_interruption(self, error: BaseException) -> bool:
        if isinstance(error, asyncio.CancelledError):
            return self._cancellations.is_cancelled
        if isinstance(error, SystemExit):
            return self.signals.has_caused(error) or is_exiting()
        return not isinstance(error, Exception)

    def _is_converted(self, cause: BaseException, error: BaseException) -> bool:
        if isinstance(cause, asyncio.CancelledError):
            return self._cancellations.is_converted(cause, error)
        is_shutdown = isinstance(cause, SystemExit) and _signals.is_from_handler(cause)
        return is_shutdown or isinstance(cause, KeyboardInterrupt)


def is_timeout_of_the_work(error: BaseException) -> bool:
    """Whether this is a `Timeout` of gevent or eventlet that is closed. One around `repeat` is still open.

    Closing a timeout gives it the same timer as a timeout that never expires.
    """
    for kind in type(error).__mro__:
        if kind.__module__ in ("gevent.timeout", "eventlet.timeout"):
            return getattr(error, "timer", error) is getattr(kind(), "timer", None)
    return False
