"""Records the acquisitions of `Lock.acquire`, and decides which of them `Lock.release` ends.

An acquisition outlives its thread or task, even a failed one. Other code that has the `Lock` object may be
working under it, and nothing distinguishes that from a lock that was forgotten. The exception is a guard
that a failed `gather` has discarded, because no code can have received it.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import weakref
from collections.abc import Callable, Iterator
from contextvars import Context, ContextVar
from dataclasses import dataclass
from typing import Any

from ._errors import Error, contexts
from ._hold import Hold, inherited, take_interchangeable
from ._logs import logger
from ._owner import current_task

_last_attempt: ContextVar[_Attempt | None] = ContextVar("polylock.attempt", default=None)
_requesters: weakref.WeakKeyDictionary[asyncio.Task[Any], Requester] = weakref.WeakKeyDictionary()


@dataclass(eq=False)
class _Attempt:
    """One call of `acquire`. If it fails, a `release` in its `finally` must not free another holder."""

    acquired: weakref.ref[Acquired]
    task: Requester | None
    is_refused: bool = True


class Acquired:
    """The acquisitions of one `Lock` object."""

    _has_refused = False
    _has_warned = False

    def __init__(self, name: str) -> None:
        self._name = name
        self._holds: dict[Hold, Requester | None] = {}

    @contextlib.contextmanager
    def attempt(self, task: Requester | None, is_helper: bool) -> Iterator[Callable[[Hold], None]]:
        """Yields a function that records the acquisition."""
        self._forget_ended(task)
        earlier, attempt = _last_attempt.get(), _Attempt(weakref.ref(self), task)
        _last_attempt.set(attempt)
        if task and is_helper:
            task.refused.add(self)
        try:
            yield lambda hold: self._add(hold, task)
        except BaseException as error:
            # Store an ID instead of a reference, so that the exception can still be pickled.
            vars(error)["_polylock_refused_by"] = id(self)
            self._has_refused = True
            for hold in self._holds.copy():
                hold.has_refused_rival = True
            raise
        attempt.is_refused = False
        # Clear an inherited refusal too, because the refused caller may have started this task to retry.
        if earlier and earlier.acquired() is self:
            earlier.is_refused = False

    def expect_release(self, task: Requester, releaser: object) -> frozenset[Hold]:
        """Returns the task's holds, and notes that a helper may release them while `releaser` lives."""
        own = frozenset(self._own(task))
        for hold in own:
            hold.releaser = weakref.ref(releaser)
        return own

    def watch(self, hold: Hold, guard: object) -> None:
        """Tracks the guard that `acquire` returns, without keeping the guard or the lock alive."""
        known = weakref.ref(self)

        def when_dropped(_: object) -> None:
            if acquired := known():
                acquired.check_abandoned()

        hold.returned_guard = weakref.ref(guard, when_dropped if hold.requester else None)

    def discard(self, hold: Hold) -> None:
        """Notes that no code can receive the hold's guard."""
        hold.is_discarded = True
        self.check_abandoned()

    def check_abandoned(self) -> None:
        """Releases the holds whose guard never reached a task that has ended. Warns if that is unclear."""
        for hold, task in self._holds.copy().items():
            # A running task may still call `release` to clean up, which must not free an earlier hold.
            if not (task and task.has_ended and hold.requester and hold.guard and hold.is_held):
                continue
            if hold.is_discarded:
                hold.guard.release()
            elif hold.is_guard_dropped and not hold.expects_release and not self._has_warned:
                self._has_warned = True
                logger.warning(
                    "the lock %r stays held until you call `lock.release()`, although the task that asked "
                    "for it has ended and may never have received its guard; to limit a wait, pass `wait` "
                    "instead of cancelling the call, and to hold the lock on purpose, keep its guard",
                    hold.name,
                )

    def take_own(self, task: Requester | None, expected: frozenset[Hold] = frozenset()) -> Hold | None:
        """Removes and returns the caller's last acquisition, or returns `None` if it has none.

        If the task has passed this call to a helper that runs no other code, `expected` contains the holds
        that the task had at that time.
        """
        own = self._own(task)
        own = [hold for hold in own if hold.is_open] or own
        if task and task is not Requester.current():
            # A task can pass the same method to several helpers that work independently.
            of_helper = [hold for hold in own if hold.owner.is_current]
            if of_helper or (self._is_refused_here(task) and self in task.refused):
                own = of_helper
            elif len({hold.name for hold in own}) > 1 and not expected.issuperset(own):
                raise self._unclear()
        return self._take(own[-1]) if own else None

    def take_left_over(self, task: Requester | None) -> Hold:
        """Removes and returns the acquisition of an earlier hook or call. Raises if it is ambiguous."""
        holds = {hold: its_task for hold, its_task in self._holds.copy().items() if hold.is_open}
        holds = {hold: its_task for hold, its_task in holds.items() if hold.owner.is_of_this_request} or holds
        left = [hold for hold, its_task in holds.items() if _is_left_to_caller(hold, its_task)]
        if not left or self._is_refused_here(task) or (task and self in task.refused):
            raise Error(
                f"this thread or task has not acquired {self._name!r} through this object; to release a "
                "lock from elsewhere, call `guard.release()` on the guard that `acquire` returns. Within one "
                "request of FastAPI, you can also upgrade AnyIO to 4.14 or later"
            )
        if passed_on := [hold for hold in inherited() if hold in left]:
            return self._take(passed_on[-1])
        # In a new context on a shared thread, we cannot tell a refused request's hook from the holder's.
        may_be_rival = self._has_refused and not holds[left[-1]] and not left[-1].owner.is_of_this_request
        if not may_be_rival and len({(hold.name, hold.guard.token) for hold in holds if hold.guard}) <= 1:
            return self._take(left[-1])
        may_choose = all(it.is_guard_dropped and not self._may_be_refused(task, it, holds[it]) for it in left)
        if may_choose and (taken := take_interchangeable(self._holds, {it: it for it in holds}, left)):
            return taken
        raise self._unclear()

    def _may_be_refused(self, task: Requester | None, hold: Hold, its_task: Requester | None) -> bool:
        """Whether the caller may be the hook of a refused request, which must not free another's permit."""
        if not its_task or self._is_handling_refusal():
            return self._has_refused
        # Within one event loop, a task awaits the task that acquires for it, and so learns of a refusal.
        return hold.has_refused_rival and not (task and task.loop() is its_task.loop())

    def _is_handling_refusal(self) -> bool:
        """Whether the caller is in an `except` or `finally` block because `acquire` has failed."""
        return any(vars(it).get("_polylock_refused_by") == id(self) for it in contexts(sys.exc_info()[1]))

    def _add(self, hold: Hold, task: Requester | None) -> None:
        self._holds[hold] = task
        if task:
            task.refused.discard(self)
            task.used.add(self)

    def _forget_ended(self, task: Requester | None) -> None:
        own = self._own(task)
        for hold in self._holds.copy():
            # Another owner may still call `release`, and must learn of a loss then.
            if not hold.is_open or (not hold.is_held and hold in own):
                self._holds.pop(hold, None)

    def _is_refused_here(self, task: Requester | None) -> bool:
        last = _last_attempt.get()
        return last is not None and last.is_refused and last.acquired() is self and last.task is task

    def _own(self, task: Requester | None) -> list[Hold]:
        holds = self._holds.copy().items()
        if task:
            return [hold for hold, its_task in holds if _belongs_to(task, hold, its_task)]
        return [hold for hold, its_task in holds if not its_task and hold.owner.is_current]

    def _take(self, hold: Hold) -> Hold:
        self._holds.pop(hold, None)
        return hold

    def _unclear(self) -> Error:
        return Error(
            f"{self._name!r} was requested several times through this object, and it is unclear which "
            "acquisition to release; call `guard.release()` on the guard that `acquire` returns"
        )


def _belongs_to(task: Requester, hold: Hold, its_task: Requester | None) -> bool:
    # A guard that another owner has entered with `with` belongs to that owner.
    if not hold.requester:
        return its_task is task and hold.owner.task == task.task
    # Under a task factory, a helper task can run other code too, so it owns the hold until it ends.
    return hold.owner.task == task.task if hold.owner.running_task else its_task is task


def _is_left_to_caller(hold: Hold, task: Requester | None) -> bool:
    if hold.is_in_block or hold.owner.running_task:
        return False
    has_entered_guard = hold.returned_guard is None
    if has_entered_guard and hold.owner.is_elsewhere:
        return False
    if hold.owner.is_in_anyio and not hold.owner.task:
        if hold.owner.is_context_in_use:
            return hold.owner.is_on_this_thread
        if hold.owner.is_of_unknown_request and (has_entered_guard or not task):
            return False
    if hold.owner.running_request:
        return hold.owner.is_of_this_request
    if task and (running := task.task()) and not running.done():
        return hold.owner.is_current or (hold in inherited() and hold.owner.is_at_home)
    return task is not None or not hold.owner.is_elsewhere


class Requester:
    """A task that uses `acquire` or `release`, either itself or through a helper such as `to_thread`."""

    has_ended = False

    def __init__(self, task: asyncio.Task[Any]) -> None:
        self.task, self.loop = weakref.ref(task), weakref.ref(task.get_loop())
        self.refused: weakref.WeakSet[Acquired] = weakref.WeakSet()
        """The locks that a helper has failed to acquire, which the task's own context cannot show."""
        self.used: weakref.WeakSet[Acquired] = weakref.WeakSet()
        task.add_done_callback(self._end, context=Context())

    @staticmethod
    def current() -> Requester | None:
        task = current_task()
        return (_requesters.get(task) or _requesters.setdefault(task, Requester(task))) if task else None

    def _end(self, _: object) -> None:
        self.has_ended = True
        # Unlike iteration, `pop` is safe while a helper thread adds to the set.
        with contextlib.suppress(KeyError):
            while True:
                self.used.pop().check_abandoned()
