"""Keeps what `Lock.acquire` has acquired, and finds the acquisition that `Lock.release` means."""

from __future__ import annotations

import asyncio
import weakref
from contextvars import Context, ContextVar
from typing import Any

from ._errors import Error
from ._hold import Hold, inherited
from ._owner import current_task

_refused: ContextVar[weakref.ref[Acquired] | None] = ContextVar("polylock.refused", default=None)
"""Where the last `acquire` of this context has failed, if it has."""

_requesters: weakref.WeakKeyDictionary[asyncio.Task[Any], Requester] = weakref.WeakKeyDictionary()


class Acquired:
    """The acquisitions of one `Lock` object. Each is kept for as long as `Lock.release` could reach it."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._holds: dict[Hold, tuple[Requester | None, object]] = {}
        """Has each hold's task, and a weak reference that drops the hold when its thread or loop is gone."""

    def begin(self, task: Requester | None) -> None:
        """Notes an attempt. Unless `add` follows, a `release` in its `finally` must not free a rival."""
        own = self._own(task)
        for hold in list(self._holds):
            # Another owner may still call `release`, and must learn of a loss then.
            if not hold.is_open or (not hold.is_held and hold in own):
                self._holds.pop(hold, None)
        if task:
            task.refused.add(self)
        else:
            _refused.set(weakref.ref(self))

    def add(self, hold: Hold, task: Requester | None) -> None:
        acquired, added = weakref.ref(self), weakref.ref(hold)

        def drop(_: object) -> None:
            if (still_acquired := acquired()) and (abandoned := added()):
                still_acquired._holds.pop(abandoned, None)

        if task is None:
            _refused.set(None)
            self._holds[hold] = None, weakref.ref(hold.owner.home(), drop)
        elif loop := task.loop():
            task.refused.discard(self)
            task.used.add(self)
            self._holds[hold] = task, weakref.ref(loop, drop) if hold.requester else None
            if task.has_failed:
                self.drop_all_of(task)

    def expect_release(self, task: Requester, releaser: object) -> None:
        """While `releaser` lives, a helper may release for the task, even if that waits or has failed."""
        for hold in self._own(task):
            hold.releaser = weakref.ref(releaser)

    def drop_all_of(self, task: Requester) -> None:
        for hold in self._own(task):
            if releaser := hold.releaser and hold.releaser():
                weakref.finalize(releaser, self._holds.pop, hold, None).atexit = False
            else:
                self._holds.pop(hold, None)

    def take_own(self, task: Requester | None) -> Hold | None:
        """Removes the caller's last acquisition, if it has any."""
        own = self._own(task)
        own = [hold for hold in own if hold.is_open] or own
        if task and task is not Requester.current():
            # A task can pass the same method to several helpers that work independently.
            own = [hold for hold in own if hold.owner.is_current] or own
            if len({it.name for it in own}) > 1 and not own[-1].owner.is_current:
                raise self._unclear()
        return self._take(own[-1]) if own else None

    def take_left_over(self, task: Requester | None) -> Hold:
        """Removes the acquisition that an earlier hook or call has left, if no other one can be meant."""
        is_refused = self in task.refused if task else _refused.get() == weakref.ref(self)
        holds = {hold: its_task for hold, (its_task, _) in self._holds.copy().items() if hold.is_open}
        left = [hold for hold, its_task in holds.items() if _is_left_to_caller(hold, its_task)]
        if is_refused or not left:
            raise Error(
                f"this thread or task has not acquired {self._name!r} through this object; to release a "
                "lock from elsewhere, call `guard.release()` on the guard that `acquire` returns"
            )
        if passed_on := [hold for hold in inherited() if hold in left]:
            return self._take(passed_on[-1])
        if len({(hold.name, hold.guard.token) for hold in holds if hold.guard}) > 1:
            raise self._unclear()
        return self._take(left[-1])

    def _own(self, task: Requester | None) -> list[Hold]:
        holds = [hold for hold, (its_task, _) in self._holds.copy().items() if its_task is task]
        # A guard that another owner has entered with `with` belongs to that owner.
        if task:
            return [hold for hold in holds if hold.requester or hold.owner.task == task.task]
        return [hold for hold in holds if hold.owner.is_current]

    def _take(self, hold: Hold) -> Hold:
        self._holds.pop(hold, None)
        return hold

    def _unclear(self) -> Error:
        return Error(
            f"{self._name!r} was acquired several times through this object, and it is unclear which "
            "acquisition to release; call `guard.release()` on the guard that `acquire` returns"
        )


def _is_left_to_caller(hold: Hold, task: Requester | None) -> bool:
    if hold.is_in_block or hold.owner.running_task:
        return False
    if task and (running := task.task()) and not running.done():
        return hold.owner.is_current or (hold in inherited() and hold.owner.is_at_home)
    return task is not None or hold.owner.is_at_home


class Requester:
    """A task that uses `acquire` or `release`, either itself or through a helper such as `to_thread`."""

    has_failed = False

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self.task, self.loop = weakref.ref(task), weakref.ref(task.get_loop())
        self.used: weakref.WeakSet[Acquired] = weakref.WeakSet()
        self.refused: weakref.WeakSet[Acquired] = weakref.WeakSet()
        task.add_done_callback(self._end, context=Context())

    @staticmethod
    def current() -> Requester | None:
        task = current_task()
        return (_requesters.get(task) or _requesters.setdefault(task, Requester(task))) if task else None

    def _end(self, task: asyncio.Task[Any]) -> None:
        # `task.exception()` would keep asyncio from logging an exception that nobody has retrieved.
        self.has_failed = task.cancelled() or getattr(task, "_exception", None) is not None
        while self.has_failed and self.used:
            self.used.pop().drop_all_of(self)
