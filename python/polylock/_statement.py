"""Connects the `__exit__` of a block with its `__enter__`."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable, Sequence
from functools import partial

from . import _frames

_next = threading.local()


class Statement:
    """One execution of `with`, or one entry of an `ExitStack`."""

    wrappers: Sequence[Callable[[], object]] = ()
    """References to the objects that have called `__enter__`. Only set if `is_manual` is true."""
    closer: Callable[[], object]
    """A weak reference to what ends the block: its own `__exit__`, or the wrapper that has entered it.

    It dies if the program drops that wrapper, or the result of `ExitStack.pop_all`. A bare call of
    `__enter__` has none.
    """

    def __init__(self, stays_with_owner: bool, is_manual: bool = False) -> None:
        self.is_manual = is_manual
        """Whether the program has called `__enter__` itself."""
        self.stays_with_owner = stays_with_owner
        """`False` for an `ExitStack` and inside a generator, because both can be passed to other code."""

    @staticmethod
    def take(manager: object) -> Statement:
        """Returns the statement that is calling the manager's `__enter__`."""
        statement: Statement | None = vars(_next).pop("statement", None)
        # The last lookup is stale if, for example, the program has only tested for `__exit__`.
        if statement is None or statement.closer() is None:
            statement = Statement(stays_with_owner=False, is_manual=True)
            statement.closer = _frames.forwarder(_frames.caller(), manager) or (lambda: None)
        return statement

    @staticmethod
    def forget() -> None:
        """Forgets the last lookup of `__exit__`, which no `__enter__` follows if it is called directly."""
        vars(_next).clear()


class Exit:
    """Gives each block an `__exit__` of its own, which passes a `Statement` to `leave`.

    Python does not tell `__exit__` which block ends. But just before they call `__enter__`, both `with` and
    `ExitStack` look `__exit__` up.
    """

    def __init__(self, leave: Callable[..., object]) -> None:
        # `unittest.mock` follows this attribute to see whether the method is async.
        self.__wrapped__ = leave

    def __get__(self, instance: object, kind: object = None) -> Callable[..., object]:
        _next.statement = statement = Statement(
            instance is not None and _frames.is_plain_with(_frames.caller())
        )
        leave = partial(self.__wrapped__, *(() if instance is None else (instance,)), statement=statement)
        statement.closer = weakref.ref(leave)
        return leave
