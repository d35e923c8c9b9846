"""The rules of the manual's section on ownership."""

import asyncio
import contextlib
import contextvars
import gc
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import anyio.to_thread
import pytest
from asgiref.sync import async_to_sync, sync_to_async

import polylock
from support import PATIENCE, Server, examples, until

LOCKS = polylock.connect("memory:?request_timeout=1h")

HELPERS: dict[str, Callable[..., Any]] = {
    "direct": lambda lock, **options: lock.acquire_async(**options),
    "wait_for": lambda lock, **options: asyncio.wait_for(lock.acquire_async(**options), PATIENCE),
    "shield": lambda lock, **options: asyncio.shield(lock.acquire_async(**options)),
    "to_thread": lambda lock, **options: asyncio.to_thread(lock.acquire, **options),
}


@pytest.fixture
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("polylock._waiting.SLOW", 0)
    monkeypatch.setattr("polylock._waiting._SIGNALS", 1)


def until_somebody_waits() -> None:
    until(lambda: LOCKS.status("a").waiting)


def until_all_are_free() -> None:
    until(lambda: (gc.collect(), not LOCKS.names())[1])


@pytest.mark.parametrize("helper", HELPERS)
def test_a_task_releases_its_own_choice(helper: str) -> None:
    gpus = LOCKS.lock_any(["gpu0", "gpu1"])

    async def rival(acquired: asyncio.Future[polylock.Guard]) -> None:
        acquired.set_result(await HELPERS[helper](gpus))

    async def main() -> None:
        own = await HELPERS[helper](gpus)
        await asyncio.create_task(rival(other := asyncio.Future()))
        await gpus.release_async()
        assert (own.held, other.result().held) == (False, True)
        other.result().release()

    asyncio.run(main())


@pytest.mark.parametrize("helper", HELPERS)
def test_a_release_after_a_failed_acquire_frees_no_rival(helper: str) -> None:
    lock = LOCKS.lock("a")

    async def main() -> None:
        with pytest.raises(polylock.Busy):
            await HELPERS[helper](lock, wait=0)
        with pytest.raises(polylock.Error, match=r"guard\.release"):
            await lock.release_async()

    guard = asyncio.run(lock.acquire_async())
    asyncio.run(main())
    assert guard.held


@pytest.mark.parametrize("helper", HELPERS)
def test_no_other_task_releases_the_lock_of_a_running_one(helper: str) -> None:
    lock = LOCKS.lock("a")

    async def stranger() -> None:
        await lock.release_async()

    async def main() -> None:
        await HELPERS[helper](lock)
        with pytest.raises(polylock.Error, match="has not acquired"):
            await asyncio.create_task(stranger())
        assert lock.locked()
        await asyncio.to_thread(lock.release)
        assert not lock.locked()

    asyncio.run(main())


@pytest.mark.parametrize("runs_in", ["context", "loop", "asgiref"])
def test_a_hook_releases_what_an_earlier_one_left_unless_that_is_unclear(runs_in: str) -> None:
    lock = LOCKS.semaphore("a", 2)

    def hook(method: str) -> Any:
        if runs_in == "context":
            return contextvars.Context().run(getattr(lock, method))
        call = getattr(lock, f"{method}_async")
        return asyncio.run(call()) if runs_in == "loop" else contextvars.Context().run(async_to_sync(call))

    hook("acquire")
    gc.collect()
    second = hook("acquire")
    with pytest.raises(polylock.Error, match=r"unclear.*guard\.release"):
        hook("release")
    second.release()
    assert lock.locked()
    hook("release")
    assert not lock.locked()


def test_a_lock_outlives_the_worker_of_anyio_that_acquired_it() -> None:
    lock = LOCKS.lock("a")

    async def main() -> None:
        worker = await anyio.to_thread.run_sync(lambda: lock.acquire() and threading.current_thread())
        worker.stop()  # as AnyIO does with an idle worker
        worker.join()
        assert lock.locked()
        await anyio.to_thread.run_sync(lambda: lock.release())
        assert not lock.locked()

    asyncio.run(main())


def test_a_block_can_release_its_lock_for_a_while() -> None:
    lock = LOCKS.lock("a")
    with lock:
        lock.release()
        assert not lock.locked()
        lock.acquire()
    assert not lock.locked()


@pytest.mark.parametrize("helper", HELPERS)
def test_the_lock_of_a_failed_task_is_released(helper: str) -> None:
    lock = LOCKS.lock("a")

    async def request() -> None:
        await HELPERS[helper](lock)
        raise OSError

    async def main() -> None:
        with contextlib.suppress(OSError):
            await asyncio.create_task(request())
        await asyncio.to_thread(until_all_are_free)

    with pytest.warns(RuntimeWarning, match="keep the guard"):
        asyncio.run(main())


def test_a_lock_ends_with_its_thread_or_with_a_task_that_never_received_it() -> None:
    a, b, c = map(LOCKS.lock, "abc")

    async def request() -> None:
        with pytest.raises(polylock.Busy):
            await asyncio.gather(b.acquire_async(), a.acquire_async(wait=0.05))
        await asyncio.to_thread(until, lambda: b.locked() and not LOCKS.status("a").waiting)
        waiting = asyncio.ensure_future(asyncio.to_thread(a.acquire))
        await asyncio.to_thread(until_somebody_waits)
        waiting.cancel()

    async def main() -> None:
        async with a:
            await asyncio.create_task(request())
        await asyncio.to_thread(until_all_are_free)

    with pytest.warns(RuntimeWarning, match="keep the guard") as warnings:
        asyncio.run(main())
        (thread := threading.Thread(target=c.acquire)).start()
        thread.join()
        until_all_are_free()
    assert len(warnings) == 3


@pytest.mark.parametrize("helper", HELPERS)
def test_a_lock_outlives_the_event_loop_that_acquired_it(helper: str) -> None:
    lock = LOCKS.lock("a")

    async def set_up() -> None:
        await HELPERS[helper](lock)

    asyncio.run(set_up())
    gc.collect()
    assert lock.locked()
    lock.release()


def test_a_failed_task_leaves_its_lock_to_the_task_that_it_started() -> None:
    lock, has_failed, workers = LOCKS.lock("a"), asyncio.Event(), []

    async def work() -> None:
        await has_failed.wait()
        gc.collect()
        assert lock.locked()
        await lock.release_async()

    async def request() -> None:
        await lock.acquire_async()
        workers.append(asyncio.create_task(work()))
        raise OSError

    async def main() -> None:
        with contextlib.suppress(OSError):
            await asyncio.create_task(request())
        has_failed.set()
        await workers[0]

    asyncio.run(main())


def test_threads_can_use_methods_that_a_task_has_stored() -> None:
    lock = LOCKS.lock("a", wait=0)

    async def set_up() -> Any:
        return lock.acquire, lock.release

    acquire, release = asyncio.run(set_up())
    gc.collect()
    acquire()
    with ThreadPoolExecutor(1) as rival:
        assert isinstance(rival.submit(acquire).exception(), polylock.Busy)
        assert "has not acquired" in str(rival.submit(release).exception())
    release()
    assert not lock.locked()


def test_a_task_releases_what_its_second_attempt_acquired_in_another_task() -> None:
    lock = LOCKS.lock("a", wait=0)

    async def try_again() -> None:
        await lock.acquire_async()

    async def main() -> None:
        with LOCKS.lock("a"), pytest.raises(polylock.Busy):
            await lock.acquire_async()
        await asyncio.create_task(try_again())
        await lock.release_async()

    asyncio.run(main())
    assert not lock.locked()


@pytest.mark.parametrize("carrier", ["guard", "stack", "generator"])
def test_a_wait_for_a_lock_that_was_handed_over_warns_once(
    carrier: str, caplog: pytest.LogCaptureFixture
) -> None:
    lock, stack = LOCKS.lock("a"), contextlib.ExitStack()

    def rows() -> Iterator[None]:
        with lock:
            yield

    if carrier == "generator":
        next(stack.enter_context(contextlib.closing(rows())))
    else:
        stack.enter_context(lock if carrier == "stack" else lock.acquire())
    threading.Thread(target=lambda: (until_somebody_waits(), stack.close()), daemon=True).start()
    with lock:
        assert caplog.text.count("waiting for the lock") == 1


def test_a_guard_belongs_to_the_task_that_enters_it() -> None:
    lock = LOCKS.lock("a", reentrant=True)

    async def work(guard: polylock.Guard) -> None:
        async with guard, lock:
            await asyncio.to_thread(until_somebody_waits)

    async def main() -> None:
        task = asyncio.create_task(work(first := await lock.acquire_async()))
        await asyncio.sleep(0)
        async with lock as second:
            assert second.token > first.token
            with pytest.raises(polylock.Error, match="re-entered"):
                await asyncio.create_task(work(await lock.acquire_async()))
        await task
        assert not lock.locked()

    asyncio.run(main())


def test_a_wait_that_its_event_loop_can_give_up_is_no_deadlock() -> None:
    with LOCKS.lock("a"), pytest.raises(asyncio.TimeoutError):
        asyncio.run(asyncio.wait_for(LOCKS.lock("a").acquire_async(), 0.05))


def test_nested_blocks_in_a_pool_or_a_task_are_a_deadlock() -> None:
    lock = LOCKS.lock("a")

    def nested() -> None:
        with lock.acquire(), pytest.raises(polylock.Deadlock), lock:
            pass

    async def main() -> None:
        await asyncio.get_running_loop().run_in_executor(None, nested)
        with pytest.raises(polylock.Deadlock):
            async with lock, lock:
                pass

    asyncio.run(main())


def test_a_job_can_ask_for_one_of_the_same_name_that_is_done() -> None:
    first = LOCKS.once("migration", key="v1")(lambda: "ran")
    assert first() == "ran"
    with LOCKS.once("migration", key="v2"):
        assert first() is None
        with pytest.raises(polylock.Deadlock), LOCKS.once("migration", key="v3"):
            pass


@pytest.mark.parametrize("writer_is", ["local", "remote"])
def test_only_a_nested_reader_passes_a_waiting_writer(redis: Server, name: str, writer_is: str) -> None:
    locks, stranger = polylock.connect(redis.url), polylock.connect(redis.url)
    remote = polylock.connect(redis.url.replace("?", "/0?"))  # this looks like another server
    read = locks.locked(name, shared=True)(lambda: len(locks.status(name).holders))
    with ThreadPoolExecutor() as pool, locks.lock(name, shared=True):
        assert read() == 2
        writer = pool.submit((locks if writer_is == "local" else remote).locked(name)(lambda: "written"))
        until(lambda: locks.status(name).waiting)
        assert read() == asyncio.run(asyncio.to_thread(read)) == 1
        refusal = pool.submit(stranger.lock(name, shared=True, wait=0).acquire).exception()
        assert isinstance(refusal, polylock.Busy) and not writer.done()
    assert writer.result() == "written"


def test_a_view_reenters_the_lock_of_its_middleware_under_asgi() -> None:
    lock = LOCKS.lock("a", reentrant=True, wait=0)

    async def get_response() -> int:
        guard = await sync_to_async(lock.acquire)()
        with pytest.raises(polylock.Busy):  # a second branch of the request would run beside the first
            await sync_to_async(lock.acquire)()
        guard.release()
        return guard.token

    def middleware() -> None:
        with lock as guard:
            assert async_to_sync(get_response)() == guard.token

    asyncio.run(sync_to_async(middleware)())


@pytest.mark.usefixtures("impatient")
def test_a_reentrant_wait_is_never_silent(caplog: pytest.LogCaptureFixture) -> None:
    lock, use = LOCKS.lock("a", reentrant=True), LOCKS.locked("a", reentrant=True)
    with ThreadPoolExecutor() as pool, lock:
        waits = [pool.submit(use(int)), pool.submit(asyncio.run, use(asyncio.sleep)(0, 0))]
        until(lambda: caplog.text.count("another thread or task") == 2)
    assert [wait.result() for wait in waits] == [0, 0]


@pytest.mark.usefixtures("impatient")
def test_only_a_request_that_waits_for_itself_gives_up() -> None:
    lock, endpoint = LOCKS.lock("a", reentrant=True), LOCKS.locked("a", reentrant=True)(int)

    async def request() -> None:
        with contextlib.ExitStack() as stack:
            # FastAPI runs a `def` dependency and a `def` endpoint like this.
            await anyio.to_thread.run_sync(stack.enter_context, lock)
            with pytest.raises(polylock.Busy, match="cannot be re-entered"):
                await anyio.to_thread.run_sync(endpoint)
            other = asyncio.create_task(anyio.to_thread.run_sync(endpoint))
            await asyncio.wait([other], timeout=0.3)
        assert await other == 0

    asyncio.run(request())


def test_the_hooks_of_a_request_release_only_its_own_choice() -> None:
    gpus = LOCKS.lock_any(["gpu0", "gpu1"])

    async def hook(method: str) -> Any:
        return await anyio.to_thread.run_sync(lambda: getattr(gpus, method)())

    async def rival() -> None:
        with pytest.raises(polylock.Error, match="has not acquired"):
            await hook("release")
        await hook("acquire")
        await hook("release")

    async def request() -> None:
        guard = await hook("acquire")
        await asyncio.create_task(rival())
        assert LOCKS.names() == [guard.name]
        await hook("release")
        assert not guard.held

    asyncio.run(request())


def test_the_hook_of_a_refused_request_frees_no_rival_on_its_thread() -> None:
    lock = LOCKS.lock("a", wait=0)
    guard = contextvars.Context().run(lock.acquire)
    with pytest.raises(polylock.Busy):
        contextvars.Context().run(lock.acquire)
    with pytest.raises(polylock.Error, match="unclear"):
        contextvars.Context().run(lock.release)
    assert guard.held
    guard.release()


def test_the_manuals_dependency_serves_more_requests_than_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("POLYLOCK_URL", "memory:?request_timeout=1h")
    exec(examples()["carts.py"], module := {})
    scope = {"type": "http", "method": "POST", "path": "/carts/7", "query_string": b"", "headers": []}
    send = mock.AsyncMock()

    async def main() -> None:
        await asyncio.gather(*(module["app"](dict(scope), None, send) for _ in range(50)))

    asyncio.run(main())
    assert [call.args[0].get("status") for call in send.call_args_list].count(200) == 50
