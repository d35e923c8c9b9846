"""Notices signals during a job, because `sys.exit(0)` in a handler looks like an exit of the work itself.

Python writes the number of each signal that it handles to its wakeup descriptor. So the program's handlers
stay untouched, and a handler that the work installs for a moment is noticed as well.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import posix
import signal
from collections.abc import Callable, Iterator

_HARMLESS = {signal.SIGCHLD, signal.SIGCONT, signal.SIGURG, signal.SIGWINCH}
"""These report an event, and never ask a process to end."""


@contextlib.contextmanager
def watching() -> Iterator[Callable[[], bool]]:
    """Yields a function that tells whether a signal handler may have run on this thread inside the block."""
    listener, loop = _listener, asyncio._get_running_loop()
    if not listener.start(loop):
        yield lambda: False
        return
    try:
        before = listener.count()
        yield lambda: listener is not _listener or listener.count() != before or not listener.is_installed()
    finally:
        if listener is _listener:
            listener.stop(loop)


class _Listener:
    """Owns the wakeup descriptor while jobs run on the main thread, and passes each signal on."""

    def __init__(self) -> None:
        self.loops: list[asyncio.AbstractEventLoop | None] = []
        """Has an entry for each running job."""
        self._reader = self._writer = self._previous = -1
        self._count = 0

    def start(self, loop: asyncio.AbstractEventLoop | None) -> bool:
        """Returns `False` outside the main thread, where no handler runs."""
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
            self._previous, self._count = previous, self._count + 1
        self.loops.append(loop)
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
        # The garbage collector may end an abandoned job on any thread.
        with contextlib.suppress(ValueError, OSError):
            if self.is_installed():
                signal.set_wakeup_fd(self._previous)

    def count(self) -> int:
        """Returns how many signals have arrived so far."""
        # eventlet patches `os.read` so that it waits for data.
        with contextlib.suppress(BlockingIOError):
            while numbers := posix.read(self._reader, 4096):
                self._count += sum(number not in _HARMLESS for number in numbers)
                with contextlib.suppress(OSError):
                    posix.write(self._previous, numbers)
        return self._count

    def is_installed(self) -> bool:
        """Python only reveals the descriptor when it is replaced."""
        if (current := self._install()) != self._writer:
            signal.set_wakeup_fd(current)
        return current == self._writer

    def _install(self) -> int:
        return signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)


def _leave_the_parents_pipe() -> None:
    global _listener
    if _listener.loops:
        _listener.restore()
    _listener = _Listener()


_listener = _Listener()
os.register_at_fork(after_in_child=_leave_the_parents_pipe)
