"""Waits for the calls of the native module, in a thread or in an event loop.

The background thread announces the end of a call through a socket. Python code waits for that, so signal
handlers run, and an exception ends the wait at once.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import socket
import threading
import time
import weakref
from collections.abc import Callable
from typing import TypeVar

from . import _logs, _native

T = TypeVar("T")

_QUICK = 0.0003
"""Seconds. If a call takes no longer, waking the thread is a large part of its time."""


class _Channel:
    """The calls that have ended, and the socket that announces them."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.completions, descriptor = _native.Completions.open()
        self.socket = socket.socket(fileno=descriptor)
        self.socket.setblocking(True)
        self.was_quick = False

    def wait(self) -> None:
        """Waits for the end of a call. After a quick call, it polls for a moment before it sleeps."""
        soon = time.monotonic() + _QUICK
        while self.was_quick and time.monotonic() < soon:
            try:
                self.socket.recv(1, socket.MSG_DONTWAIT)
                return
            except BlockingIOError:
                os.sched_yield()
        self.socket.recv(1)
        self.was_quick = time.monotonic() < soon

    def __del__(self) -> None:
        if hasattr(self, "socket"):
            self.socket.close()


class _LoopChannel(_Channel):
    """Runs a callback in an event loop when its call has ended. It lives as long as the loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self.callbacks: dict[int, Callable[[], object]] = {}
        self.socket.setblocking(False)
        loop.add_reader(self.socket.fileno(), self._dispatch)

    def _dispatch(self) -> None:
        with contextlib.suppress(BlockingIOError):
            self.socket.recv(64)
        for number in self.completions.take():
            if callback := self.callbacks.pop(number, None):
                callback()


_idle = threading.local()
_loops: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, _LoopChannel] = weakref.WeakKeyDictionary()
_numbers = itertools.count()


def run(call: _native.Call[T]) -> T:
    """Blocks until the call has ended, and returns its result."""
    try:
        process = os.getpid()
        _logs.forward(process)
        # A signal handler may make a call of its own, so the channel is not shared while it is in use.
        channel: _Channel | None = _idle.__dict__.pop("channel", None)
        if channel is None or channel.process != process:
            channel = _Channel()
        call.start(channel.completions, 0)
        channel.wait()
        channel.completions.take()
        _idle.channel = channel
        return call.result()
    except BaseException:
        # The traceback keeps the call alive.
        call.cancel()
        raise


async def run_async(call: _native.Call[T]) -> T:
    """Waits until the call has ended, and returns its result."""
    ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def wake() -> None:
        if not ended.done():
            ended.set_result(None)

    cancel = start(call, wake)
    try:
        await ended
        return call.result()
    finally:
        cancel()


def start(call: _native.Call[object], callback: Callable[[], object]) -> Callable[[], None]:
    """Runs `callback` in the running loop when the call has ended. Returns a function that cancels both."""
    process, loop, number = os.getpid(), asyncio.get_running_loop(), next(_numbers)
    _logs.forward(process)
    channel = _loops.get(loop)
    if channel is None or channel.process != process:
        channel = _loops[loop] = _LoopChannel(loop)
    callbacks = channel.callbacks
    call.start(channel.completions, number)
    callbacks[number] = callback

    def cancel() -> None:
        callbacks.pop(number, None)
        call.cancel()

    return cancel
