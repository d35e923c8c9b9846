from __future__ import annotations

from types import FrameType, TracebackType
from typing import TYPE_CHECKING

from . import _frames
from ._hold import Hold
from ._statement import Exit, Statement


class Exits:
    """Implements `__exit__` and `__aexit__`, which end the hold of their own statement."""

    def _hold_of(self, statement: Statement, caller: FrameType | None) -> Hold:
        raise NotImplementedError

    def _exit(
        self, kind: object, error: BaseException | None, traceback: object, statement: Statement
    ) -> None:
        Statement.forget()  # another greenlet may call `__enter__` during the release
        self._hold_of(statement, _frames.caller()).leave(statement, error)

    async def _aexit(
        self, kind: object, error: BaseException | None, traceback: object, statement: Statement
    ) -> None:
        Statement.forget()
        await self._hold_of(statement, _frames.caller()).leave_async(statement, error)

    if TYPE_CHECKING:

        def __exit__(
            self,
            kind: type[BaseException] | None,
            error: BaseException | None,
            traceback: TracebackType | None,
        ) -> None: ...

        async def __aexit__(
            self,
            kind: type[BaseException] | None,
            error: BaseException | None,
            traceback: TracebackType | None,
        ) -> None: ...

    else:
        __exit__, __aexit__ = Exit(_exit), Exit(_aexit)
