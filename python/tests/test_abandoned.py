"""Acquisitions whose guard may never have reached the task that asked for them."""

import asyncio
import contextlib
import gc
from unittest import mock

import pytest

import polylock
from support import until

LOCKS = polylock.connect("memory:?request_timeout=1h")


async def fail(after: polylock.Lock) -> None:
    await asyncio.to_thread(until, after.locked)
    raise OSError


async def other_tasks() -> None:
    while len(asyncio.all_tasks()) > 1:
        await asyncio.sleep(0.001)


@pytest.mark.parametrize("is_granted_late", [False, True])
def test_the_lock_of_a_failed_gather_is_released(is_granted_late: bool) -> None:
    lock, busy = LOCKS.lock("a"), LOCKS.lock("b", wait=0)

    async def request() -> None:
        with pytest.raises(polylock.Busy):
            await asyncio.gather(lock.acquire_async(), busy.acquire_async())
        while not is_granted_late and len(asyncio.all_tasks()) > 2:
            await asyncio.sleep(0.001)

    async def main() -> None:
        async with busy, lock if is_granted_late else contextlib.nullcontext():
            await asyncio.create_task(request())
        await other_tasks()

    asyncio.run(main())
    until(lambda: not lock.locked())


def test_a_task_can_clean_up_after_its_failed_gather() -> None:
    lock = LOCKS.semaphore("a", 2)

    async def main() -> None:
        earlier = await lock.acquire_async()
        with pytest.raises(OSError):
            await asyncio.gather(lock.acquire_async(), fail(lock))
        await other_tasks()
        await lock.release_async()
        assert [holder.token for holder in LOCKS.status("a").holders] == [earlier.token]
        earlier.release()

    asyncio.run(main())


@pytest.mark.parametrize("form", ["thread", "gather", "return_exceptions", "own task", "own coroutine"])
def test_a_lock_that_code_may_know_of_stays_held(form: str) -> None:
    lock = LOCKS.lock("a")

    async def set_up() -> None:
        await lock.acquire_async()

    async def start_up() -> None:
        match form:
            case "thread":
                await asyncio.to_thread(lambda: lock.acquire().check())
            case "gather":
                await asyncio.gather(lock.acquire_async())
            case "return_exceptions":
                await asyncio.gather(lock.acquire_async(), fail(lock), return_exceptions=True)
            case "own task":
                await asyncio.gather(asyncio.create_task(lock.acquire_async()), fail(lock))
            case "own coroutine":
                await asyncio.gather(set_up(), fail(lock))
        raise OSError

    async def main() -> None:
        with contextlib.suppress(OSError):
            await asyncio.create_task(start_up())
        await other_tasks()

    asyncio.run(main())
    gc.collect()
    assert lock.locked()
    lock.release()


@pytest.mark.parametrize("helper", ["to_thread", "shield"])
def test_a_call_that_outlives_its_cancellation_warns_once(
    helper: str, caplog: pytest.LogCaptureFixture
) -> None:
    lock = LOCKS.lock("a")

    async def request() -> None:
        call = asyncio.shield(lock.acquire_async()) if helper == "shield" else asyncio.to_thread(lock.acquire)
        waiting = asyncio.ensure_future(call)
        await asyncio.to_thread(until, lambda: LOCKS.status("a").waiting)
        waiting.cancel()

    async def main() -> None:
        async with lock:
            await asyncio.create_task(request())
        await other_tasks()

    for _ in range(2):
        asyncio.run(main())
        gc.collect()
        assert caplog.text.count("the lock 'a' stays held") == 1
        assert lock.locked()
        lock.release()


@pytest.mark.parametrize("keeps_guard", [False, True])
def test_keeping_the_guard_avoids_the_warning(keeps_guard: bool, caplog: pytest.LogCaptureFixture) -> None:
    lock, guards = LOCKS.lock("a"), []

    async def start_up() -> None:
        guards.append(await asyncio.to_thread(lock.acquire))
        if not keeps_guard:
            guards.clear()
        await asyncio.to_thread(gc.collect)

    asyncio.run(start_up())
    assert ("stays held" in caplog.text) != keeps_guard
    lock.release()


def test_dropping_a_guard_that_needed_no_helper_starts_no_search() -> None:
    lock = LOCKS.lock("a")
    with mock.patch.object(lock._acquired, "check_abandoned") as search:
        lock.acquire()
        lock.release()
    search.assert_not_called()
