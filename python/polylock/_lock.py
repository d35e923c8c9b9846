from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Hashable, Iterator
from types import FrameType, MethodType
from typing import TYPE_CHECKING, Any

from . import _native
from ._acquired import Acquired, Requester
from ._blocks import Blocks
from ._calls import run, run_async
from ._gather import when_result_is_discarded
from ._guard import Duration, Guard
from ._hold import Hold, within_jobs
from ._owner import current_task
from ._request import Request
from ._statement import Statement

_FOR_A_TASK = frozenset(["acquire", "acquire_async", "release", "release_async"])


class Lock(Blocks[Guard]):
    """A named lock, which you use in `with` or `async with`, or through `acquire` and `release`.

    Create one with `Locks.lock`, `Locks.semaphore` or `Locks.lock_any`. Threads and tasks can share it.

    If the lock is lost, `async with` cancels its task and raises `LockLost`. Blocking code cannot be
    interrupted, so `with` raises `LockLost` at the end of the block. Call `Guard.check` to find out sooner.

    Nesting two blocks for the same exclusive lock raises `Deadlock`, unless the lock is `reentrant`.
    """

    _looked_up_by: Requester | None = None
    _held_at_lookup: frozenset[Hold] = frozenset()
    _called_through: Lock | None = None
    """Set if the same task has both looked up and called a method. See `_NotingCaller`."""

    def __init__(self, server: Hashable, lock: _native.Lock, reentrant: bool = False) -> None:
        super().__init__(server, lock)
        self._is_reentrant = reentrant
        self._acquired = Acquired(lock.name)

    @property
    def name(self) -> str:
        """The name of the lock. For `lock_any`, this is the first of the names."""
        return self._lock.name

    def acquire(self, *, wait: Duration | None = None) -> Guard:
        """Waits for the lock and returns its guard. You hold it until `release` or `Guard.release`.

        Keep a reference to this object or to the guard, because the lock is released when both are gone.

        `wait` overrides the timeout that the lock was created with. Raises `Busy` when that timeout expires,
        or `Unavailable` if the server is down then. Without a timeout, an outage of one `ttl` raises
        `Unavailable`. An exception during the wait, such as `KeyboardInterrupt`, withdraws the request from
        the server.
        """
        with self._attempt(wait) as request:
            return self._guard_of(request.run())

    async def acquire_async(self, *, wait: Duration | None = None) -> Guard:
        """The asyncio version of `acquire`. Unlike `async with`, it does not cancel your task on a loss."""
        with self._attempt(wait) as request:
            hold = await request.run_async()
            if request.is_whole_task:
                when_result_is_discarded(lambda: self._acquired.discard(hold))
            return self._guard_of(hold)

    def release(self) -> None:
        """Releases the last acquisition that this thread or task has made through this object.

        If you have made none, it releases the one that a finished thread or task, or an earlier step of your
        request, has left behind. Raises `Error` if there is none, or if it is unclear which one you mean.
        `Guard.release` works from anywhere and is never ambiguous.
        """
        Guard(self._take()).release()

    async def release_async(self) -> None:
        """The asyncio version of `release`."""
        await Guard(self._take()).release_async()

    def locked(self) -> bool:
        """Asks the server whether the lock has a holder. For `lock_any`, every name must have one."""
        return run(within_jobs(self._lock).is_locked())

    async def locked_async(self) -> bool:
        """The asyncio version of `locked`."""
        return await run_async(within_jobs(self._lock).is_locked())

    def __repr__(self) -> str:
        return f"<polylock.Lock {' or '.join(map(repr, self._lock.names))}>"

    if not TYPE_CHECKING:  # a type checker would accept any attribute

        def __getattribute__(self, name: str) -> Any:
            """Binds `acquire` and `release` to the task that looks them up.

            In `to_thread(lock.acquire)` or `shield(lock.acquire_async())`, the method runs elsewhere, so the
            lookup is our only chance to identify the requesting task.
            """
            value = object.__getattribute__(self, name)
            if name in _FOR_A_TASK and type(value) is MethodType and value.__self__ is self:
                return self._for_current_task(value)
            return value

    def _for_current_task(self, method: MethodType) -> MethodType:
        if not (task := Requester.current()):
            return method
        view, function = self._view(_looked_up_by=task, _called_through=None), method.__func__
        if method.__name__.startswith("release"):
            view._held_at_lookup = self._acquired.expect_release(task, view)
        if method.__name__.endswith("_async") and asyncio.get_running_loop().get_task_factory():
            function = functools.update_wrapper(_NotingCaller(function), function)
        return MethodType(function, view)

    def _view(self, **changes: object) -> Lock:
        view = object.__new__(type(self))
        vars(view).update(vars(self), **changes)
        return view

    def _is_passed_to_task(self) -> bool:
        """Whether the current task was given this call to run, as under `gather` or `shield`."""
        return self._called_through is not None or _is_whole_task()

    def _requester(self) -> Requester | None:
        """Returns the task on whose behalf this call runs. A task with other code acts for itself."""
        if self._looked_up_by and (not current_task() or self._is_passed_to_task()):
            return self._looked_up_by
        return Requester.current()

    def _request(self, lock: _native.Lock) -> Request:
        request = Request(self._server, lock, _native.Lock.acquire)
        request.is_reentrant = self._is_reentrant
        return request

    @contextlib.contextmanager
    def _attempt(self, wait: Duration | None) -> Iterator[Request]:
        task = self._requester()
        is_helper = task is not None and (not current_task() or task.task() is not current_task())
        with self._acquired.attempt(task, is_helper) as record:
            request = self._request(self._lock.with_wait(wait))
            request.is_whole_task = _is_whole_task()
            request.hold.requester = task if is_helper else None
            yield request
            record(request.hold)

    def _guard_of(self, hold: Hold) -> Guard:
        guard = Guard(hold)
        self._acquired.watch(hold, guard)
        return guard

    def _wrap(self, hold: Hold) -> Guard:
        return Guard(hold)

    def _take(self) -> Hold:
        task = self._requester()
        if self._called_through and (own := self._acquired.take_own(Requester.current())):
            return own
        expected = self._held_at_lookup if self._is_passed_to_task() else frozenset()
        if own := self._acquired.take_own(task, expected):
            return own
        for hold in reversed(self._blocks.copy().values()):
            if hold.is_open and hold.owner.is_current:
                hold.is_paused = True
                return hold
        return self._acquired.take_left_over(task)

    def _hold_of(self, statement: Statement, caller: FrameType | None) -> Hold:
        hold = super()._hold_of(statement, caller)
        if hold.is_paused and (again := self._acquired.take_own(Requester.current())):
            hold.guard, again.guard = again.guard, None
        return hold


class _NotingCaller(functools.partial[Any]):
    """Notes who creates a method's coroutine, because a task factory can hide it from `_is_whole_task`.

    Unlike a plain wrapper, a `partial` still counts as a coroutine function.
    """

    def __call__(self, lock: Lock, /, *args: Any, **kwargs: Any) -> Any:
        if lock._looked_up_by is Requester.current():
            lock = lock._view(_called_through=lock)
        return self.func(lock, *args, **kwargs)


_HELPER_CODE = Lock.acquire_async.__code__, Lock.release_async.__code__


def _is_whole_task() -> bool:
    """Whether the current task runs nothing but one of our methods, as under `gather` or `shield`."""
    task = current_task()
    return task is not None and getattr(task.get_coro(), "cr_code", None) in _HELPER_CODE
