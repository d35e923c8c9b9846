"""Compares polylock with redis-py's `Lock`, on a Redis server that it starts.

pair        the median time of `with lock: pass` on a free lock, in turns of 100
hand-overs  how often in a second a lock passes to another process; each holds it for a millisecond
"""

import argparse
import multiprocessing
import socket
import statistics
import subprocess
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from itertools import pairwise
from threading import Barrier

import redis

import polylock

Make = Callable[[str], AbstractContextManager[object]]

CONTENDERS = ["polylock", "redis-py", "redis-py, sleep=1ms"]


def connect(contender: str, port: int) -> Make:
    if contender == "polylock":
        return polylock.connect(f"redis://127.0.0.1:{port}").lock
    client = redis.Redis(host="127.0.0.1", port=port)
    sleep = 0.1 if contender == "redis-py" else 0.001  # 0.1 is its default
    return lambda name: client.lock(f"{contender}/{name}", timeout=30, sleep=sleep)


def pairs(port: int, seconds: float) -> dict[str, float]:
    makers = {contender: connect(contender, port) for contender in CONTENDERS}
    times: dict[str, list[float]] = {contender: [] for contender in CONTENDERS}
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for contender, make in makers.items():
            for _ in range(100):
                begin = time.perf_counter()
                with make("pair"):
                    pass
                times[contender].append(time.perf_counter() - begin)
    return {contender: statistics.median(its) for contender, its in times.items()}


def contend(contender: str, port: int, ready: Barrier, seconds: float) -> list[float]:
    """Returns the moments at which this process got the lock."""
    make, moments = connect(contender, port), []
    with make("contended"):
        pass
    ready.wait()
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        with make("contended"):
            moments.append(time.monotonic())
            time.sleep(0.001)
    return [moment for moment in moments if moment < end]


def hand_overs(contender: str, port: int, processes: int, seconds: float) -> tuple[float, float]:
    """Returns the hand-overs and all acquisitions in a second."""
    context = multiprocessing.get_context("spawn")
    with context.Manager() as manager, context.Pool(processes) as pool:
        moments = pool.starmap(
            contend, [(contender, port, manager.Barrier(processes), seconds)] * processes, 1
        )
    holds = sorted((moment, process) for process, its in enumerate(moments) for moment in its)
    changes = sum(before != after for (_, before), (_, after) in pairwise(holds))
    return changes / seconds, len(holds) / seconds


def start_redis() -> tuple[subprocess.Popen[bytes], int]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    server = subprocess.Popen(command, stdout=subprocess.PIPE)
    assert server.stdout
    if not any(b"Ready to accept" in line for line in server.stdout):
        raise SystemExit("redis-server did not start")
    return server, port


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--seconds", type=float, default=5, help="length of each measurement")
    parser.add_argument("--processes", type=int, default=4, help="how many processes want one lock")
    arguments = parser.parse_args()
    server, port = start_redis()
    try:
        pair = pairs(port, arguments.seconds)
        print("| lock | pair | hand-overs a second | acquisitions a second |\n| --- | --- | --- | --- |")
        for contender in CONTENDERS:
            changes, holds = hand_overs(contender, port, arguments.processes, arguments.seconds)
            print(f"| {contender} | {pair[contender] * 1e6:.0f} µs | {changes:.0f} | {holds:.0f} |")
    finally:
        server.terminate()
        server.wait()


if __name__ == "__main__":
    main()
