from __future__ import annotations

import asyncio
import contextlib
import inspect
from collections.abc import Callable, Coroutine, Hashable, Iterator
from typing import Any, ParamSpec, TypeVar, overload

from . import _names, _native, _reports, _signals, _work
from ._blocks import Blocks
from ._calls import ask, ask_async, run
from ._cancellations import Cancellations
from ._errors import Closed
from ._guard import Guard
from ._hold import Hold
from ._interruptions import Interruptions, is_timeout_of_the_work
from ._logs import logger
from ._request import Request

P = ParamSpec("P")
T = TypeVar("T")


class Job(Guard):
    """The guard of a job that this process has to run. Releasing it records the job as done."""

    @property
    def attempt(self) -> int:
        """The number of this attempt for the current scheduled time or key, starting at 1."""
        return self._native.attempt


class Once(Blocks[Job | None]):
    """A job that one of your workers runs for each scheduled time or key. Create it with `Locks.once`.

    Use it as a decorator, or in `with` or `async with`. The block receives a `Job` if it has to do the work,
    and `None` otherwise. One worker runs the job while the others wait. If that worker raises an exception,
    dies or loses the lock, another one takes over.
    """

    _arguments: _names.JobArguments | None = None

    def __init__(
        self, server: Hashable, lock: Callable[[str], _native.Lock], name: str, options: dict[str, Any]
    ) -> None:
        super().__init__(server, lock(name))
        self._job = _native.Job(options)
        self._lock_of, self._name, self._options = lock, name, options

    @overload
    def __call__(
        self, work: Callable[P, Coroutine[Any, Any, T]]
    ) -> Callable[P, Coroutine[Any, Any, T | None]]: ...
    @overload
    def __call__(self, work: Callable[P, T]) -> Callable[P, T | None]: ...
    def __call__(self, work: Callable[P, Any]) -> Callable[P, Any]:
        """Returns a function that calls `work` if the job is due. Otherwise that function returns `None`.

        In the name and the key, a field such as `{order}` stands for that argument of `work`.
        """
        _work.check(work)
        name, key = self._name, self._options["key"]
        name_of, key_of = _names.of_job(name, work), key and _names.of_job(key, work)

        def job(*args: Any, **kwargs: Any) -> Once:
            if not name_of and not key_of:
                return self
            its_name = name_of(*args, **kwargs) if name_of else _names.Filled(name, [])
            its_key = key_of(*args, **kwargs) if key_of else None
            options = self._options | {"key": its_key.text if its_key else key}
            once = Once(self._server, self._lock_of, its_name.text, options)
            # Identify the server by its hash, so that the cache does not keep a `memory:` client alive.
            once._arguments = _names.JobArguments((hash(self._server), name, key), its_name, its_key)
            return once

        return _work.decorate(work, job)

    def repeat(self, work: Callable[[], object]) -> None:
        """Calls `work` at each scheduled time, on one of the workers that have called this method.

        This blocks until you call `stop` or `Locks.close`. If `work` raises an exception, it is logged and
        another worker takes over. After all workers have been down, only the latest missed run is made up. A
        new job waits for its next scheduled time.
        """
        with self._never_silent():
            _work.check(work)
            if inspect.iscoroutinefunction(work):
                raise TypeError("`work` is an async function; use `repeat_async`")
            ticker = _native.Ticker(self._job, self._lock)
            while ask(ticker.next):
                if job := self._due(ask(ticker.begin)):
                    with self._surviving(Cancellations()) as interruptions, job, self._judging(interruptions):
                        job.check()
                        _work.returned(job, _work.finished(work, work()))

    async def repeat_async(self, work: Callable[[], object]) -> None:
        """The asyncio version of `repeat`. Cancelling its task ends it and interrupts a running job."""
        with self._never_silent():
            _work.check(work)
            ticker = _native.Ticker(self._job, self._lock)
            while await ask_async(ticker.next):
                # Count before the next `await`, which delivers any cancellation that is still pending.
                cancellations = Cancellations()
                if not (job := self._due(await ask_async(ticker.begin))):
                    continue
                with self._surviving(cancellations) as interruptions:
                    async with job:
                        with self._judging(interruptions), _releasing_if_cancelled(job, cancellations):
                            job.check()
                            # A plain function has done its work by now, and must not count as failed.
                            if inspect.isawaitable(result := work()):
                                _work.returned(job, await cancellations.watch(result))
                            else:
                                _work.returned(job, _work.finished(work, result))

    def dry_run(self) -> _reports.DryRun:
        """Returns whether a call would run the job now, and why. It changes nothing."""
        return _reports.dry_run(run(self._job.dry_run(self._lock)))

    def stop(self) -> None:
        """Makes this object's `repeat` and `repeat_async` return once the current run has finished.

        This does not block, so you can call it from any thread or signal handler. Later calls of `repeat`
        return immediately.
        """
        self._job.stop()

    def __repr__(self) -> str:
        return f"<polylock.Once {self._name!r}>"

    def _request(self, lock: _native.Lock) -> Request:
        request = Request(self._server, lock, self._job.begin)
        request.is_job = True
        return request

    def _wrap(self, hold: Hold) -> Job | None:
        if self._arguments:
            self._arguments.check(is_due=hold.guard is not None)
        return Job(hold) if hold.guard else None

    def _due(self, guard: _native.Guard | None) -> Job | None:
        hold = Hold(self._server, self._lock)
        hold.grant(guard)
        return self._wrap(hold)

    @contextlib.contextmanager
    def _never_silent(self) -> Iterator[None]:
        """Logs why `repeat` has ended, because the program may never look at the task's result."""
        try:
            yield
        except Closed:
            pass
        except Exception as error:
            logger.error("the job %r is not repeated any more: %s", self._name, error)
            raise
        logger.info("the job %r is not repeated any more, because it was stopped", self._name)

    @contextlib.contextmanager
    def _surviving(self, cancellations: Cancellations) -> Iterator[Interruptions]:
        """Logs and suppresses a failure of the work, but lets an interruption through."""
        with _signals.watching() as signals:
            interruptions = Interruptions(signals, cancellations)
            try:
                yield interruptions
            except BaseException as error:
                if (interruption := interruptions.find(error)) is not error:
                    logger.exception("the job %r has failed", self._name)
                if interruption is not None:
                    text = "%r interrupted the job %r, so the job is not repeated in this process any more"
                    logger.warning(text, interruption, self._name)
                    raise interruption  # noqa: B904  # it was not caused by `error`

    @contextlib.contextmanager
    def _judging(self, interruptions: Interruptions) -> Iterator[None]:
        """Treats `sys.exit(0)`, as Click calls it, as success, and the work's `Timeout` as a failure."""
        try:
            yield
        except SystemExit as error:
            if interruptions.signals.is_unsure:
                logger.warning(
                    "cannot tell whether a signal made the job %r call `sys.exit`, because an event loop "
                    "can hide signals; assuming that %s; end the job with `return` instead",
                    self._name,
                    "a signal did" if interruptions.signals.has_caused(error) else "no signal did",
                )
            if error.code not in (0, None) or interruptions.find(error) is not None:
                raise
            logger.info("the job %r has called `sys.exit(0)`, and counts as done", self._name)
        except BaseException as error:
            if is_timeout_of_the_work(error):
                raise TimeoutError("a timeout within the job has expired") from error
            raise


@contextlib.contextmanager
def _releasing_if_cancelled(job: Job, cancellations: Cancellations) -> Iterator[None]:
    """Releases a cancelled job's lock, blocking for up to a second.

    We cannot await the release, because uvicorn ends its process before a cancelled task could finish.
    """
    try:
        yield
    except asyncio.CancelledError:
        if job.held and cancellations.is_cancelled and (call := job._native.fail(True)):
            call.wait(1000, is_urgent=True)
        raise
