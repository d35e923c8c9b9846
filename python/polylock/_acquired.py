"""Keeps what `Lock.acquire` has acquired, and finds the acquisition that `Lock.release` means."""

from __future__ import annotations

import asyncio
import contextlib
import weakref
from collections.abc import Callable, Iterator
from contextvars import Context, ContextVar
from dataclasses import dataclass, field
from typing import Any

from ._errors import Error
from ._hold import Hold, inherited
from ._owner import current_task

_MAX_ANCESTORS = 16

_last_attempt: ContextVar[_Attempt | None] = ContextVar("polylock.attempt", default=None)
_left_by_ancestors: ContextVar[tuple[list[Hold], ...]] = ContextVar("polylock.left", default=())
"""Keeps the locks of a failed task alive for the tasks that it has started, which may work under them."""

_requesters: weakref.WeakKeyDictionary[asyncio.Task[Any], Requester] = weakref.WeakKeyDictionary()


@dataclass(eq=False)
class _Attempt:
    """A call of `acquire`. If it is refused, a `release` in its `finally` must not free a rival."""

    acquired: weakref.ref[Acquired]
    task: Requester | None
    is_refused: bool = True


@dataclass
class _Batch:
    """The attempts that a task makes at the same time. If one fails, `gather` returns none of the guards."""

    pending: set[_Attempt] = field(default_factory=set)
    has_failed: bool = False


@dataclass
class _Entry:
    task: Requester | None
    batch: _Batch
    kept: Hold | None
    """`None` once the owner is gone. The lock then lasts for as long as something else refers to it."""
    home: object = None
    """A weak reference whose callback clears `kept` when the thread ends."""


class Acquired:
    """The acquisitions of one `Lock` object."""

    _has_refused = False

    def __init__(self, name: str) -> None:
        self._name = name
        self._entries: dict[weakref.ref[Hold], _Entry] = {}

    @contextlib.contextmanager
    def attempt(self, task: Requester | None, is_helper: bool) -> Iterator[Callable[[Hold], None]]:
        """Yields a function that records the acquisition."""
        self._forget_ended(task)
        earlier, attempt = _last_attempt.get(), _Attempt(weakref.ref(self), task)
        _last_attempt.set(attempt)
        batch = task.batch() if task else _Batch()
        batch.pending.add(attempt)
        if task and is_helper:
            task.refused.add(self)
        try:
            yield lambda hold: self._add(hold, _Entry(task, batch, hold))
        except BaseException:
            batch.has_failed = self._has_refused = True
            raise
        finally:
            batch.pending.discard(attempt)
        attempt.is_refused = False
        # The caller may have started this task in order to try again.
        if earlier and earlier.acquired() is self:
            earlier.is_refused = False

    def expect_release(self, task: Requester, releaser: object) -> list[Hold]:
        """Returns the holds that a helper may release for the task while `releaser` lives."""
        for hold in (own := self._own(task)):
            hold.releaser = weakref.ref(releaser)
        return own

    def end_task(self, task: Requester, has_failed: bool) -> list[Hold]:
        """Stops keeping the holds that the task has abandoned, and returns them."""
        abandoned = []
        for hold, entry in self._holds().items():
            if entry.task is task and (has_failed or (hold.requester and entry.batch.has_failed)):
                abandoned.append(hold)
                entry.kept = None
        return abandoned

    def take_own(self, task: Requester | None) -> Hold | None:
        """Removes the caller's last acquisition, if it has any."""
        own = self._own(task)
        own = [hold for hold in own if hold.is_open] or own
        if task and task is not Requester.current():
            # A task can pass the same method to several helpers that work independently.
            of_helper = [hold for hold in own if hold.owner.is_current]
            if of_helper or (self._is_refused_here(task) and self in task.refused):
                own = of_helper
            elif len({hold.name for hold in own}) > 1:
                raise self._unclear()
        return self._take(own[-1]) if own else None

    def take_left_over(self, task: Requester | None) -> Hold:
        """Removes the acquisition that an earlier hook or call has left, if no other one can be meant."""
        holds = {hold: entry.task for hold, entry in self._holds().items() if hold.is_open}
        holds = {hold: its_task for hold, its_task in holds.items() if hold.owner.is_of_this_request} or holds
        left = [hold for hold, its_task in holds.items() if _is_left_to_caller(hold, its_task)]
        if not left or self._is_refused_here(task) or (task and self in task.refused):
            raise Error(
                f"this thread or task has not acquired {self._name!r} through this object; to release a "
                "lock from elsewhere, call `guard.release()` on the guard that `acquire` returns"
            )
        if passed_on := [hold for hold in inherited() if hold in left]:
            return self._take(passed_on[-1])
        # In a new context on a shared thread, the hook of a refused request looks like that of the holder.
        may_be_rival = self._has_refused and not holds[left[-1]] and not left[-1].owner.is_of_this_request
        if may_be_rival or len({(hold.name, hold.guard.token) for hold in holds if hold.guard}) > 1:
            raise self._unclear()
        return self._take(left[-1])

    def _add(self, hold: Hold, entry: _Entry) -> None:
        self._entries[weakref.ref(hold)] = entry
        if task := entry.task:
            task.refused.discard(self)
            task.used.add(self)
            if task.has_ended:
                entry.kept = None
        else:
            # The callback dies with the entry. A strong reference would make them a cycle.
            proxy = weakref.proxy(entry)
            entry.home = weakref.ref(hold.owner.home(), lambda _: setattr(proxy, "kept", None))

    def _forget_ended(self, task: Requester | None) -> None:
        own = self._own(task)
        for known in list(self._entries):
            # Another owner may still call `release`, and must learn of a loss then.
            if not (hold := known()) or not hold.is_open or (not hold.is_held and hold in own):
                self._entries.pop(known, None)

    def _is_refused_here(self, task: Requester | None) -> bool:
        last = _last_attempt.get()
        return last is not None and last.is_refused and last.acquired() is self and last.task is task

    def _holds(self) -> dict[Hold, _Entry]:
        return {hold: entry for known, entry in self._entries.copy().items() if (hold := known())}

    def _own(self, task: Requester | None) -> list[Hold]:
        holds = [hold for hold, entry in self._holds().items() if entry.task is task]
        # A guard that another owner has entered with `with` belongs to that owner.
        if task:
            return [hold for hold in holds if hold.requester or hold.owner.task == task.task]
        return [hold for hold in holds if hold.owner.is_current]

    def _take(self, hold: Hold) -> Hold:
        self._entries.pop(weakref.ref(hold), None)
        return hold

    def _unclear(self) -> Error:
        return Error(
            f"{self._name!r} was requested several times through this object, and it is unclear which "
            "acquisition to release; call `guard.release()` on the guard that `acquire` returns"
        )


def _is_left_to_caller(hold: Hold, task: Requester | None) -> bool:
    if hold.is_in_block or hold.owner.running_task:
        return False
    if hold.owner.running_request:
        return hold.owner.is_of_this_request
    if task and (running := task.task()) and not running.done():
        return hold.owner.is_current or (hold in inherited() and hold.owner.is_at_home)
    return task is not None or hold.owner.is_at_home


class Requester:
    """A task that uses `acquire` or `release`, either itself or through a helper such as `to_thread`."""

    has_ended = False

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self.task, self._batch = weakref.ref(task), _Batch()
        self.used: weakref.WeakSet[Acquired] = weakref.WeakSet()
        self.refused: weakref.WeakSet[Acquired] = weakref.WeakSet()
        """Where the last attempt of a helper has failed. The task cannot see that in its own context."""
        left: list[Hold] = []
        _left_by_ancestors.set((*_left_by_ancestors.get()[-_MAX_ANCESTORS:], left))
        task.add_done_callback(lambda task: self._end(task, left), context=Context())

    @staticmethod
    def current() -> Requester | None:
        task = current_task()
        return (_requesters.get(task) or _requesters.setdefault(task, Requester(task))) if task else None

    def batch(self) -> _Batch:
        if not self._batch.pending:
            self._batch = _Batch()
        return self._batch

    def _end(self, task: asyncio.Task[Any], left: list[Hold]) -> None:
        self.has_ended = True
        # `task.exception()` would keep asyncio from logging an exception that nobody has retrieved.
        has_failed = task.cancelled() or getattr(task, "_exception", None) is not None
        while self.used:
            # What a helper has acquired may never have reached the task.
            left += [hold for hold in self.used.pop().end_task(self, has_failed) if not hold.requester]
