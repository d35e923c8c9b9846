from __future__ import annotations

import inspect
import itertools
import re
import weakref
from collections.abc import Callable, Iterable
from typing import Any, Protocol, TypeVar, cast

from . import _logs, _names, _native, _reports, _work
from ._calls import run, run_async
from ._election import Election
from ._errors import Stale
from ._guard import Duration
from ._hold import all_holds, within_jobs
from ._lock import Lock
from ._once import Once
from ._owner import Owner
from ._reports import Event, History, Statistics, Status

F = TypeVar("F", bound=Callable[..., Any])

_numbers = itertools.count()

# SQLAlchemy writes a space in an option as `+`, which polylock reads literally. Only `options` and paths get
# their spaces back, because another prefix, for example, would move the locks.
_MAY_HAVE_SPACES = re.compile(
    r"[?&](options|host|passfile|password_file|socket|socketPath|unix_sock(et)?|serverSslCert"
    r"|(ssl[-_]?)?(rootcert|ca|cert|key))=[^&@]*(?=&|$)"
)

closed: weakref.WeakSet[_native.Locks] = weakref.WeakSet()
"""The clients that have been closed, which the pytest plugin reopens for the next test."""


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
    """Returns a client for the server at `url`, such as `redis://127.0.0.1` or `postgres://app@db/app`.

    This does no I/O and starts no thread, so you can call it at module level. Each process, including a
    forked child, connects when it first uses the client. An option in the URL overrides the argument of the
    same name.

    Args:
        url: A string, or a SQLAlchemy URL such as `engine.url`.
        ttl: How long you may keep working under a lock without a renewal. Default: 30 s.
        grace: How much longer the server keeps a lost lock, so that work can stop. Default: a tenth of `ttl`.
        max_hold: A lock is lost after this time, so that hung code cannot keep it. Default: no limit.
        label: Identifies this process in the status of a lock. Default: `host:pid`.
        observer: A function that receives each `Event` on a background thread, for example for metrics.
    """
    # `str` would replace the password by stars.
    if not isinstance(url, str) and hasattr(url, "render_as_string"):
        url = url.render_as_string(hide_password=False)
        url = _MAY_HAVE_SPACES.sub(lambda option: option[0].replace("+", "%20"), url)
    if observer is None:
        return Locks(_native.Locks(url, ttl, grace, max_hold, label, None))
    if not callable(observer) or inspect.iscoroutinefunction(observer):
        raise TypeError("`observer` must be a regular function; async functions are not supported")
    number = next(_numbers)
    native = _native.Locks(url, ttl, grace, max_hold, label, number)
    _logs.observers[number] = observer
    weakref.finalize(native, _logs.observers.pop, number).atexit = False
    return Locks(native)


class Locks:
    """A client for the locks on one server, created by `connect`. Threads and event loops can share it."""

    def __init__(self, native: _native.Locks) -> None:
        self._native = native
        self._server = native if native.is_private else native.store_id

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
        """Returns the lock with this name without acquiring it. Use it in `with` or `async with`.

        Args:
            wait: How long to wait for the lock before raising `Busy`, or `Unavailable` if the server is down.
                By default there is no limit, but an outage of one `ttl` raises `Unavailable`.
            ttl: Overrides the `ttl` of `connect`.
            shared: Acquire it as a reader. Readers hold it together, but never together with a writer.
            max_hold: Overrides the `max_hold` of `connect`.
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
        """Returns a decorator that holds a lock during each call of a function, which may be async.

        The name can refer to the function's arguments, as in "orders/{order}" or "users/{user.id}". A call
        raises an exception if its name would differ between processes. See `lock` for the other arguments.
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
        """Returns a lock that several holders can have at once. Each uses `take` of its `permits`.

        See `lock` for the other arguments.
        """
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
        """Returns a lock that acquires whichever of the `names` is free. You can pass up to 1,000 names.

        `Guard.name` is the name that you got. See `lock` for the other arguments.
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
        listed: bool = True,
    ) -> Once:
        """Returns a job that only one of your workers runs. Use it as a decorator or a context manager.

        Pass exactly one of `per`, `schedule` and `key`.

        Args:
            per: Run once in each period of this length, which is less than a day, "1d" or "7d".
            schedule: Run once for each scheduled time of a cron expression, such as "0 9 * * 1-5".
            key: Run once for this string, such as a version. It is remembered for at least 100 days.
            time_zone: The zone for days and schedules, such as "Europe/Berlin". Default: the machine's zone.
            attempts: How often the job may start for one scheduled time or key. After that, calls raise
                `TooManyAttempts`. Default: no limit.
            retry_after: How long all workers wait after a failure. The delay doubles with each attempt.
            wait: How long to wait for another worker's run before raising `Busy`. By default, a job with
                `per` or `schedule` waits until the following slot ends. A job with a key has no limit, but an
                outage of one `ttl` raises `Unavailable`.
            ttl: Overrides the `ttl` of `connect`.
            max_hold: Overrides the `max_hold` of `connect`.
            listed: Pass `False` if every order or user has its own job name. The call then never reads or
                waits for the shared list of jobs. `polylock jobs` and `polylock copy` find such a job only
                if you name it.
        """
        options: dict[str, Any] = {"per": per, "schedule": schedule, "key": key, "time_zone": time_zone}
        options |= {"attempts": attempts, "retry_after": retry_after, "listed": listed}
        return Once(
            self._server, lambda name: _native.Lock(self._native, name, ttl, wait, max_hold), name, options
        )

    def election(self, name: str, *, ttl: Duration | None = None) -> Election:
        """Returns a leader election. The leader is the process that holds the lock with this name."""
        return Election(self._server, _native.Lock(self._native, name, ttl))

    def status(self, name: str) -> Status:
        """Returns who holds this lock, and who waits for it."""
        return _reports.status(run(self._named(name).status()))

    async def status_async(self, name: str) -> Status:
        """The asyncio version of `status`."""
        return _reports.status(await run_async(self._named(name).status()))

    def names(self, prefix: str = "") -> list[str]:
        """Returns the sorted names of the locks that start with `prefix` and have a holder or a waiter.

        This can be slow, because some backends have to scan the whole server.
        """
        return run(self._native.names(prefix))

    async def names_async(self, prefix: str = "") -> list[str]:
        """The asyncio version of `names`."""
        return await run_async(self._native.names(prefix))

    def jobs(self) -> list[str]:
        """Returns the names of all jobs. Pass a name to `history` for the details."""
        return run(self._native.jobs())

    async def jobs_async(self) -> list[str]:
        """The asyncio version of `jobs`."""
        return await run_async(self._native.jobs())

    def history(self, name: str) -> History:
        """Returns the last runs of this job, and when it is due again."""
        return _reports.history(run(self._named(name).history()))

    async def history_async(self, name: str) -> History:
        """The asyncio version of `history`."""
        return _reports.history(await run_async(self._named(name).history()))

    def pause(self, name: str, duration: Duration | None = None) -> None:
        """Prevents all workers from starting a job, for `duration` or until you call `resume`.

        A run that has already started continues.
        """
        run(self._named(name).pause(duration))

    def resume(self, name: str) -> bool:
        """Resumes a paused job. Returns `False` if the job was not paused."""
        return run(self._named(name).resume())

    def forget(self, name: str, *, wait: Duration = 5) -> bool:
        """Removes a job that you no longer run from the list of `jobs`.

        Returns `False` if there was nothing to remove. Raises `Busy` if the job is still running after
        `wait`.
        """
        return run(_native.Lock(self._native, name, None, wait).forget())

    def copy(self, name: str, target: Locks, *, wait: Duration = 5) -> bool:
        """Copies a job's state to another server, so that finished work does not run again there.

        Returns `False` if the target cannot raise the lock's fencing tokens above those of this server.
        """
        return run(_native.Lock(self._native, name, None, wait).copy_to(target._native))

    def statistics(self) -> Statistics:
        """Returns this client's counters for the current process. This does no I/O."""
        return _reports.statistics(self._native.statistics())

    def close(self, wait: Duration = 0) -> list[str]:
        """Cancels this client's waits, releases its locks and disconnects. This also happens at exit.

        `wait` is how long open blocks have to finish, and their locks are renewed during that time. A running
        job can take other locks, and is recorded as done if it finishes. All other guards report a loss
        immediately, so that their work stops.

        If waiting would block a running job, as it would in a signal handler on the job's thread, this
        returns an empty list immediately and closes the client in the background. Inside a plain `with`
        block, it returns an empty list as soon as all other guards are released, and the block keeps its lock
        until it ends. If `wait` expires before that, it releases the block's lock too, and logs a warning.

        Returns the names of the locks whose release the server did not confirm. They stay taken until their
        leases expire.
        """
        call = self._close(wait, lambda owner: owner.is_on_this_thread)
        try:
            return run(call) if call else []
        except Stale:
            return []  # This is a greenlet's copy in a forked child, whose own client must stay open.

    async def close_async(self, wait: Duration = 0) -> list[str]:
        """The asyncio version of `close`."""
        call = self._close(wait, lambda owner: owner.is_current)
        return await run_async(call) if call else []

    def __repr__(self) -> str:
        return f"<polylock.Locks {self._native.masked_url}>"

    def _named(self, name: str) -> _native.Lock:
        return within_jobs(_native.Lock(self._native, name))

    def _close(self, wait: Duration, is_stalled: Callable[[Owner], bool]) -> _native.Call[list[str]] | None:
        closed.add(self._native)
        holds = [(hold, hold.guard) for hold in all_holds() if hold.guard and self._native.owns(hold.guard)]
        jobs = [guard for hold, guard in holds if hold.is_job and is_stalled(hold.owner)]
        return self._native.close(wait, jobs, sum(hold.stall(is_stalled) for hold, _ in holds))
