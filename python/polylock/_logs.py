"""Forwards the native module's log records to the logger `polylock`, and its events to observers.

A dedicated Python thread does both, because Rust's threads never take the GIL.
"""

import _thread
import contextlib
import logging
import os
import sys
import threading
import time
from _thread import RLock
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any

from . import _native, _waiting
from ._errors import Stale
from ._reports import Event

_CALLER = 2 if sys.version_info >= (3, 11) else 3
"""The `stacklevel` of the code that has called `_Logger`. Python 3.10 also counts the frames of `logging`."""


class _Logger(logging.LoggerAdapter):  # type: ignore[type-arg]  # Python 3.10 takes no type argument
    """Reports the exception of a filter or handler, which must not end a thread, a job or the exit."""

    def log(self, level: int, msg: object, *args: object, **options: Any) -> None:
        try:
            super().log(level, msg, *args, stacklevel=_CALLER, **options)
        except Exception:
            with contextlib.suppress(Exception):  # standard error may be closed
                logging.Handler().handleError(logging.makeLogRecord({"msg": msg, "args": args}))


logger = _Logger(logging.getLogger("polylock"))

observers: dict[int, Callable[[Event], object]] = {}
"""The observers, keyed by the number that `connect` has passed to the native client."""

_process = 0
_is_debug = False
_logs: _native.Logs | None = None
_events: deque[tuple[int, dict[str, Any]]] = deque()
_writing = RLock()
"""Held while logging and during `fork`, so that a child never inherits a log file with a locked buffer."""

_SLOW_HANDLER = 2
"""How many seconds a fork or the interpreter's exit waits for a log handler or an observer."""


def forward() -> None:
    """Starts this process's logging thread if necessary, and passes the logger's level to Rust."""
    global _process, _is_debug, _logs, _writing
    if (process := os.getpid()) != _process:
        _process, _logs, _writing = process, _native.Logs(), RLock()
        _events.clear()
        # An interpreter that is shutting down may refuse new threads.
        with contextlib.suppress(RuntimeError):
            # Under gevent, a `threading.Thread` that ends in a child of `fork` prints a traceback.
            _thread.start_new_thread(_run, (_logs,))
    if logger.logger.isEnabledFor(logging.DEBUG) != _is_debug:
        _is_debug = not _is_debug
        _native.Logs.set_debug(_is_debug)


@contextlib.contextmanager
def stopping() -> Iterator[None]:
    """Flushes the log and stops the logging thread, which must not write during interpreter shutdown.

    The observers get the last events after the block, for a limited time.
    """
    global _logs
    logs, _logs = _logs, None
    if not (logs and _process == os.getpid() and _writing.acquire(timeout=_SLOW_HANDLER)):
        yield
        return
    try:
        _write(logs)
    finally:
        _writing.release()
    yield
    deadline = time.monotonic() + _SLOW_HANDLER
    while time.monotonic() < deadline and _deliver_one(logs):
        pass


def _run(logs: _native.Logs) -> None:
    threading.current_thread().name = "polylock-logs"
    with contextlib.suppress(Stale):  # a greenlet lives on in a child of `fork`
        while logs is _logs:
            with _writing:
                if logs is not _logs:
                    return
                _write(logs)
                is_busy = _deliver_one(logs)
            if not is_busy:
                _waiting.wait(logs.added(), is_idle=True)


def _write(logs: _native.Logs) -> None:
    for level, text in logs.take():
        with contextlib.suppress(SystemExit):  # a handler cannot end the process from this thread
            logger.log(level, "%s", text)


def _deliver_one(logs: _native.Logs) -> bool:
    """Delivers the next event to its observer. Returns `False` if there is no event."""
    if not _events:
        _events.extend(logs.take_events())
    if not _events:
        return False
    number, fields = _events.popleft()
    try:
        if (observer := observers.get(number)) is not None:
            observer(Event(**fields))
    except (Exception, SystemExit):
        logger.exception("the observer has failed")
    return True


def _after_fork() -> None:
    with contextlib.suppress(RuntimeError):  # the lock is not held if acquiring it timed out
        _writing.release()


os.register_at_fork(
    before=lambda: _writing.acquire(timeout=_SLOW_HANDLER),
    after_in_parent=_after_fork,
    after_in_child=_after_fork,
)
