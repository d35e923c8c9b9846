from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from typing import NamedTuple

from . import _native
from ._blocks import Blocks
from ._calls import run, run_async
from ._guard import Guard


class Leader(NamedTuple):
    """What the leader has published, and its fencing token. A later leader has a larger one."""

    address: str
    token: int


class Leadership(Guard):
    """This process leads. Releasing it resigns."""

    __slots__ = ()

    def proclaim(self, address: str) -> None:
        """Publishes another address."""
        run(self._native.proclaim(address))

    async def proclaim_async(self, address: str) -> None:
        """As `proclaim`, for asyncio."""
        await run_async(self._native.proclaim(address))


class Campaign(Blocks[Leadership]):
    """Waits until this process leads, in `with` or `async with`. A loss ends it as it ends a `Lock`."""

    __slots__ = ("_address", "_native")

    def __init__(self, native: _native.Election, address: str) -> None:
        super().__init__()
        self._native = native
        self._address = address

    def _begin(self) -> _native.Call[_native.Guard]:
        return self._native.campaign(self._address)

    def _wrap(self, native: _native.Guard | None) -> Leadership:
        assert native is not None
        return Leadership(native)


class Election:
    """Elects one leader among many processes, and tells all who it is. `Locks.election` makes it."""

    __slots__ = ("_name", "_native")

    def __init__(self, name: str, native: _native.Election) -> None:
        self._name = name
        self._native = native

    def campaign(self, address: str) -> Campaign:
        """Returns a context manager that waits until this process leads, and publishes `address`."""
        return Campaign(self._native, address)

    def leader(self) -> Leader | None:
        """Returns the present leader. One that has died is returned until its lease ends."""
        return _leader(run(self._native.leader()))

    async def leader_async(self) -> Leader | None:
        """As `leader`, for asyncio."""
        return _leader(await run_async(self._native.leader()))

    def observe(self) -> Iterator[Leader | None]:
        """Yields the present leader, and then each new one. `None` means that nobody leads."""
        observer = self._native.observe()
        while True:
            yield _leader(run(observer.next()))

    async def observe_async(self) -> AsyncIterator[Leader | None]:
        """As `observe`, for `async for`."""
        observer = self._native.observe()
        while True:
            yield _leader(await run_async(observer.next()))

    def __repr__(self) -> str:
        return f"<polylock.Election {self._name!r}>"


def _leader(fields: tuple[str, int] | None) -> Leader | None:
    return Leader(*fields) if fields else None
