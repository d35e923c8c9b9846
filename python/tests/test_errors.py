import importlib.metadata
import importlib.resources
import math
import pickle
import socket
import traceback
from collections.abc import Callable
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import polylock
from support import PASSWORD, Server

LOCKS = polylock.connect("memory:")

DURATIONS: dict[str, Callable[[Any], object]] = {
    "ttl of connect": lambda value: polylock.connect("memory:", ttl=value),
    "grace": lambda value: polylock.connect("memory:", grace=value),
    "max_hold": lambda value: polylock.connect("memory:", max_hold=value),
    "ttl of lock": lambda value: LOCKS.lock("a", ttl=value),
    "ttl of election": lambda value: LOCKS.election("a", ttl=value),
    "max_hold of lock": lambda value: LOCKS.lock("a", max_hold=value),
    "wait of acquire": lambda value: LOCKS.lock("a").acquire(wait=value),
    "wait of campaign": lambda value: LOCKS.election("a").campaign("me", wait=value),
    "wait of lock": lambda value: LOCKS.lock("a", wait=value),
    "wait of once": lambda value: LOCKS.once("a", key="k", wait=value),
    "wait of close": LOCKS.close,
    "per": lambda value: LOCKS.once("a", per=value),
}

TEXTS: dict[str, Callable[[Any], object]] = {
    "url": polylock.connect,
    "label": lambda value: polylock.connect("memory:", label=value).lock("a").acquire(),
    "name of lock": LOCKS.lock,
    "name of locked": LOCKS.locked,
    "name of status": LOCKS.status,
    "name of once": lambda value: LOCKS.once(value, key="k"),
    "name of election": LOCKS.election,
    "schedule": lambda value: LOCKS.once("a", schedule=value),
    "key": lambda value: LOCKS.once("a", key=value),
    "time_zone": lambda value: LOCKS.once("a", per="1d", time_zone=value),
}

COUNTS: dict[str, Callable[[Any], object]] = {
    "permits": lambda value: LOCKS.semaphore("a", value),
    "take": lambda value: LOCKS.semaphore("a", 3, take=value),
    "attempts": lambda value: LOCKS.once("a", key="k", attempts=value),
}

BAD_DURATIONS = [-1, -0.5, math.nan, math.inf, 1e18, 10**400, timedelta(-1), timedelta.max, "", "soon", "-1s"]

CASES = [
    pytest.param(argument.split()[0], call, wrong_types, wrong_values, id=argument)
    for calls, wrong_types, wrong_values in [
        (DURATIONS, [True, b"1", [1], 1j], BAD_DURATIONS),
        (TEXTS, [1, b"a", ["a"]], ["", "a\0b", "\ud800", "x" * 100_000]),
        (COUNTS, [True, 1.0, "1"], [0, -1, 2**32, 10**400]),
    ]
    for argument, call in calls.items()
]


@pytest.mark.parametrize(("argument", "call", "wrong_types", "wrong_values"), CASES)
def test_a_bad_argument_is_named(
    argument: str, call: Callable[[Any], object], wrong_types: list[object], wrong_values: list[object]
) -> None:
    for kind, values in [(TypeError, wrong_types), (polylock.InvalidArgument, wrong_values)]:
        for value in values:
            with pytest.raises(kind, match=f"`{argument}`"):
                call(value)


@pytest.mark.parametrize(
    ("kind", "argument", "call"),
    [
        (ValueError, "ttl", lambda: LOCKS.lock("a", ttl=0).acquire()),
        (ValueError, "ttl", lambda: polylock.connect("memory:", ttl="2d").lock("a").acquire()),
        (ValueError, "ttl", lambda: polylock.connect("memory:?ttl=soon")),
        (ValueError, "per", lambda: LOCKS.once("a", per="2d")),
        (ValueError, "take", lambda: LOCKS.semaphore("a", 3, take=4)),
        (ValueError, "permits", lambda: LOCKS.semaphore("a", 65_537)),
        (TypeError, "shared", lambda: LOCKS.lock("a", shared="no")),
        (TypeError, "reentrant", lambda: LOCKS.lock("a", reentrant="no")),
        (ValueError, "max_hold", lambda: LOCKS.lock("a", max_hold=0).acquire()),
        (ValueError, "name", lambda: LOCKS.locked("orders/{typo}")(lambda order: None)),
        (TypeError, "per", lambda: LOCKS.once("a")),
        (TypeError, "schedule", lambda: LOCKS.once("a", per="1h", schedule="@daily")),
        (TypeError, "time_zone", lambda: LOCKS.once("a", key="k", time_zone="UTC")),
        (TypeError, "key", lambda: LOCKS.once("a", key="k").repeat(print)),
        (TypeError, "work", lambda: LOCKS.once("a", key="k")(None)),
        (TypeError, "address", lambda: LOCKS.election("a").campaign(None).__enter__()),
    ],
)
def test_a_bad_combination_is_named(kind: type[Exception], argument: str, call: Callable[[], object]) -> None:
    with pytest.raises(kind, match=f"`{argument}`"):
        call()


def assert_raises_without_password(kind: type[Exception], call: Callable[[], object]) -> None:
    with pytest.raises(kind) as raised:
        call()
    assert PASSWORD not in "".join(traceback.format_exception(raised.value)) + repr(raised.value)


def test_a_wrong_password_is_denied_and_not_shown(server: Server) -> None:
    locks = polylock.connect(server.url.replace(PASSWORD, PASSWORD + "x"))
    assert PASSWORD not in repr(locks) and ":***@127.0.0.1" in repr(locks)
    assert_raises_without_password(polylock.Denied, locks.lock("a").acquire)


def test_a_bad_url_does_not_show_its_password(server: Server) -> None:
    for kind, url in [
        (TypeError, server.url.encode()),
        (ValueError, "x" + server.url),
        (ValueError, server.url + "&nonsense=1"),
        (ValueError, server.url + "&ttl"),
        (ValueError, server.url + "\ud800"),
        (polylock.Denied, server.url.replace(PASSWORD, PASSWORD + "?")),
    ]:
        assert_raises_without_password(kind, lambda url=url: polylock.connect(url).lock("a").acquire())


@pytest.mark.parametrize("scheme", ["redis", "postgres"])
def test_a_server_that_does_not_listen_is_unavailable(scheme: str) -> None:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        locks = polylock.connect(f"{scheme}://u:{PASSWORD}@127.0.0.1:{reserved.getsockname()[1]}/0")
        assert_raises_without_password(polylock.Unavailable, locks.lock("a", wait=0.3).acquire)
        assert_raises_without_password(polylock.Unavailable, locks.lock("a", ttl=0.3).acquire)


def test_a_failed_connection_is_tried_again(redis: Server, tmp_path: Path, name: str) -> None:
    file = tmp_path / "password"
    file.write_text("wrong")
    lock = polylock.connect(redis.url.replace(f":{PASSWORD}@", "") + f"&password_file={file}").lock(name)
    with pytest.raises(polylock.Denied):
        lock.acquire()
    file.write_text(PASSWORD)
    lock.acquire().release()


def test_exceptions_have_one_base_and_can_be_pickled() -> None:
    exported = [getattr(polylock, name) for name in polylock.__all__]
    exceptions = [kind for kind in exported if isinstance(kind, type) and issubclass(kind, Exception)]
    assert len(exceptions) == 10
    for kind in exceptions:
        assert issubclass(kind, polylock.Error)
        assert type(pickle.loads(pickle.dumps(kind("text")))) is kind


def test_the_wheel_has_types_and_every_backend() -> None:
    assert (importlib.resources.files("polylock") / "py.typed").is_file()
    assert polylock.__version__ == importlib.metadata.version("polylock")
    with pytest.raises(polylock.InvalidArgument) as raised:
        polylock.connect("nonsense:")
    supported = str(raised.value).split("This build supports:")[1].split(".")[0]
    backends = [
        "etcd",
        "file",
        "kubernetes",
        "memcached",
        "memory",
        "mysql",
        "postgres",
        "redis",
        "s3",
        "zookeeper",
    ]
    assert [backend for backend in backends if f" {backend}:" not in supported] == []


def test_pickling_a_client_fails_with_the_way_out():
    for value in [LOCKS, LOCKS.lock("a"), LOCKS.once("a", per="1h")]:
        with pytest.raises(TypeError, match=r"call `polylock\.connect` inside the task"):
            pickle.dumps(value)
