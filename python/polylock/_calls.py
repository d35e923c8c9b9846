"""Runs the calls of the native module, and closes all locks when the interpreter exits."""

from __future__ import annotations

import asyncio
import atexit
import threading
from collections.abc import Callable
from typing import TypeVar, overload

from . import _logs, _native, _waiting
from ._errors import Closed, LockLost, Stale

T = TypeVar("T")

_exiting: threading.Thread | None = None


def run(call: _native.Call[T], when_slow: Callable[[], None] | None = None) -> T:
    """Blocks until the call has ended, and returns its result."""
    try:
        _logs.forward()
        _waiting.wait(call, when_slow=when_slow)
        return result(call)
    except BaseException:
        # Cancel explicitly, because the exception's traceback keeps the call alive.
        call.cancel()
        raise


async def run_async(call: _native.Call[T], when_slow: Callable[[], None] | None = None) -> T:
    """Waits until the call has ended, and returns its result."""
    ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def wake() -> None:
        if not ended.done():
            ended.set_result(None)

    _logs.forward()
    cancel = _waiting.start(call, wake, call.cancel)
    timer = ended.get_loop().call_later(_waiting.SLOW, when_slow) if when_slow else None
    try:
        await ended
        return result(call)
    finally:
        cancel()
        if timer:
            timer.cancel()


@overload
def ask(make: Callable[[], _native.Call[T]], when_slow: Callable[[], None] | None = None) -> T: ...
@overload
def ask(make: Callable[[], _native.Call[T] | None]) -> T | None: ...
def ask(make: Callable[[], _native.Call[T] | None], when_slow: Callable[[], None] | None = None) -> T | None:
    """Creates and runs a call, and starts over whenever the call raises `Stale`.

    `make` returns `None` if there is nothing to wait for, as for a release in a forked child.
    """
    while True:
        try:
            return run(call, when_slow) if (call := make()) else None
        except Stale:
            continue


async def ask_async(make: Callable[[], _native.Call[T]], when_slow: Callable[[], None] | None = None) -> T:
    while True:
        try:
            return await run_async(make(), when_slow)
        except Stale:
            continue


def result(call: _native.Call[T]) -> T:
    """Returns the result of a finished call.

    During interpreter shutdown, this raises `SystemExit` instead of `Closed` or `LockLost`, so that daemon
    threads end without a traceback.
    """
    try:
        return call.result()
    except (Closed, LockLost):
        if is_exiting():
            raise SystemExit from None
        raise


def is_exiting() -> bool:
    """Whether another thread has started to shut down the interpreter."""
    return _exiting is not None and _exiting is not threading.current_thread()


@atexit.register
def _close_all() -> None:
    global _exiting
    _exiting = threading.current_thread()
    # Stop logging first, to avoid a warning for every lock that is still held at exit.
    with _logs.stopping():
        for call in _native.close_all():
            # Block the whole thread instead of using `run`, which would let other greenlets run.
            while not call.wait(50, is_urgent=True):
                pass
            for name in call.result():
                _logs.logger.warning(
                    "could not release the lock %r; it stays taken until its lease ends", name
                )
