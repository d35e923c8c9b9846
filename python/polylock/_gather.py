"""Finds out when `asyncio.gather` discards the result of a task.

asyncio has no public API for that. If its private attributes change, nothing is reported, so locks stay held.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable


def when_result_is_discarded(report: Callable[[], None]) -> None:
    """Calls `report` if only a `gather` can receive the current task's result, and that `gather` fails."""
    task = asyncio.current_task()
    callbacks = [callback for callback, _ in getattr(task, "_callbacks", None) or ()]
    # `gather` clears this flag on the tasks that it creates itself, which its caller cannot await.
    if getattr(task, "_log_destroy_pending", True) or len(callbacks) != 1:
        return
    if not inspect.isfunction(callbacks[0]) or callbacks[0].__module__ != "asyncio.tasks":
        return
    gather = inspect.getclosurevars(callbacks[0]).nonlocals.get("outer")
    if gather and hasattr(gather, "_children"):
        # `exception()` would keep asyncio from logging an exception that nobody has retrieved.
        gather.add_done_callback(lambda done: None if getattr(done, "_exception", None) is None else report())
