"""Wraps and validates the functions that the decorators receive."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import functools
import inspect
import io
import os
from collections.abc import AsyncIterator, Callable, Iterator
from types import CoroutineType
from typing import Any, TypeVar, cast

from ._blocks import Blocks
from ._guard import Guard
from ._logs import logger

T = TypeVar("T")

_FUTURES = asyncio.Future, concurrent.futures.Future
_LAZY = Iterator, AsyncIterator, contextlib.AbstractContextManager, contextlib.AbstractAsyncContextManager


def decorate(work: Callable[..., Any], block: Callable[..., Blocks[Any]]) -> Callable[..., Any]:
    """Wraps `work` in the context manager that `block` builds from the same arguments.

    The wrapper skips `work` if the context manager yields no guard.
    """

    async def guarded_async(*args: Any, **kwargs: Any) -> Any:
        async with block(*args, **kwargs) as guard:
            return returned(guard, await work(*args, **kwargs)) if guard else None

    def guarded(*args: Any, **kwargs: Any) -> Any:
        with block(*args, **kwargs) as guard:
            return returned(guard, finished(work, work(*args, **kwargs))) if guard else None

    return functools.wraps(work)(guarded_async if inspect.iscoroutinefunction(work) else guarded)


def check(work: object) -> None:
    if not callable(work):
        raise TypeError(f"`work` must be a function, not {type(work).__name__}")
    if _is_generator(work):
        raise TypeError("`work` is a generator function, which would run after its lock is released")


def finished(work: Callable[..., object], result: T) -> T:
    """Returns the result of a call, but raises if the body of `work` has yet to run."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("`work` has returned a coroutine, so it has not run; define it with `async def`")
    # A wrapper may run a generator to its end, and a plain function may return one after its work.
    if isinstance(result, _LAZY) and _wraps_generator(work) and not _is_complete(result):
        raise TypeError(
            "`work` wraps a generator, as `@contextmanager` does, so its body would run after its lock is "
            "released; use `with` inside the function instead"
        )
    return result


def returned(guard: Guard, result: T) -> T:
    """Returns the result of a call, and warns if a job has returned work that may still fail."""
    if result is not None and guard._hold.is_job:
        # `isinstance` would read `__class__`, and so evaluate a lazy object such as Django's.
        is_future = issubclass(type(result), _FUTURES) and not cast(Any, result).done()
        if is_future or type(result) is CoroutineType:
            logger.warning(
                "the job %r counts as done, although it has returned an unfinished %s; wait for that inside "
                "the job, so that a failure is retried",
                guard.name,
                "future" if is_future else "coroutine",
            )
    return result


def _is_complete(result: object) -> bool:
    """Whether the result is a stored file or iterates over a collection, and so needs no generator."""
    if isinstance(result, io.IOBase):
        return result.closed or result.seekable()
    return isinstance(result, os.PathLike) or hasattr(result, "__length_hint__")


def _is_generator(work: object) -> bool:
    return inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work)


def _wraps_generator(work: Callable[..., object]) -> bool:
    work = inspect.unwrap(work)
    if isinstance(work, functools.partial):
        return _wraps_generator(work.func)
    return _is_generator(work) or _is_generator(inspect.unwrap(type(work).__call__))
