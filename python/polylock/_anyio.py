"""Finds out for which task and event loop AnyIO's thread pool runs a function.

AnyIO has no public API for that. If its private attributes change, the task is unknown, so `Lock.release`
refuses to release what another function in the pool has acquired.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from typing import Any


def current_worker() -> threading.Thread | None:
    """Returns the current thread if it belongs to AnyIO's pool."""
    # `threading.current_thread` would register a thread that `threading` has not started, and keep it listed.
    for thread in threading.enumerate() if "anyio" in sys.modules else ():
        if type(thread).__module__.startswith("anyio.") and thread.ident == threading.get_ident():
            return thread
    return None


def current_loop() -> object:
    """Returns the event loop that this worker serves now. Since AnyIO 4.17, all loops share one pool."""
    return getattr(_of_this_thread("current_token"), "native_token", None)


def current_request() -> asyncio.Task[Any] | None:
    """Returns the task that waits for this worker, or `None` if that is unclear."""
    scope = _of_this_thread("current_cancel_scope")
    # Before AnyIO 4.14, which added `TaskHandle`, the tasks of a group share this scope. The waiting task has
    # opened a scope of its own inside it.
    if not hasattr(sys.modules.get("anyio"), "TaskHandle"):
        if not hasattr(scope, "_child_scopes") or len(inner := tuple(scope._child_scopes)) > 1:
            return None
        scope = inner[0] if inner else scope
    return getattr(scope, "_host_task", None)


def _of_this_thread(name: str) -> Any:
    return getattr(getattr(sys.modules.get("anyio._core._eventloop"), "threadlocals", None), name, None)
