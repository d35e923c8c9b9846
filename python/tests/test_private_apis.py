"""Without a private attribute or a stack frame, polylock may lose a convenience, but never exclusion."""

import asyncio
import contextlib
import contextvars
import gc
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import anyio.to_thread
import pytest

import polylock
from support import TIMEOUT, Server, until

LOCKS = polylock.connect("memory:?request_timeout=1h")


class Without:
    """Stands for an object that lacks one attribute."""

    def __init__(self, original: object, missing: str) -> None:
        self.original, self.missing = original, missing

    def __getattr__(self, name: str) -> Any:
        if name == self.missing:
            raise AttributeError(name)
        return getattr(self.original, name)


def assert_release_is_refused(lock: polylock.Lock) -> None:
    with pytest.raises(polylock.Error, match="has not acquired"):
        lock.release()
    assert lock.locked()


async def in_pool(missing: str, function: Callable[[], object]) -> None:
    def run() -> None:
        state = vars(sys.modules["anyio._core._eventloop"].threadlocals)
        with pytest.MonkeyPatch.context() as patch:
            patch.setitem(state, "current_cancel_scope", Without(state.get("current_cancel_scope"), missing))
            patch.delitem(state, missing, raising=False)
            patch.delattr(threading.current_thread(), missing, raising=False)
            function()

    await anyio.to_thread.run_sync(run)


@pytest.mark.parametrize(
    "missing", ["nothing", "current_cancel_scope", "_host_task", "_child_scopes", "loop", "current_token"]
)
@pytest.mark.parametrize("works_in", ["thread", "task"])
def test_a_worker_of_anyio_frees_no_other_tasks_lock(missing: str, works_in: str) -> None:
    lock, inside, over = LOCKS.lock("a"), threading.Event(), threading.Event()
    guards = []

    def work() -> None:
        inside.set()
        over.wait(TIMEOUT)

    async def holder() -> None:
        await in_pool(missing, lambda: (guards.append(lock.acquire()), works_in == "thread" and work()))
        await asyncio.to_thread(work)

    async def rival() -> None:
        await asyncio.to_thread(inside.wait, TIMEOUT)
        try:
            await in_pool(missing, lambda: assert_release_is_refused(lock))
        finally:
            over.set()

    async def main() -> None:
        async with anyio.create_task_group() as group:
            group.start_soon(holder)
            group.start_soon(rival)

    asyncio.run(main())
    guards.pop().release()


@pytest.mark.parametrize("finds_context", [True, False])
def test_a_request_does_not_free_the_lock_of_its_abandoned_thread(
    finds_context: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock, over = LOCKS.lock("a"), threading.Event()
    if not finds_context:
        monkeypatch.setattr("gc.get_referents", lambda _: [])

    def work(request: asyncio.Task[None]) -> None:
        lock.acquire()
        request.get_loop().call_soon_threadsafe(request.cancel)
        over.wait(TIMEOUT)
        lock.release()

    async def main() -> None:
        with contextlib.suppress(asyncio.CancelledError):
            await anyio.to_thread.run_sync(work, asyncio.current_task(), abandon_on_cancel=True)
        try:
            await anyio.to_thread.run_sync(assert_release_is_refused, lock)
        finally:
            over.set()
        await asyncio.to_thread(until, lambda: not lock.locked())

    asyncio.run(main())


@pytest.mark.parametrize(
    "missing", ["_callbacks", "_log_destroy_pending", "outer", "_children", "_exception"]
)
def test_the_lock_of_a_failed_gather_stays_held(missing: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for read in (getattr, hasattr):

        def hiding(it: object, *rest: Any, read: Any = read) -> Any:
            return read(Without(it, missing), *rest)

        monkeypatch.setattr(f"polylock._gather.{read.__name__}", hiding, raising=False)
    if missing == "outer":
        monkeypatch.setattr("inspect.getclosurevars", lambda _: SimpleNamespace(nonlocals={}))
    lock = LOCKS.lock("a")

    async def fail() -> None:
        while len(asyncio.all_tasks()) > 2:
            await asyncio.sleep(0.001)
        raise OSError

    async def main() -> None:
        with pytest.raises(OSError):
            await asyncio.gather(lock.acquire_async(), fail())

    asyncio.run(main())
    gc.collect()
    assert lock.locked()
    lock.release()


@pytest.fixture(params=["frames", "bytecode"])
def unreadable_stack(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "frames":
        monkeypatch.setattr("polylock._frames.sys", Without(sys, "_getframe"))
    else:
        monkeypatch.setattr("polylock._frames._WITH", set())


@pytest.mark.usefixtures("unreadable_stack")
def test_blocks_exclude_each_other_and_end_their_own_guard() -> None:
    permits = LOCKS.semaphore("a", 2, wait=0.01)

    def rows() -> Iterator[polylock.Guard]:
        with permits as guard:
            yield guard

    first = next(generator := rows())
    with permits as second:
        with pytest.raises(polylock.Busy) as refusal, permits:
            pass
        assert "holds it already" not in str(refusal.value)
        contextvars.Context().run(generator.close)
        assert (first.held, second.held) == (False, True)
    assert not permits.locked()


@pytest.mark.usefixtures("unreadable_stack")
def test_no_other_thread_releases_a_guard_that_was_entered() -> None:
    lock = LOCKS.lock("a")
    with asyncio.run(lock.acquire_async()), ThreadPoolExecutor() as pool:
        pool.submit(assert_release_is_refused, lock).result()


@pytest.mark.usefixtures("unreadable_stack")
def test_nested_context_managers_wait() -> None:
    @contextlib.contextmanager
    def cart() -> Iterator[None]:
        with LOCKS.lock("a", wait=0.01):
            yield

    with cart(), pytest.raises(polylock.Busy) as refusal, cart():
        pass
    assert "holds it already" not in str(refusal.value)


def test_without_frames_an_unclear_exit_frees_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("polylock._frames.sys", Without(sys, "_getframe"))
    permits = LOCKS.semaphore("a", 2)

    def dependency() -> Iterator[polylock.Guard]:
        yield permits.__enter__()
        permits.__exit__(None, None, None)

    requests = dependency(), dependency()
    guards = [contextvars.Context().run(next, request) for request in requests]
    with pytest.raises(polylock.Error, match="unclear"):
        next(requests[0])
    for guard in guards:
        assert guard.held
        guard.release()


def test_a_stack_without_its_private_list_waits() -> None:
    lock = LOCKS.lock("a", wait=0.01)
    with contextlib.ExitStack() as stack:
        contextlib.ExitStack.enter_context(Without(stack, "_exit_callbacks"), lock)
        with pytest.raises(polylock.Busy) as refusal:
            contextlib.ExitStack.enter_context(Without(stack, "_exit_callbacks"), lock)
    assert "holds it already" not in str(refusal.value)


def test_a_foreign_thread_is_not_registered(redis: Server, name: str) -> None:
    source = """
        import _thread, anyio, queue, threading
        listed = queue.Queue()

        def work():
            with locks.lock(name):
                pass
            listed.put(any(it.ident == _thread.get_ident() for it in threading.enumerate()))

        _thread.start_new_thread(work, ())
        print(listed.get())
    """
    assert redis.run_python(source, name) == "False\n"
