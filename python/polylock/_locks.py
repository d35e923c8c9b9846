from __future__ import annotations

import inspect
import itertools
import weakref
from collections.abc import Callable, Iterable
from typing import Any, Protocol, TypeVar, cast

from . import _logs, _names, _native, _reports, _work
from ._calls import run, run_async
from ._election import Election
from ._guard import Duration
from ._hold import all_holds, within_jobs
from ._lock import Lock
from ._once import Once
from ._owner import Owner
from ._reports import Event, History, Statistics, Status

F = TypeVar("F", bound=Callable[..., Any])

_numbers = itertools.count()

closed: weakref.WeakSet[_native.Locks] = weakref.WeakSet()
"""The plugin for pytest opens these again for the next test."""


class _SqlAlchemyUrl(Protocol):
    def render_as_string(self, hide_password: bool) -> str: ...


def connect(
    url: str | _SqlAlchemyUrl,
    *,
    ttl: Duration | None = None,
    grace: Duration | None = None,
    max_hold: Duration | None = None,
    label: str | None = None,
    observer: Callable[[Event], object] | None = None,
) -> Locks:
    """Returns the locks of the server with this URL, such as `redis://127.0.0.1` or `postgres://app@db/app`.

    This does no I/O and starts no thread, so a module may call it when it is imported. Each process connects
    at its first use, also a child of `fork`. An option in the URL overrides the argument of the same name.

    Args:
        url: A text, or a URL of SQLAlchemy such as `engine.url`.
        ttl: How long a lock is held without a renewal, and so after its holder has died. Default: 30 s.
        grace: How much longer the server keeps a lost lock, so that work can stop. Default: a tenth of `ttl`.
        max_hold: A lock is lost after this time, so that hung code cannot keep it. Default: no limit.
        label: Tells people who holds a lock. Default: `host:pid`.
        observer: Gets an `Event` for each acquisition, busy answer, release, loss and job, on another thread.
    """
    # `str` would replace the password by stars.
    if not isinstance(url, str) and hasattr(url, "render_as_string"):
        url = url.render_as_string(hide_password=False)
    if observer is None:
        return Locks(_native.Locks(url, ttl, grace, max_hold, label, None))
    if not callable(observer) or inspect.iscoroutinefunction(observer):
        raise TypeError("`observer` must be a function, and not an async one")
    number = next(_numbers)
    native = _native.Locks(url, ttl, grace, max_hold, label, number)
    _logs.observers[number] = observer
    weakref.finalize(native, _logs.observers.pop, number).atexit = False
    return Locks(native)


class Locks:
    """The locks of one server. `connect` makes it, and all threads and event loops may share it."""

    def __init__(self, native: _native.Locks) -> None:
        self._native = native
        self._server = native if native.is_private else native.masked_url

    def lock(
        self,
        name: str,
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        shared: bool = False,
        max_hold: Duration | None = None,
        reentrant: bool = False,
    ) -> Lock:
        """Returns the lock with this name, for `with` or `async with`.

        Args:
            wait: Raise `Busy` if somebody else still has the lock after this time. Default: no limit.
            ttl: Replaces the `ttl` of `connect`.
            shared: Acquire it as a reader. Readers hold it together, but never together with a writer.
            max_hold: Replaces the `max_hold` of `connect`.
            reentrant: A thread or task that holds the lock gets it again at once, with the same token.
        """
        for argument, value in (("shared", shared), ("reentrant", reentrant)):
            if not isinstance(value, bool):
                raise TypeError(f"`{argument}` must be a bool, not {type(value).__name__}")
        native = _native.Lock(self._native, name, ttl, wait, max_hold)
        return Lock(self._server, native.reader() if shared else native, reentrant)

    def locked(
        self,
        name: str,
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        shared: bool = False,
        max_hold: Duration | None = None,
        reentrant: bool = False,
    ) -> Callable[[F], F]:
        """Returns a decorator that holds a lock during each call of a `def` or `async def`. See `lock`.

        A field of the name stands for an argument of the function, as in "orders/{order}" or "{user.id}".
        A call raises if the name differs between processes, or was seen with different arguments.
        """

        def lock(name: str) -> Lock:
            return self.lock(name, wait=wait, ttl=ttl, shared=shared, max_hold=max_hold, reentrant=reentrant)

        def decorator(work: F) -> F:
            _work.check(work)
            name_of = _names.of_lock(name, work) or (lambda *_, **__: name)
            return cast(F, _work.decorate(work, lambda *args, **kwargs: lock(name_of(*args, **kwargs))))

        lock(name)  # checks the arguments
        return decorator

    def semaphore(
        self,
        name: str,
        permits: int,
        *,
        take: int = 1,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        max_hold: Duration | None = None,
    ) -> Lock:
        """Returns a lock with this many `permits`, of which each guard holds `take`. See also `lock`."""
        return Lock(
            self._server, _native.Lock(self._native, name, ttl, wait, max_hold).semaphore(permits, take)
        )

    def lock_any(
        self,
        names: Iterable[str],
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        max_hold: Duration | None = None,
    ) -> Lock:
        """Returns a lock that takes whichever of up to 1,000 locks is free. See also `lock`.

        `Guard.name` tells which it is.
        """
        return Lock(self._server, _native.Lock.any(self._native, names, ttl, wait, max_hold))

    def once(
        self,
        name: str,
        *,
        per: Duration | None = None,
        schedule: str | None = None,
        key: str | None = None,
        time_zone: str | None = None,
        attempts: int | None = None,
        retry_after: Duration | None = None,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        max_hold: Duration | None = None,
    ) -> Once:
        """Returns a job that runs once on all workers together: a decorator, and a context manager.

        Args:
            per: Once in each period: a time below a day, "1d" or "7d".
            schedule: Once for each time of a cron expression, such as "0 9 * * 1-5".
            key: Once for this text, such as a version. The server remembers it for 100 days.
            time_zone: That of days and schedules, such as "Europe/Berlin". Default: that of the machine.
            attempts: Raise `TooManyAttempts` after so many starts for one time or key. Default: no limit.
            retry_after: The delay after a failure, on all workers. It doubles with each attempt.
            wait: Raise `Busy` if another worker still does the job after this time. Default: wait for it.
            ttl: Replaces the `ttl` of `connect`.
            max_hold: Replaces the `max_hold` of `connect`.
        """
        options: dict[str, Any] = {"per": per, "schedule": schedule, "key": key, "time_zone": time_zone}
        options |= {"attempts": attempts, "retry_after": retry_after}
        return Once(
            self._server, lambda name: _native.Lock(self._native, name, ttl, wait, max_hold), name, options
        )

    def election(self, name: str, *, ttl: Duration | None = None) -> Election:
        """Returns the election in which the holder of the lock with this name leads."""
        return Election(self._server, _native.Lock(self._native, name, ttl))

    def status(self, name: str) -> Status:
        """Returns who holds this lock, and who waits for it."""
        return _reports.status(run(self._named(name).status()))

    async def status_async(self, name: str) -> Status:
        """As `status`, for asyncio."""
        return _reports.status(await run_async(self._named(name).status()))

    def names(self, prefix: str = "") -> list[str]:
        """Returns the locks that are held or waited for, in order. This may read everything on the server."""
        return run(self._native.names(prefix))

    async def names_async(self, prefix: str = "") -> list[str]:
        """As `names`, for asyncio."""
        return await run_async(self._native.names(prefix))

    def jobs(self) -> list[str]:
        """Returns the names of all jobs. `history` describes each."""
        return run(self._native.jobs())

    async def jobs_async(self) -> list[str]:
        """As `jobs`, for asyncio."""
        return await run_async(self._native.jobs())

    def history(self, name: str) -> History:
        """Returns the last runs of this job, and when it is due again."""
        return _reports.history(run(self._named(name).history()))

    async def history_async(self, name: str) -> History:
        """As `history`, for asyncio."""
        return _reports.history(await run_async(self._named(name).history()))

    def pause(self, name: str, duration: Duration | None = None) -> None:
        """Keeps a job from starting on all workers, for this time or until `resume`. Its run goes on."""
        run(self._named(name).pause(duration))

    def resume(self, name: str) -> bool:
        """Ends the pause of a job. Returns `False` if it is not paused."""
        return run(self._named(name).resume())

    def forget(self, name: str, *, wait: Duration = 5) -> bool:
        """Removes a retired job from `jobs`, or returns `False`. Raises `Busy` if it runs on after `wait`."""
        return run(_native.Lock(self._native, name, None, wait).forget())

    def copy(self, name: str, target: Locks, *, wait: Duration = 5) -> bool:
        """Copies a job to another server. Returns `False` if that cannot raise the lock's tokens enough."""
        return run(_native.Lock(self._native, name, None, wait).copy_to(target._native))

    def statistics(self) -> Statistics:
        """Returns the counters of this process since its first use. This does no I/O."""
        return _reports.statistics(self._native.statistics())

    def close(self, wait: Duration = 0) -> list[str]:
        """Ends all locks and waits of this process, and disconnects. The interpreter does this when it exits.

        Each lock is renewed until its block ends, or for up to `wait`. A running job goes on undisturbed for
        so long, can take other locks, and is marked as done if it finishes. All other guards are told to stop
        at once, as after a loss.

        If waiting would block a running job, as in a signal handler on the job's thread, this returns an
        empty list at once, and the locks are closed in the background.

        Returns the names whose release the server did not confirm; those stay taken until their leases end.
        """
        call = self._close(wait, lambda owner: owner.is_on_this_thread)
        return run(call) if call else []

    async def close_async(self, wait: Duration = 0) -> list[str]:
        """As `close`, for asyncio."""
        call = self._close(wait, lambda owner: owner.is_current)
        return await run_async(call) if call else []

    def __repr__(self) -> str:
        return f"<polylock.Locks {self._native.masked_url}>"

    def _named(self, name: str) -> _native.Lock:
        return within_jobs(_native.Lock(self._native, name))

    def _close(self, wait: Duration, is_stalled: Callable[[Owner], bool]) -> _native.Call[list[str]] | None:
        closed.add(self._native)
        jobs = [hold.guard for hold in all_holds() if hold.guard and hold.is_job and is_stalled(hold.owner)]
        return self._native.close(wait, jobs)
