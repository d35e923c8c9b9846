from __future__ import annotations

from collections.abc import AsyncIterator, Hashable, Iterator
from typing import NamedTuple

from . import _native
from ._blocks import Blocks
from ._calls import ask, ask_async, run, run_async
from ._guard import Duration, Guard
from ._hold import Hold
from ._request import Request


class Leader(NamedTuple):
    """What the leader has published, and its fencing token. A later leader has a larger one."""

    address: str
    token: int


class Leadership(Guard):
    """This process leads. Releasing it resigns."""

    def proclaim(self, address: str) -> None:
        """Publishes another address."""
        run(self._native.proclaim(address))

    async def proclaim_async(self, address: str) -> None:
        """As `proclaim`, for asyncio."""
        await run_async(self._native.proclaim(address))


class Campaign(Blocks[Leadership]):
    """Waits until this process leads, in `with` or `async with`. A loss ends it as it ends a `Lock`."""

    def __init__(self, server: Hashable, lock: _native.Lock, address: str) -> None:
        super().__init__(server, lock)
        self._address = address

    def _request(self, lock: _native.Lock) -> Request:
        return Request(self._server, lock, lambda lock: _native.campaign(lock, self._address))

    def _wrap(self, hold: Hold) -> Leadership:
        return Leadership(hold)


class Election:
    """Elects one leader among many processes, and tells all who it is. `Locks.election` makes it."""

    def __init__(self, server: Hashable, lock: _native.Lock) -> None:
        self._server, self._lock = server, lock

    def campaign(self, address: str, *, wait: Duration | None = None) -> Campaign:
        """Returns a context manager that waits until this process leads, and publishes `address`.

        It raises `Busy` if another process still leads after the time to `wait`. Default: no limit.
        """
        return Campaign(self._server, self._lock.with_wait(wait), address)

    def leader(self) -> Leader | None:
        """Returns the present leader. One that has died is returned until its lease ends."""
        return _leader(run(_native.leader(self._lock)))

    async def leader_async(self) -> Leader | None:
        """As `leader`, for asyncio."""
        return _leader(await run_async(_native.leader(self._lock)))

    def observe(self) -> Iterator[Leader | None]:
        """Yields the present leader, and then each new one. `None` means that nobody leads."""
        observer = _native.Observer(self._lock)
        while True:
            yield _leader(ask(observer.next))

    async def observe_async(self) -> AsyncIterator[Leader | None]:
        """As `observe`, for `async for`."""
        observer = _native.Observer(self._lock)
        while True:
            yield _leader(await ask_async(observer.next))

    def __repr__(self) -> str:
        return f"<polylock.Election {self._lock.name!r}>"


def _leader(fields: tuple[str, int] | None) -> Leader | None:
    return Leader(*fields) if fields else None
