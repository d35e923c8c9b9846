"""A program for the release 0.1.2. Never edit it: it stands for the programs that we cannot edit."""

import asyncio
import socket
import threading
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

import polylock
from polylock import (
    Busy,
    Campaign,
    Closed,
    Denied,
    Duration,
    Election,
    Error,
    Guard,
    InvalidArgument,
    Job,
    Leader,
    Leadership,
    Lock,
    LockLost,
    Locks,
    Once,
    TooManyAttempts,
    Unavailable,
    Unsupported,
    connect,
)

# No request times out, however slow the machine is.
URL = "memory:?request_timeout=1h"
HOURS: list[Duration] = [3600, 3600.0, timedelta(hours=1), "1h"]
EVERY_SECOND = "* * * * * *"


@pytest.fixture
def memory() -> Iterator[Locks]:
    locks = connect(url=URL, ttl="1h", grace="1m", max_hold="1d", label="me")
    yield locks
    assert locks.close(wait=0) == []


def test_a_lock_is_acquired_used_and_released(memory: Locks) -> None:
    token = 0
    for hour in HOURS:
        lock = memory.lock(name="orders/42", wait=hour, ttl=hour, shared=False)
        with lock as guard:
            assert isinstance(lock, Lock) and isinstance(guard, Guard)
            assert (lock.name, guard.name, guard.held) == ("orders/42", "orders/42", True)
            assert guard.token > token and 0 < guard.remaining <= 3600
            token = guard.token
            guard.check()
            guard.sleep(time=0.001)
            with pytest.raises(Busy):
                memory.lock("orders/42", wait=0).acquire()
        assert not guard.held

    guard = lock.acquire()
    guard.release()
    guard.release()
    with pytest.raises(LockLost):
        guard.check()


def test_a_directory_has_locks(tmp_path: Path) -> None:
    first, second = (connect(f"file://{tmp_path}/locks?request_timeout=1h") for _ in range(2))
    with first.lock("n"), pytest.raises(Busy):
        second.lock("n", wait=0).acquire()
    assert first.close() == second.close() == []


def test_readers_and_permits_share_a_lock(memory: Locks) -> None:
    with memory.lock("n", shared=True), memory.lock("n", shared=True), pytest.raises(Busy):
        memory.lock("n", wait=0).acquire()
    two = memory.semaphore(name="pool", permits=3, take=2, wait="1h", ttl="1h")
    with two, memory.semaphore("pool", 3), pytest.raises(Busy):
        memory.semaphore("pool", 3, wait=0).acquire()


def test_a_job_runs_once(memory: Locks) -> None:
    once = memory.once(name="migration", key="v1", attempts=2, wait="1h", ttl="1h")
    with pytest.raises(ZeroDivisionError), once:
        raise ZeroDivisionError
    with once as job:
        assert isinstance(once, Once) and isinstance(job, Job) and isinstance(job, Guard)
        assert job.attempt == 2
    with once as job:
        assert job is None

    @memory.once("sum", key="v1")
    def add(a: int, b: int) -> int:
        return a + b

    assert (add(1, b=2), add(1, b=2), add.__name__) == (3, None, "add")
    assert memory.once("daily", per="1d", time_zone="UTC")(work=lambda: "ran")() == "ran"
    assert memory.once("weekdays", schedule="0 9 * * 1-5")(lambda: "ran")() == "ran"

    failing = memory.once("failing", key="v1", attempts=1)(lambda: 1 / 0)
    for error in (ZeroDivisionError, TooManyAttempts):
        with pytest.raises(error):
            failing()


def test_a_job_is_repeated_until_the_locks_close(memory: Locks) -> None:
    has_run = threading.Event()
    repeat = memory.once("tick", schedule=EVERY_SECOND).repeat
    timer = threading.Thread(target=lambda: repeat(work=has_run.set), daemon=True)
    timer.start()
    assert has_run.wait(120)
    memory.close("1h")
    timer.join()


def test_a_leader_is_elected_and_observed(memory: Locks) -> None:
    election = memory.election(name="leader", ttl="1h")
    changes, campaign = election.observe(), election.campaign(address="a:1")
    assert isinstance(election, Election) and isinstance(campaign, Campaign)
    assert next(changes) is None
    with campaign as leadership:
        assert isinstance(leadership, Leadership) and isinstance(leadership, Guard)
        assert next(changes) == Leader(address="a:1", token=leadership.token)
        leadership.proclaim(address="a:2")
        leader = election.leader()
        assert leader and (leader.address, leader.token) == tuple(leader) == ("a:2", leadership.token)
    assert election.leader() is None


def test_locks_and_elections_work_with_asyncio(memory: Locks) -> None:
    async def main() -> None:
        async with memory.lock("n") as first:
            await first.sleep_async(time=0.001)
        second = await memory.lock("n").acquire_async()
        await second.release_async()
        assert second.token > first.token and not second.held

        election = memory.election("leader")
        changes = election.observe_async()
        assert await anext(changes) is None
        async with election.campaign("a:1") as leadership:
            assert await anext(changes) == ("a:1", leadership.token)
            await leadership.proclaim_async(address="a:2")
            assert await election.leader_async() == ("a:2", leadership.token)
        assert await memory.close_async(wait=0) == []

    asyncio.run(main())


def test_jobs_work_with_asyncio(memory: Locks) -> None:
    @memory.once("double", key="v1")
    async def double(number: int) -> int:
        return 2 * number

    async def main() -> None:
        assert (await double(2), await double(2)) == (4, None)
        async with memory.once("double", key="v2") as job:
            assert job and job.attempt == 1

        attempts: asyncio.Queue[str] = asyncio.Queue()
        once = memory.once("tick", schedule=EVERY_SECOND)
        timer = asyncio.create_task(once.repeat_async(work=lambda: attempts.put("ran")))
        assert await attempts.get() == "ran"
        timer.cancel()
        with pytest.raises(asyncio.CancelledError):
            await timer

    asyncio.run(main())


def test_a_loss_stops_the_work() -> None:
    locks = connect(URL, max_hold=0.2)

    async def main() -> None:
        async with locks.lock("task"):
            await asyncio.Event().wait()

    with pytest.raises(LockLost):
        asyncio.run(main())
    with pytest.raises(LockLost), locks.lock("thread") as guard:
        guard.sleep("1h")
    assert locks.close() == []
    with pytest.raises(Closed):
        locks.lock("n").acquire()


def test_errors_have_classes(memory: Locks) -> None:
    errors = [Busy, Closed, Denied, InvalidArgument, LockLost, TooManyAttempts, Unavailable, Unsupported]
    assert all(issubclass(error, Error) for error in errors) and issubclass(InvalidArgument, ValueError)
    with pytest.raises(InvalidArgument):
        memory.lock("n", wait="soon")
    with pytest.raises(TypeError):
        memory.lock("n", shared="yes")
    # Nobody listens at a port that is only bound.
    with socket.socket() as silent, pytest.raises(Unavailable):
        silent.bind(("127.0.0.1", 0))
        connect(f"redis://127.0.0.1:{silent.getsockname()[1]}").lock("n", wait=0).acquire()
    assert polylock.__version__[0].isdigit()
