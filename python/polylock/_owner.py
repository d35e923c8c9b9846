"""Identifies the task or thread that an acquisition belongs to."""

from __future__ import annotations

import _thread
import asyncio
import contextlib
import gc
import threading
import weakref
from contextvars import Context, ContextVar
from typing import Any

from . import _anyio

_probe: ContextVar[None] = ContextVar("polylock.probe")
_local = threading.local()


class Owner:
    """The code that creates this object: a task, or else a thread in its current `contextvars` context.

    The context tells apart the requests that take turns on the threads of a pool.
    """

    def __init__(self) -> None:
        task = current_task()
        # gevent may patch this function at any time, so it is looked up for each call.
        self.thread = _thread.get_ident()
        self.task = weakref.ref(task) if task else None
        self.home = weakref.ref(_home())
        """An object that lives for as long as the thread does."""
        self.is_in_anyio: bool = _local.home.is_in_anyio
        request = _anyio.current_request() if self.is_in_anyio else None
        self._request = weakref.ref(request) if request else None
        self._token = None if task else _probe.set(None)

    @property
    def is_current(self) -> bool:
        """Whether the calling code is this owner."""
        task = current_task()
        if task or not self._token:
            return task is not None and self.task is not None and self.task() is task
        try:
            # Only the original context accepts the token. Comparing values would also match copies.
            _probe.reset(self._token)
        except (ValueError, RuntimeError):
            return False
        self._token = _probe.set(None)
        return True

    @property
    def is_at_home(self) -> bool:
        """Whether the calling code runs on the owner's thread, or on another worker of its AnyIO pool."""
        return self.home() is _home()

    @property
    def is_elsewhere(self) -> bool:
        """Whether the owner's thread is still running, and is not that of the calling code."""
        return self.home() is not None and not self.is_at_home

    @property
    def is_on_this_thread(self) -> bool:
        # The ID alone is not enough, because a new thread can reuse the ID of a finished thread.
        return self.thread == _thread.get_ident() and self.is_at_home

    @property
    def is_of_this_request(self) -> bool:
        """Whether AnyIO runs both the owner and the calling code in its pool for the same task."""
        request = self.running_request
        return request is not None and request is _anyio.current_request()

    @property
    def is_of_unknown_request(self) -> bool:
        return self.is_in_anyio and self._request is None

    @property
    def is_context_in_use(self) -> bool:
        """Whether the function that was started in the owner's context may still be running."""
        # Python has no function that returns the current context itself, but a token refers to it.
        for context in gc.get_referents(self._token):
            if isinstance(context, Context):
                with contextlib.suppress(RuntimeError):  # a context cannot be entered twice
                    context.run(int)
                    return False
        return True

    @property
    def running_request(self) -> asyncio.Task[Any] | None:
        return _if_running(self._request)

    @property
    def running_task(self) -> asyncio.Task[Any] | None:
        return _if_running(self.task)


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def current_task() -> asyncio.Task[Any] | None:
    loop = running_loop()
    return asyncio.current_task(loop) if loop else None


def _if_running(known: weakref.ref[asyncio.Task[Any]] | None) -> asyncio.Task[Any] | None:
    task = known() if known else None
    return task if task and not task.done() else None


class _ThreadHome:
    """An object in thread-local storage, so that weak references to it expire when the thread ends."""

    def __init__(self) -> None:
        worker = _anyio.current_worker()
        self.is_in_anyio = worker is not None
        self.loop: object = getattr(worker, "loop", None)
        """Before AnyIO 4.17, a worker belongs to one event loop."""


def _home() -> object:
    """Returns an object that represents the current thread.

    All workers of an AnyIO pool are represented by their event loop, because AnyIO can end an idle worker in
    the middle of a request.
    """
    if not hasattr(_local, "home"):
        _local.home = _ThreadHome()
    home = _local.home
    return home.loop or (home.is_in_anyio and _anyio.current_loop()) or home
