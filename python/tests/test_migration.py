"""Runs the three versions of each example in docs/migrating.md against each other."""

import itertools
import os
import re
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from redis import Redis
from redis.exceptions import LockError

import polylock
from support import TIMEOUT, Server

PAGE = Path(__file__).parents[2] / "docs/migrating.md"
VERSIONS = ["old", "both", "new"]

every_pair = pytest.mark.parametrize(("holder", "contender"), list(itertools.permutations(VERSIONS, 2)))


def versions(pattern: str) -> dict[str, str]:
    return dict(zip(VERSIONS, re.findall(pattern, PAGE.read_text()), strict=True))


@every_pair
def test_redis_py_is_excluded_only_by_taking_both_locks(
    redis: Server, name: str, holder: str, contender: str
) -> None:
    sources = versions(r"```python\n([^`]*)```")
    charged = []

    def attempt(version: str, charge: Callable[[], None]) -> None:
        """Runs a version on connections of its own, and gives up if a lock is busy."""
        source = re.sub(r"(locks\.lock\(.*?)\)", r"\1, wait=0)", sources[version])
        source = source.replace("timeout=", "blocking=False, timeout=").replace("orders/42", name)
        locks = polylock.connect(redis.url)
        with Redis.from_url(redis.url.split("?")[0]) as client, suppress(polylock.Busy, LockError):
            exec(source, {"locks": locks, "client": client, "charge": charge})
        assert locks.close() == []

    def hold() -> None:
        charged.append("holder")
        with ThreadPoolExecutor() as other_thread:
            other_thread.submit(attempt, contender, lambda: charged.append("overlap")).result()

    attempt(holder, hold)
    attempt(contender, lambda: charged.append("next"))
    assert charged == (["holder", "next"] if "both" in (holder, contender) else ["holder", "overlap", "next"])


@every_pair
def test_flock_is_excluded_only_by_taking_both_locks(tmp_path: Path, holder: str, contender: str) -> None:
    commands = versions(r"(.*)\./import\.sh +#")
    server = Server(f"file://{tmp_path}/locks?request_timeout=60s")
    server.environment["PATH"] += os.pathsep + os.environ["PATH"]

    def without_waiting(version: str) -> list[str]:
        command = commands[version].replace("/var/lock", str(tmp_path))
        return re.sub(r"(flock|polylock run) ", r"\1 -n -E 75 ", command).split()

    def contend() -> int:
        command = [*without_waiting(contender), "true"]
        return subprocess.run(command, env=server.environment, timeout=TIMEOUT).returncode

    with server.start(*without_waiting(holder), "sh", "-c", "echo held; cat") as process:
        assert process.stdout.readline() == "held\n"
        assert contend() == (75 if "both" in (holder, contender) else 0)
        process.communicate(timeout=TIMEOUT)
    assert (process.returncode, contend()) == (0, 0)
