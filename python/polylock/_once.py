from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, TypeVar, overload

from . import _native
from ._blocks import Blocks
from ._calls import run, run_async
from ._guard import Guard
from ._logs import logger

P = ParamSpec("P")
T = TypeVar("T")


class Job(Guard):
    """A job that this process must do now. Releasing it marks it as done."""

    __slots__ = ()

    @property
    def attempt(self) -> int:
        """How often the job was started for this time or key, including this attempt."""
        return self._native.attempt


class Once(Blocks[Job | None]):
    """A job that runs once for each time or key, on all workers together. `Locks.once` makes it.

    Use it as a decorator, or with `with` or `async with`, which give a `Job`, or `None` if it is done. One
    worker does the job while the others wait. If it raises, dies or loses the lock, the next one takes over.
    """

    __slots__ = ("_name", "_native")

    def __init__(self, name: str, native: _native.Job) -> None:
        super().__init__()
        self._name = name
        self._native = native

    @overload
    def __call__(
        self, work: Callable[P, Coroutine[Any, Any, T]]
    ) -> Callable[P, Coroutine[Any, Any, T | None]]: ...
    @overload
    def __call__(self, work: Callable[P, T]) -> Callable[P, T | None]: ...
    def __call__(self, work: Callable[P, Any]) -> Callable[P, Any]:
        """Returns a function that calls `work` if the job is due. Otherwise that function returns `None`."""
        _check_work(work)

        async def once_async(*args: P.args, **kwargs: P.kwargs) -> Any:
            async with self as job:
                return await work(*args, **kwargs) if job else None

        def once(*args: P.args, **kwargs: P.kwargs) -> Any:
            with self as job:
                return _finished(work(*args, **kwargs)) if job else None

        return functools.wraps(work)(once_async if inspect.iscoroutinefunction(work) else once)

    def repeat(self, work: Callable[[], object]) -> None:
        """Calls `work` at each time of the job, on one of the workers that call this, until the locks close.

        An exception of the work is logged, and another worker takes over. If all workers have missed times,
        the latest one is caught up. A new job waits for its next time.
        """
        _check_work(work)
        if inspect.iscoroutinefunction(work):
            raise TypeError("`work` is an async function; use `repeat_async`")
        ticker = self._native.ticker()
        while due := run(ticker.next()):
            try:
                with _Due(due):
                    _finished(work())
            except Exception:
                logger.exception("the job %r has failed", self._name)

    async def repeat_async(self, work: Callable[[], object]) -> None:
        """As `repeat`, for asyncio. Cancel its task to stop it."""
        _check_work(work)
        ticker = self._native.ticker()
        while due := await run_async(ticker.next()):
            try:
                async with _Due(due):
                    # A plain function has done its work by now, and must not count as failed.
                    if inspect.isawaitable(result := work()):
                        await result
            except Exception:
                logger.exception("the job %r has failed", self._name)

    def __repr__(self) -> str:
        return f"<polylock.Once {self._name!r}>"

    def _begin(self) -> _native.Call[_native.Guard | None]:
        return self._native.begin()

    def _wrap(self, native: _native.Guard | None) -> Job | None:
        return Job(native) if native else None


class _Due(Blocks[Job]):
    """The block of a job that has begun already."""

    __slots__ = ("_job",)

    def __init__(self, native: _native.Guard) -> None:
        super().__init__()
        self._job = Job(native)

    def __enter__(self) -> Job:
        return self._enter(self._job)

    async def __aenter__(self) -> Job:
        return self._enter_task(self._job)


def _check_work(work: object) -> None:
    if not callable(work):
        raise TypeError(f"`work` must be a function, not {type(work).__name__}")
    if inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work):
        raise TypeError("`work` is a generator function, which would run after the job is marked as done")


def _finished(result: T) -> T:
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("`work` has returned a coroutine, so it has not run; define it with `async def`")
    return result
