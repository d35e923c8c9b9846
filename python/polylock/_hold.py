"""Tracks each acquisition of a lock from request to release, and indexes the process's acquisitions."""

from __future__ import annotations

import asyncio
import contextlib
import warnings
import weakref
from collections.abc import Callable, Hashable, Iterable
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from . import _native
from ._calls import ask, run_async
from ._errors import Error, LockLost
from ._frames import MovableBlock
from ._logs import logger
from ._loss_watch import LossWatch
from ._owner import Owner
from ._statement import Statement
from ._waiting import green_library

K = TypeVar("K")

_MAX_INHERITED = 16
"""How many holds a child context inherits, besides jobs. The limit keeps thousands of held locks cheap."""


class Hold:
    """One acquisition of a lock. The lock is released when the hold is garbage collected."""

    guard: _native.Guard | None = None
    """`None` before the grant, and for a job that is done."""
    is_pending = True
    is_in_block = False
    """Whether the hold belongs to a `with` block that no other thread or task can take over."""
    movable_block: MovableBlock | None = None
    block_guard: weakref.ref[object] | None = None
    """The guard that `__enter__` has returned."""
    has_refused_rival = False
    """Whether an `acquire` on the same `Lock` object has failed while this was held."""
    is_paused = False
    """Whether the block has called `Lock.release`. Its exit then releases any later `acquire` instead."""
    is_borrowed = False
    """Whether it shares the claim of an outer hold."""
    is_discarded = False
    """Whether it is certain that no code has received its guard, or ever will."""
    requester: object = None
    """The task that has passed `acquire` to a helper such as `to_thread`. `owner` is then that helper."""
    returned_guard: weakref.ref[object] | None = None
    """The guard that `acquire` has returned, until a `with` block takes over the hold."""
    releaser: weakref.ref[object] | None = None
    """This reference is alive while a `Lock.release` that was passed to a helper may still run."""

    def __init__(self, server: Hashable, lock: _native.Lock) -> None:
        self.server, self.part, self.is_reader = server, lock.part, lock.is_reader
        self.name = lock.name if len(lock.names) == 1 else None
        """`None` while `lock_any` has not chosen."""
        self.owner = Owner()
        self._blocks: dict[Statement, _Block] = {}
        self.endings: list[None] = []
        """Has an entry for each block that may be the lock's last. No new block may begin then."""
        self._register()

    @property
    def is_open(self) -> bool:
        """Whether the lock is still being requested, or has been granted and not yet released."""
        return self.guard.is_open if self.guard else self.is_pending

    @property
    def is_held(self) -> bool:
        return self.guard is not None and self.guard.held

    @property
    def is_job(self) -> bool:
        return self.guard is not None and self.guard.attempt > 0

    @property
    def is_guard_dropped(self) -> bool:
        return self.returned_guard is not None and self.returned_guard() is None

    @property
    def is_block_guard_kept(self) -> bool:
        return self.block_guard is not None and self.block_guard() is not None

    @property
    def expects_release(self) -> bool:
        return self.releaser is not None and self.releaser() is not None

    @property
    def needs_its_owner(self) -> bool:
        """Whether only the owner can end this hold, so that blocking the owner keeps the lock taken."""
        if self.expects_release:
            return False
        return self.is_pending or self.is_in_block or (self.is_guard_dropped and not self.requester)

    @property
    def encloses_caller(self) -> bool:
        """Whether the current code was called from inside this hold's blocking `with` block."""
        owner = self.owner
        return self.is_in_block and not owner.task and owner.is_on_this_thread and self in inherited()

    def grant(self, guard: _native.Guard | None) -> None:
        self.guard, self.is_pending = guard, False
        if guard:
            if self.name is None:
                self.name = guard.name
                self._register()
            if not self.is_borrowed:
                _latest[self.server, self.name] = self
            self._pass_on()

    def move_to_caller(self) -> None:
        self.requester = self.returned_guard = self.movable_block = None
        if not self.owner.is_current:
            self.owner = Owner()
            self._register()
            self._pass_on()

    def peers(self, name: str | None) -> list[Hold]:
        """Returns the other holds of this lock that belong to the owner's task, or to its thread."""
        owner = self.owner
        if name == self.name and not owner.task and len(self._peers) == 1 and self._peers[0]() is self:
            return []
        groups = [_peers.get((owner.thread, task, self.server, name), ()) for task in {owner.task, None}]
        return [it for group in groups for it in _open(group) if it is not self and it._peers is group]

    def _register(self) -> None:
        # Only the owner's thread changes this entry. That avoids a mutex, which a forked child could inherit
        # in the locked state.
        key = self.owner.thread, self.owner.task, self.server, self.name
        self._peers: _Peers = _peers.setdefault(key, _Peers())
        if self._peers:
            self._peers[:] = [weakref.ref(it) for it in _open(self._peers) if it is not self]
        self._peers.append(weakref.ref(self))

    def _pass_on(self) -> None:
        holds = [*inherited(), self]
        if len(holds) > _MAX_INHERITED:
            holds[:-_MAX_INHERITED] = [hold for hold in holds[:-_MAX_INHERITED] if hold.is_job]
        _inherited.set(tuple(map(weakref.ref, holds)))

    def enter(self, statement: Statement) -> None:
        """Opens a block of the current owner."""
        self.is_in_block = statement.stays_with_owner
        self._blocks[statement] = _Block(statement, self.owner, self._peers, self.movable_block)

    def open_blocks(self) -> list[_Block]:
        """Returns the blocks that can still end, the oldest first."""
        return [it for it in self._blocks.copy().values() if it.statement.closer() is not None]

    def stall(self, is_stalled: Callable[[Owner], bool]) -> bool:
        """Returns whether `close` stalls a plain `with` block. If so, `close` will wait for the others."""
        blocks = self.open_blocks()
        # Greenlets can share a thread, but only the current one is stalled.
        stalled = [it for it in blocks if is_stalled(it.owner) if it.owner.is_current or not green_library()]
        if not self.guard or self.is_job or not any(it.is_plain for it in stalled):
            return False
        with contextlib.suppress(LockLost):
            for other in set(blocks).difference(stalled):
                other.share = self.guard.share()
        return True

    def cancel_task_on_loss(self, statement: Statement) -> None:
        if self.guard and (task := asyncio.current_task()):
            self._blocks[statement].watch = LossWatch(task, self.guard)

    def leave(self, statement: Statement, error: BaseException | None) -> None:
        """Ends a block, and releases the lock if it was the last. `error` is the block's exception."""
        block = self._blocks.get(statement) or self._manual_block()
        try:
            ask(lambda: self._end(block, error))
        except Error as problem:
            if self._must_raise(problem, error):
                raise

    async def leave_async(self, statement: Statement, error: BaseException | None) -> None:
        block = self._blocks.get(statement) or self._manual_block()
        loss = block.watch.stop() if block and block.watch else None
        try:
            if call := self._end(block, error):
                await run_async(call)
        except Error as problem:
            if self._must_raise(problem, error):
                raise
        if loss and isinstance(error, asyncio.CancelledError):
            raise loss from error

    def _manual_block(self) -> _Block | None:
        """Returns the block that ends if the program calls `__exit__` itself, with a new statement."""
        blocks = reversed(self._blocks.copy().values())
        return max(blocks, key=lambda it: (it.statement.is_manual, it.owner.is_current), default=None)

    def _end(self, block: _Block | None, error: BaseException | None) -> _native.Call[None] | None:
        if (guard := self.guard) is None:
            return None
        is_lost = guard.is_lost  # once this block is removed, another one may release the guard
        if block:
            self._blocks.pop(block.statement, None)
            block.share = None
        if guard.is_open and not guard.attempt and (last := self._block_that_keeps_the_lock()):
            self.owner, self._peers, self.movable_block = last.owner, last.peers, last.movable_block
            self.is_in_block = last.statement.stays_with_owner
        elif call := (guard.release() if error is None else guard.fail(not isinstance(error, Exception))):
            return call
        if is_lost:
            guard.check()
        return None

    def _end_dropped(self, statement: Statement, closer: object) -> None:
        """Ends a block whose closer has died. Any release continues in the background."""
        if block := self._blocks.get(statement):
            with contextlib.suppress(LockLost):
                self._end(block, None)

    def _block_that_keeps_the_lock(self) -> _Block | None:
        """Returns the newest open block, which now ends if its closer dies. Otherwise adds to `endings`.

        A thread that enters a block adds it first, and reads `endings` afterwards. So either that thread
        sees the entry, or the second look here sees its block. That avoids a mutex.
        """
        if not (block := self._watch_newest() if self._blocks else None):
            self.endings.append(None)
            if block := self._watch_newest() if self._blocks else None:
                self.endings.pop()
        return block

    def _watch_newest(self) -> _Block | None:
        for statement, block in reversed(self._blocks.copy().items()):
            if (closer := statement.closer()) is not None:
                statement.closer = weakref.ref(closer, partial(self._end_dropped, statement))
                return block
        return None

    def _must_raise(self, problem: Error, error: BaseException | None) -> bool:
        """Whether to raise an error of the release, which must never hide the block's own exception."""
        if isinstance(problem, LockLost):
            return error is None
        # A failed release does not invalidate the work. A job's caller must be told, however, because a job
        # that is not recorded as done runs again.
        if error is None and self.is_job:
            return True
        logger.warning("%s; the release goes on in the background", problem)
        return False

    def __del__(self) -> None:
        if self.guard and self.guard.held:
            text = f"the lock {self.guard.name!r} is released because no code can release it any more"
            warnings.warn(f"{text}; keep the guard or the lock in a variable", RuntimeWarning, stacklevel=2)


def inherited() -> list[Hold]:
    """Returns the holds of the current code, and of the code from which it has inherited its context."""
    return _open(_inherited.get())


def all_holds() -> set[Hold]:
    """Returns the open holds of this process."""
    return {hold for group in _peers.valuerefs() for hold in _open(group() or ())}


def latest(server: Hashable, name: str) -> Hold | None:
    """Returns this process's most recent hold of the lock, unless that hold has ended."""
    hold = _latest.get((server, name))
    return hold if hold and hold.is_held else None


def take_interchangeable(table: dict[K, Any], holds: dict[K, Hold], candidates: list[K]) -> Hold | None:
    """Removes the oldest candidate from `table` if all `holds` are alike, as the permits of a semaphore are.

    The candidates' guards must be gone, so that no code can notice which of them ends. Other threads may be
    taking from `table` at the same time.
    """
    if len({(hold.name, hold.guard is None) for hold in holds.values()}) > 1:
        return None
    # If a hold has ended, the caller may be its owner, and must not release a valid hold instead.
    if any(hold.guard and not hold.is_held and key in table for key, hold in holds.items()):
        return None
    for key in candidates:
        with contextlib.suppress(KeyError):
            del table[key]
            return holds[key]
    return None


def within_jobs(lock: _native.Lock) -> _native.Lock:
    """Lets the work of a running job use this lock while `close` waits for that job."""
    for hold in inherited():
        if hold.guard and hold.is_job:
            lock = lock.within(hold.guard)
    return lock


def _open(holds: Iterable[weakref.ref[Hold]]) -> list[Hold]:
    return [hold for known in tuple(holds) if (hold := known()) and hold.is_open]


@dataclass(eq=False, slots=True)
class _Block:
    """An open `with` block, and the ownership that its hold returns to when the later blocks have ended."""

    statement: Statement
    owner: Owner
    peers: _Peers
    movable_block: MovableBlock | None
    watch: LossWatch | None = None
    """Only an `async with` block has one."""
    share: _native.Guard | None = None
    """Another guard of the lock, which makes `close` wait for this block."""

    @property
    def is_plain(self) -> bool:
        """Whether this is a blocking `with` statement, directly or through `@contextmanager` functions."""
        is_nested = self.movable_block is not None and self.movable_block.is_nested_in_with
        return not self.watch and (self.statement.stays_with_owner or is_nested)


class _Peers(list[weakref.ref[Hold]]):
    """The holds of one task or thread on one lock. They keep this list alive."""


_peers: weakref.WeakValueDictionary[Hashable, _Peers] = weakref.WeakValueDictionary()
_latest: weakref.WeakValueDictionary[Hashable, Hold] = weakref.WeakValueDictionary()
_inherited: ContextVar[tuple[weakref.ref[Hold], ...]] = ContextVar("polylock.holds", default=())
