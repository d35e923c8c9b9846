"""Decides whether a request re-enters a lock, waits for it, or is a deadlock.

The rules are in the section "Ownership" of docs/python.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from functools import partial

from . import _native
from ._calls import ask, ask_async
from ._errors import Busy, Deadlock, Error, Unavailable
from ._hold import Hold, all_holds, inherited, latest, within_jobs
from ._logs import logger
from ._owner import running_loop
from ._waiting import green_library

Begin = Callable[[_native.Lock], "_native.Call[_native.Guard | None]"]

_OWN = "this thread or task holds it already; release it first, or use `lock(…, reentrant=True)`"
_OUTER = "the code that runs this event loop or `Context` holds it"
_STALLED = (
    "another task of this event loop holds it or is waiting for it, and `with` blocks that loop; "
    "use `async with`"
)


class Request:
    """One attempt of the calling code to acquire a lock."""

    is_reentrant = False
    is_job = False
    is_whole_task = False
    """Whether the task consists of nothing but this request."""

    _borrowed: _native.Guard | None = None
    _deadlock: Error | None = None
    _has_warned = False

    def __init__(self, server: Hashable, lock: _native.Lock, begin: Begin) -> None:
        self._lock, self._begin = within_jobs(lock), begin
        self.hold = Hold(server, lock)

    def run(self) -> Hold:
        guard = None
        try:
            guard = self._reenter() or ask(self._prepare(is_blocking=True), self._when_slow)
        except (Busy, Unavailable) as refusal:
            guard = self._after(refusal)
        finally:
            self._end(guard)
        return self.hold

    async def run_async(self) -> Hold:
        guard = None
        try:
            guard = self._reenter() or await ask_async(self._prepare(is_blocking=False), self._when_slow)
        except (Busy, Unavailable) as refusal:
            guard = self._after(refusal)
        finally:
            self._end(guard)
        return self.hold

    def _reenter(self) -> _native.Guard | None:
        """Re-enters an existing claim if every user of that claim is the caller or a block around it."""
        if not self.is_reentrant:
            return None
        hold = self.hold
        peers = [(it, it.guard) for it in hold.peers(hold.name) if it.guard]
        foreign = {guard.token for it, guard in peers if not self._is_inside(it)}
        for outer, guard in peers:
            if guard.token not in foreign and not outer.is_job and outer.part >= hold.part:
                hold.part, hold.is_reader, hold.is_borrowed = outer.part, outer.is_reader, True
                return guard.share()
        return None

    def _is_inside(self, outer: Hold) -> bool:
        if outer.owner.is_current:
            return outer.owner.task is not None or outer.requester is self.hold.requester
        return outer.encloses_caller and not self.hold.owner.task

    def _prepare(self, is_blocking: bool) -> Callable[[], _native.Call[_native.Guard | None]]:
        """Returns a function that sends the request, with `wait=0` if waiting could not succeed."""
        self._borrowed = self._share_of_outer_reader()
        if not self._borrowed and self._lock.wait != 0:
            self._deadlock = self._find_deadlock(is_blocking)
        # A job that is done needs no lock, and only the server knows whether it is.
        if self._deadlock and not self.is_job:
            raise self._deadlock
        return partial(self._begin, self._lock.with_wait(0 if self._borrowed or self._deadlock else None))

    def _after(self, refusal: Error) -> _native.Guard:
        if self._borrowed and self._borrowed.held:
            self.hold.is_borrowed = True
            return self._borrowed
        if self._deadlock and isinstance(refusal, Busy):
            raise self._deadlock from None
        raise refusal

    def _end(self, guard: _native.Guard | None) -> None:
        # A traceback may keep this request alive, and must not keep the outer reader's claim with it.
        self._borrowed = self._deadlock = None
        self.hold.grant(guard)

    def _share_of_outer_reader(self) -> _native.Guard | None:
        """Shares the claim of an enclosing reader, if there is one.

        A nested reader must not queue behind a writer, because that writer waits for the outer reader.
        """
        hold = self.hold
        if not hold.is_reader:
            return None
        own = [it for it in hold.peers(hold.name) if it.owner.is_current]
        # A borrowed claim is not passed on again, or a chain of tasks could keep the writer out for ever.
        for outer in own + [it for it in inherited() if not it.is_borrowed]:
            is_same_lock = (outer.server, outer.name) == (hold.server, hold.name)
            if is_same_lock and outer.is_reader and outer.guard and outer.is_held:
                return outer.guard.share()
        return None

    def _find_deadlock(self, is_blocking: bool) -> Error | None:
        """Returns an error if none of the requested locks can become free. Warns if that is unclear."""
        stalled = self._stalled_holds() if is_blocking else []
        is_certain = True
        for name in self._lock.names:
            if not (peers := self.hold.peers(name)) and not stalled:
                return None
            if name == self.hold.name and self._waits_behind_own_thread(peers):
                self._warn("a signal handler has interrupted this thread's wait for it, and must pass `wait`")
            near = [it for it in peers if it.is_held and it.owner.is_on_this_thread]
            near += [it for it in stalled if it.name == name]
            if self._fits_beside(near):
                return None
            stuck = {it: cause for it in near if (cause := self._why_stuck(it, is_blocking))}
            is_certain = is_certain and not self._fits_beside(list(stuck))
        if not is_certain:
            self._warn("this thread or task has acquired it, so it must be released elsewhere")
            return None
        cause = stuck.popitem()[1]
        if self._lock.wait is not None:
            return Busy(f"the lock {name!r} is busy: {cause}")
        return Deadlock(f"waiting for the lock {name!r} would never end: {cause}")

    def _waits_behind_own_thread(self, peers: list[Hold]) -> bool:
        """Whether this thread is already in a wait that cannot resume. A greenlet's wait can."""
        waits = [it for it in peers if it.is_pending and it.owner.is_on_this_thread]
        return bool(waits) and not self._fits_beside(waits) and not green_library()

    def _stalled_holds(self) -> list[Hold]:
        """Returns the holds of this event loop's other tasks, which cannot run during a blocking wait."""
        if not (loop := running_loop()):
            return []
        return [
            it
            for it in all_holds()
            if (task := it.owner.running_task) and task.get_loop() is loop and not it.owner.is_current
            if it.server == self.hold.server and (it.is_pending or it.is_held)
        ]

    def _fits_beside(self, holds: list[Hold]) -> bool:
        claims = {it.guard.token if it.guard else it: it.part for it in holds}
        return sum(claims.values()) + self.hold.part <= 1

    def _why_stuck(self, other: Hold, is_blocking: bool) -> str | None:
        if not (other.needs_its_owner or self._keeps_block_open(other, is_blocking)):
            return None
        if other.owner.is_current:
            return _OWN
        if other.owner.task:
            return _STALLED
        # If the event loop runs other code, that code could cancel the wait and let the outer block end.
        stops_thread = is_blocking or (self.is_whole_task and len(asyncio.all_tasks()) == 1)
        return _OUTER if stops_thread and other.encloses_caller else None

    def _keeps_block_open(self, other: Hold, is_blocking: bool) -> bool:
        """Whether a block in a generator or on an `ExitStack` cannot end while its owner is waiting."""
        block = other.movable_block
        if not block or other.is_block_guard_kept:
            return False
        if block.is_nested_in_with or (block.is_async and is_blocking):
            return True
        return block.shares_stack_with(self.hold.movable_block)

    def _when_slow(self) -> None:
        """Warns if the holder may be another part of the same request, or may have been forgotten."""
        holder = latest(self.hold.server, self._lock.name)
        if holder is None or self._lock.wait is not None:
            return
        is_nested = self.is_reentrant or (self.hold.is_reader and holder.is_reader) or holder in inherited()
        is_left_over = not (holder.owner.running_task or holder.is_in_block or holder.owner.is_elsewhere)
        if is_nested or is_left_over or holder.requester:
            self._warn("another thread or task of this process has acquired it, and must release it")

    def _warn(self, reason: str) -> None:
        if self._lock.wait is None and not self._has_warned:
            self._has_warned = True
            logger.warning("waiting for the lock %r: %s, or this wait never ends", self._lock.name, reason)
