"""Locks that are used through a task factory, a wrapper class, `@contextmanager` or an `ExitStack`."""

import asyncio
import contextlib
import contextvars
import inspect
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

import polylock
from support import TIMEOUT, until, wrap_tasks

LOCKS = polylock.connect("memory:?request_timeout=1h")


class Wrapper:
    def __init__(self, lock: polylock.Lock) -> None:
        self.lock = lock

    def __enter__(self) -> polylock.Guard:
        return self.lock.__enter__()

    def __exit__(self, *error: Any) -> None:
        return self.lock.__exit__(*error)


@contextlib.contextmanager
def inside(block: Any) -> Iterator[None]:
    with block:
        yield


@contextlib.asynccontextmanager
async def inside_async(block: Any) -> AsyncIterator[None]:
    await asyncio.sleep(0)
    async with block:
        yield


def test_a_task_releases_its_own_permit_under_a_task_factory() -> None:
    permits = LOCKS.semaphore("a", 3)

    async def upload() -> None:
        guard = await asyncio.wait_for(asyncio.shield(permits.acquire_async()), TIMEOUT)
        await asyncio.to_thread(until, lambda: LOCKS.statistics().acquired == 3)
        await asyncio.shield(permits.release_async())
        assert not guard.held

    async def main() -> None:
        wrap_tasks()
        assert inspect.iscoroutinefunction(permits.acquire_async)
        await asyncio.gather(upload(), upload(), upload())

    asyncio.run(main())


def test_a_task_with_code_of_its_own_keeps_its_lock_under_a_task_factory() -> None:
    lock, entered, finish = LOCKS.lock("a", reentrant=True, wait=0), asyncio.Event(), asyncio.Event()

    async def work(acquiring: Any) -> None:
        await acquiring
        entered.set()
        async with lock:
            await finish.wait()
        await lock.release_async()

    async def refused(release: Any) -> None:
        with pytest.raises(polylock.Error, match="has not acquired"):
            await release()

    async def main() -> None:
        wrap_tasks()
        worker = asyncio.create_task(work(lock.acquire_async()))
        await entered.wait()
        await refused(lock.release_async)
        finish.set()
        await worker
        async with await lock.acquire_async():
            await asyncio.create_task(refused(lock.release_async))

    asyncio.run(main())


@pytest.mark.parametrize("times_out", ["earlier", "meanwhile"])
def test_a_timeout_does_not_keep_other_tasks_from_releasing(times_out: str) -> None:
    permits = LOCKS.semaphore("a", 2)

    async def admit(wait: float | None = None) -> None:
        await permits.acquire_async(wait=wait)

    async def time_out() -> None:
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.create_task(admit()), 0.01)
        with pytest.raises(polylock.Busy):
            await asyncio.create_task(admit(0))

    async def main() -> None:
        if times_out == "earlier":
            async with LOCKS.semaphore("a", 2, take=2):
                await time_out()
        await asyncio.gather(admit(), admit())
        if times_out == "meanwhile":
            await time_out()
        await permits.release_async()
        await permits.release_async()

    asyncio.run(main())
    assert not permits.locked()


@pytest.mark.parametrize("form", ["generator", "shared wrapper", "stack"])
def test_a_wrapper_ends_its_own_block_in_another_context(form: str) -> None:
    permits, stacks = LOCKS.semaphore("a", 3), [contextlib.ExitStack() for _ in range(3)]
    shared = Wrapper(permits)

    @contextlib.contextmanager
    def dependency() -> Iterator[polylock.Guard]:
        with shared if form == "shared wrapper" else Wrapper(permits) as guard:
            yield guard

    guards = [
        contextvars.Context().run(stack.enter_context, Wrapper(permits) if form == "stack" else dependency())
        for stack in stacks
    ]
    for index in [1, 0, 2]:
        assert guards[index].held
        stacks[index].close()
        assert not guards[index].held


@pytest.mark.parametrize("form", ["context manager", "stack"])
def test_nested_blocks_are_a_deadlock(form: str) -> None:
    lock = LOCKS.lock("a")
    with pytest.raises(polylock.Deadlock), contextlib.ExitStack() as stack:
        if form == "stack":
            for _ in range(2):
                stack.enter_context(lock)
        else:
            with inside(inside(lock)), inside(lock):
                pass

    async def main() -> None:
        async with contextlib.AsyncExitStack() as stack:
            if form == "stack":
                for _ in range(2):
                    await stack.enter_async_context(lock)
            else:
                async with inside_async(inside_async(lock)), inside_async(lock):
                    pass

    with pytest.raises(polylock.Deadlock):
        asyncio.run(main())


@pytest.mark.parametrize("outer", ["lock", "inside(lock)"])
def test_a_deadlock_is_found_in_a_long_block(outer: str) -> None:
    source = f"with {outer}:\n" + "    int()\n" * 300 + "    lock.acquire()"
    with pytest.raises(polylock.Deadlock):
        exec(source, {"lock": LOCKS.lock("a"), "inside": inside})


def test_a_blocking_with_beside_an_async_dependency_is_a_deadlock() -> None:
    async def endpoint() -> None:
        with pytest.raises(polylock.Deadlock, match="async with"), LOCKS.lock("a"):
            pass

    async def main() -> None:
        async with contextlib.AsyncExitStack() as stack:
            await stack.enter_async_context(inside_async(LOCKS.lock("a")))
            await asyncio.create_task(endpoint())

    asyncio.run(main())


@pytest.mark.parametrize("carrier", ["stack", "pop_all", "guard", "context manager"])
def test_a_block_that_was_handed_over_is_no_deadlock(carrier: str) -> None:
    lock, other = LOCKS.lock("a"), contextlib.ExitStack()
    with contextlib.ExitStack() as stack:
        match carrier:
            case "stack":
                other.enter_context(lock)
            case "pop_all":
                stack.enter_context(lock)
                other = stack.pop_all()
            case "guard":
                other.callback(stack.enter_context(lock).release)
            case "context manager":
                other.push(inside(lock)).__enter__()
        threading.Thread(target=lambda: (until(lambda: LOCKS.status("a").waiting), other.close())).start()
        assert stack.enter_context(lock).held


@pytest.mark.parametrize("limit", ["wait", "wait_for"])
def test_the_cleanup_after_a_refused_child_task_frees_no_permit(limit: str) -> None:
    permits = LOCKS.semaphore("a", 2)

    async def admit(wait: float | None = None) -> None:
        await permits.acquire_async(wait=wait)

    async def refused() -> None:
        try:
            child = asyncio.create_task(admit(0 if limit == "wait" else None))
            await asyncio.wait_for(child, TIMEOUT if limit == "wait" else 0.01)
        finally:
            await permits.release_async()

    async def main() -> None:
        await asyncio.gather(admit(), admit())
        with pytest.raises(polylock.Error, match="unclear"):
            await asyncio.create_task(refused())
        assert len(LOCKS.status("a").holders) == 2
        try:
            raise OSError
        except OSError:
            await permits.release_async()
            await permits.release_async()

    asyncio.run(main())
    until(lambda: not permits.locked())  # the cancelled request is withdrawn in the background


def test_a_lock_does_not_keep_its_wrapper_alive() -> None:
    class Handle(Wrapper):
        def __del__(self) -> None:
            self.__exit__(None, None, None)

    lock = LOCKS.lock("a")
    Handle(lock).__enter__()
    assert not lock.locked()
