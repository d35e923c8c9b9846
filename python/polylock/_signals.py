"""Notices signals during a job, because `sys.exit(0)` in a handler looks like an exit of the work itself.

Python writes the number of each signal that it handles to its wakeup descriptor. So the program's handlers
stay untouched, and a handler that the work installs for a moment is noticed as well.

An event loop that handles signals takes that descriptor for itself. asyncio also installs a handler that does
nothing, so that private function is replaced during a job with one that counts. For other loops, or without
that function, only the exception can show whether a handler has raised it.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import itertools
import os
import posix
import signal
import sys
import traceback
from asyncio import unix_events
from collections.abc import Iterator
from types import CodeType, FrameType

from ._owner import running_loop

_HARMLESS = {signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH}
"""These report an event, and never ask a process to end."""
_NOOP = getattr(unix_events, "_sighandler_noop", None)


@contextlib.contextmanager
def watching() -> Iterator[Watch]:
    listener, loop = _listener, running_loop()
    if not listener.start(loop):
        yield Watch(None)
        return
    try:
        yield Watch(listener)
    finally:
        if listener is _listener:
            listener.stop(loop)


class Watch:
    """Watches for signals during one run. Only the main thread runs handlers and needs a listener."""

    def __init__(self, listener: _Listener | None) -> None:
        self._listener = listener
        if listener:
            self._count, self._gaps, self._handlers = listener.count(), listener.gaps, _handlers()

    @property
    def has_seen_signal(self) -> bool:
        """Whether a signal has arrived. Always true in a forked child, so that `sys.exit` ends it."""
        listener = self._listener
        return listener is not None and (listener is not _listener or listener.count() != self._count)

    @property
    def is_unsure(self) -> bool:
        """Whether no signal was seen, but one may have been missed."""
        if not self._listener or self.has_seen_signal:
            return False
        # uvloop borrows the descriptor and restores it, which leaves no gap that the listener could notice.
        return self._has_lost_descriptor or ("uvloop" in sys.modules and not running_loop())

    @property
    def _has_lost_descriptor(self) -> bool:
        listener = self._listener
        return listener is not None and (listener.gaps != self._gaps or not listener.is_installed())

    def has_caused(self, error: SystemExit) -> bool:
        """Whether a signal may have caused this exit."""
        frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
        if self.has_seen_signal or (self._listener and is_from_handler(error)):
            return True
        return self._has_lost_descriptor and (
            isinstance(error.__context__, asyncio.CancelledError | KeyboardInterrupt)
            or not (self._handlers | _handlers()).isdisjoint(frame.f_code for frame in frames)
            or any(_has_aborted_loop(error, frame) for frame in frames)
        )


def _handlers() -> set[CodeType | None]:
    handlers = map(signal.getsignal, signal.valid_signals())
    return {
        getattr(it.func if isinstance(it, functools.partial) else it, "__code__", None) for it in handlers
    }


def is_from_handler(error: SystemExit) -> bool:
    """Whether the error has left a signal handler, which receives the interrupted frame as an argument."""
    for (caller, _), (frame, _) in itertools.pairwise(traceback.walk_tb(error.__traceback__)):
        names, rest, _, values = inspect.getargvalues(frame)
        more = values.get(rest or "")
        if any(it is caller for it in (*map(values.get, names), *(more if type(more) is tuple else ()))):
            return True
    return False


def _has_aborted_loop(error: SystemExit, frame: FrameType) -> bool:
    """Whether this frame runs an event loop, and the exit has not come from that loop's main task."""
    return frame.f_globals.get("__name__") in ("asyncio.base_events", "asyncio.runners") and any(
        asyncio.isfuture(main) and (not main.done() or main.cancelled() or main.exception() is not error)
        for main in frame.f_locals.values()
    )


class _Listener:
    """Owns the wakeup descriptor while jobs run on the main thread, and passes each signal on."""

    def __init__(self) -> None:
        self.loops: list[asyncio.AbstractEventLoop | None] = []
        """The event loop of each running job, or `None` for a job without a loop."""
        self._reader = self._writer = self._previous = -1
        self._count = self._count_of_asyncio = 0
        self.gaps = 0
        """How often the descriptor was taken over from other code."""

    def start(self, loop: asyncio.AbstractEventLoop | None) -> bool:
        """Starts listening for one job. Returns `False` outside the main thread, where no handler runs."""
        if self._writer < 0:
            # The pipe is never closed, because other code may have saved its number to restore it later.
            reader, writer = os.pipe()
            os.set_blocking(reader, False)
            os.set_blocking(writer, False)
            if self._writer < 0:  # another thread may have been faster
                self._reader, self._writer = reader, writer
        try:
            previous = self._install()
        except ValueError:
            return False
        if previous != self._writer:
            # Jobs that are running already may have missed a signal.
            self._previous, self.gaps = previous, self.gaps + 1
        self.loops.append(loop)
        _replace_handler_of_asyncio(_NOOP, self._note)
        if loop:
            loop.add_reader(self._reader, self.count)
        return True

    def stop(self, loop: asyncio.AbstractEventLoop | None) -> None:
        self.loops.remove(loop)
        if loop and loop not in self.loops:
            loop.remove_reader(self._reader)
        if not self.loops:
            self.restore()
        self.count()

    def restore(self) -> None:
        _replace_handler_of_asyncio(self._note, _NOOP)
        # The garbage collector may end an abandoned job on any thread.
        with contextlib.suppress(ValueError, OSError):
            if self.is_installed():
                signal.set_wakeup_fd(self._previous)

    def count(self) -> int:
        """Returns a number that grows with each signal."""
        # Use `posix.read`, because eventlet patches `os.read` to wait for data.
        with contextlib.suppress(BlockingIOError):
            while numbers := posix.read(self._reader, 4096):
                self._count += sum(number not in _HARMLESS for number in numbers)
                with contextlib.suppress(OSError):
                    posix.write(self._previous, numbers)
        return self._count + self._count_of_asyncio

    def _note(self, number: int, frame: object) -> None:
        self._count_of_asyncio += number not in _HARMLESS

    def is_installed(self) -> bool:
        """Whether our pipe is the wakeup descriptor, which Python only reveals when it is replaced."""
        if (current := self._install()) != self._writer:
            signal.set_wakeup_fd(current)
        return current == self._writer

    def _install(self) -> int:
        return signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)


def _replace_handler_of_asyncio(old: object, new: object) -> None:
    if old and vars(unix_events).get("_sighandler_noop") == old:
        vars(unix_events)["_sighandler_noop"] = new


def _leave_the_parents_pipe() -> None:
    global _listener
    if _listener.loops:
        _listener.restore()
    _listener = _Listener()


_listener = _Listener()
os.register_at_fork(after_in_child=_leave_the_parents_pipe)
