"""Implements `with` and `async with` for locks, jobs and elections."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Hashable
from types import FrameType
from typing import Generic, TypeVar

from . import _frames, _native
from ._errors import Error
from ._exits import Exits
from ._guard import Guard
from ._hold import Hold, take_interchangeable
from ._request import Request
from ._statement import Statement

G = TypeVar("G", bound=Guard | None)


class Blocks(Exits, Generic[G]):
    """A context manager that any number of threads and tasks may use at the same time."""

    def __init__(self, server: Hashable, lock: _native.Lock) -> None:
        self._server, self._lock = server, lock
        self._blocks: dict[Statement, Hold] = {}

    def __enter__(self) -> G:
        statement = Statement.take(self)
        return self._enter(statement, self._request_for(statement, _frames.caller(), is_async=False).run())

    async def __aenter__(self) -> G:
        statement = Statement.take(self)
        hold = await self._request_for(statement, _frames.caller(), is_async=True).run_async()
        guard = self._enter(statement, hold)
        hold.cancel_task_on_loss(statement)
        return guard

    def _request(self, lock: _native.Lock) -> Request:
        raise NotImplementedError

    def _wrap(self, hold: Hold) -> G:
        raise NotImplementedError

    def _request_for(self, statement: Statement, caller: FrameType | None, is_async: bool) -> Request:
        request = self._request(self._lock)
        if statement.is_manual:
            statement.wrappers = [_reference_to(it) for it in _frames.wrappers(caller)]
        elif not statement.stays_with_owner:
            request.hold.movable_block = _frames.MovableBlock.entered_by(caller, is_async)
        return request

    def _enter(self, statement: Statement, hold: Hold) -> G:
        guard = self._wrap(hold)
        hold.block_guard = weakref.ref(guard) if guard else None
        self._blocks[statement] = hold
        hold.enter(statement)
        return guard

    def _hold_of(self, statement: Statement, caller: FrameType | None) -> Hold:
        if own := self._blocks.pop(statement, None):
            return own
        # The program calls `__enter__` and `__exit__` itself.
        blocks = self._blocks.copy()
        if not blocks:
            raise RuntimeError("`__exit__` was called without a matching `__enter__`")
        candidates = [it for it, hold in blocks.items() if hold.owner.is_current][-1:] or list(blocks)
        for wrapper in _frames.wrappers(caller) if len(candidates) > 1 else ():
            if same := [it for it in candidates if any(known() is wrapper for known in it.wrappers)]:
                # The blocks of one generator are nested, whereas several owners can share a wrapper.
                candidates = same[-1:] if isinstance(wrapper, FrameType) else same
        if len(candidates) == 1:
            return self._blocks.pop(candidates[0])
        manual = [it for it in blocks if it.is_manual]
        may_choose = not any(blocks[it].is_block_guard_kept for it in manual)
        if may_choose and (taken := take_interchangeable(self._blocks, blocks, manual)):
            return taken
        raise Error(
            f"it is unclear which block of {self._lock.name!r} ends; "
            "call `guard.release()` on the guard that `__enter__` returns"
        )


def _reference_to(wrapper: object) -> Callable[[], object]:
    """Returns a weak reference if possible, because a wrapper may end its block in `__del__`."""
    try:
        return weakref.ref(wrapper)
    except TypeError:
        return lambda: wrapper
