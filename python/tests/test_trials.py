"""Long trials under load. `pytest -m trial -s` runs them, and prints their figures."""

import contextlib
import os
import signal
import socket
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import polylock
from support import TIMEOUT, Server, examples, lines, running, until

pytestmark = pytest.mark.trial

PERIOD = 2
"""The seconds between two scheduled runs of the job."""

WORK = f"""
    slot = time.time() // {PERIOD}
    with open("runs", "a", buffering=1) as runs:
        print("began", slot, os.getpid(), file=runs)
        await asyncio.sleep(1)
        print("ended", slot, os.getpid(), file=runs)
"""


def test_four_uvicorn_workers_through_ten_rolling_restarts(server: Server, name: str, tmp_path: Path) -> None:
    """Each restart replaces all four workers in turn. The first gets TERM while it runs the job."""
    source = (
        examples()["scheduled_api.py"]
        .replace("0 9 * * 1-5", f"*/{PERIOD} * * * * *")
        .replace("daily-report", name)
    )
    (tmp_path / "api.py").write_text(
        "import time\n" + source.replace('\n    print("sending the report")\n', WORK)
    )
    locks, runs, log = polylock.connect(server.url), tmp_path / "runs", tmp_path / "log"
    with contextlib.ExitStack() as stack:
        listener, file = (
            stack.enter_context(socket.create_server(("127.0.0.1", 0))),
            stack.enter_context(log.open("a")),
        )
        command = ["uvicorn", "api:app", "--fd", listener.fileno()]
        options = {
            "cwd": tmp_path,
            "env": server.environment,
            "stderr": file,
            "pass_fds": [listener.fileno()],
        }
        workers = {}

        def start() -> None:
            ready = log.read_text().count("running on")
            worker = stack.enter_context(running(*command, **options))
            workers[worker.pid] = worker
            until(lambda: log.read_text().count("running on") > ready)

        def stop(process: int) -> None:
            workers[process].terminate()
            workers.pop(process).wait()
            assert not [it for it in locks.status(name).holders if it.label.endswith(f":{process}")]

        for _ in range(4):
            start()
        for _ in range(10):
            signal.alarm(2 * TIMEOUT)
            [last] = until(lambda: [line for line in lines(runs)[-1:] if line.startswith("began")])
            for process in sorted(workers, key=lambda process: not last.endswith(f" {process}")):
                stop(process)
                start()
        for process in list(workers):
            stop(process)
    began, ended = (
        Counter(int(float(it.split()[1])) for it in lines(runs) if word in it) for word in ("began", "ended")
    )
    print(f"\n{len(began)} slots, {began.total()} starts, {ended.total()} ends")
    assert began == ended == Counter(range(min(began), max(began) + 1))
    assert locks.names(name) == [] and log.read_text().count("shutdown complete") == 44


@pytest.fixture(params=["redis", "postgres", *os.environ.get("POLYLOCK_TRIAL_URLS", "").split()])
def url(request: pytest.FixtureRequest) -> str:
    """Returns a server's URL with the default timeouts. POLYLOCK_TRIAL_URLS adds your own servers."""
    if ":" in request.param:
        return str(request.param)
    return str(request.getfixturevalue(request.param).url.split("request_timeout")[0].rstrip("?&"))


def test_threads_that_lock_a_thousand_names_cost_no_held_lock(url: str, name: str) -> None:
    locks, ready, ttl = polylock.connect(url), threading.Barrier(1000), 3

    def churn(number: int) -> Counter[str]:
        outcomes: Counter[str] = Counter()
        ready.wait()
        end = time.monotonic() + 5 * ttl
        while time.monotonic() < end:
            try:
                with locks.lock(f"{name}/{number}", wait=ttl):
                    outcomes["held"] += 1
            except polylock.Error as error:
                outcomes[type(error).__name__] += 1
        return outcomes

    held = [locks.lock(f"{name}/held/{number}", ttl=ttl).acquire() for number in range(100)]
    with ThreadPoolExecutor(1000) as pool:
        outcomes = sum(pool.map(churn, range(1000)), Counter())
    statistics = locks.statistics()
    print(f"\n{dict(outcomes)}; {statistics.lost} lost; slowest renewal: {statistics.renew.max:.2f} s")
    assert all(guard.held for guard in held) and statistics.lost == 0 and outcomes["held"] >= 1000
    assert locks.close() == []
