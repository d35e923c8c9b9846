from __future__ import annotations

import atexit

from . import _logs, _native
from ._calls import run, run_async
from ._election import Election
from ._guard import Duration
from ._lock import Lock
from ._once import Once


def connect(
    url: str,
    *,
    ttl: Duration | None = None,
    grace: Duration | None = None,
    max_hold: Duration | None = None,
    label: str | None = None,
) -> Locks:
    """Returns the locks of the server with this URL, such as `redis://127.0.0.1` or `postgres://app@db/app`.

    This does no I/O and starts no thread, so a module may call it when it is imported. Each process connects
    at its first use, also a child of `fork`. An option in the URL overrides the argument of the same name.

    Args:
        ttl: How long a lock is held without a renewal, and so after its holder has died. Default: 30 s.
        grace: How much longer the server keeps a lost lock, so that work can stop. Default: a tenth of `ttl`.
        max_hold: A lock is lost after this time, so that hung code cannot keep it. Default: no limit.
        label: Tells people who holds a lock. Default: `host:pid`.
    """
    return Locks(_native.Locks(url, ttl, grace, max_hold, label))


class Locks:
    """The locks of one server. `connect` makes it, and all threads and event loops may share it."""

    __slots__ = ("_native",)

    def __init__(self, native: _native.Locks) -> None:
        self._native = native

    def lock(
        self, name: str, *, wait: Duration | None = None, ttl: Duration | None = None, shared: bool = False
    ) -> Lock:
        """Returns the lock with this name, for `with` or `async with`.

        Args:
            wait: Raise `Busy` if somebody else still has the lock after this time. Default: no limit.
            ttl: Replaces the `ttl` of `connect`.
            shared: Acquire it as a reader. Readers hold it together, but never together with a writer.
        """
        if not isinstance(shared, bool):
            raise TypeError(f"`shared` must be a bool, not {type(shared).__name__}")
        native = _native.Lock(self._native, name, ttl, wait)
        return Lock(native.reader() if shared else native)

    def semaphore(
        self,
        name: str,
        permits: int,
        *,
        take: int = 1,
        wait: Duration | None = None,
        ttl: Duration | None = None,
    ) -> Lock:
        """Returns a lock with this many `permits`, of which each guard holds `take`. See also `lock`."""
        return Lock(_native.Lock(self._native, name, ttl, wait).semaphore(permits, take))

    def once(
        self,
        name: str,
        *,
        per: Duration | None = None,
        schedule: str | None = None,
        key: str | None = None,
        time_zone: str | None = None,
        attempts: int | None = None,
        wait: Duration | None = None,
        ttl: Duration | None = None,
    ) -> Once:
        """Returns a job that runs once on all workers together: a decorator, and a context manager.

        Args:
            per: Once in each period: a time below a day, "1d" or "7d".
            schedule: Once for each time of a cron expression, such as "0 9 * * 1-5".
            key: Once for this text, such as a version. The server remembers it for 100 days.
            time_zone: That of days and schedules, such as "Europe/Berlin". Default: that of the machine.
            attempts: Raise `TooManyAttempts` after so many starts for one time or key. Default: no limit.
            wait: Raise `Busy` if another worker still does the job after this time. Default: wait for it.
            ttl: Replaces the `ttl` of `connect`.
        """
        lock = _native.Lock(self._native, name, ttl, wait)
        return Once(name, _native.Job(lock, per, schedule, key, time_zone, attempts))

    def election(self, name: str, *, ttl: Duration | None = None) -> Election:
        """Returns the election in which the holder of the lock with this name leads."""
        return Election(name, _native.Election(_native.Lock(self._native, name, ttl, None)))

    def close(self, wait: Duration = 0) -> list[str]:
        """Ends all locks and waits of this process, and disconnects. The interpreter does this when it exits.

        Every guard is lost at once. Its lock is released when its block ends, or after `wait`. Returns the
        names whose release the server did not confirm; those stay taken until their leases end.
        """
        return run(self._native.close(wait))

    async def close_async(self, wait: Duration = 0) -> list[str]:
        """As `close`, for asyncio."""
        return await run_async(self._native.close(wait))

    def __repr__(self) -> str:
        return f"<polylock.Locks {self._native.masked_url}>"


@atexit.register
def _close_all() -> None:
    # Nobody needs a warning for each lock that is held until the end.
    _logs.stop()
    for call in _native.Locks.close_all():
        for name in run(call):
            _logs.logger.warning("the lock %r stays taken until its lease ends", name)
