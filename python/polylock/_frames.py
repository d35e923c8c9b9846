"""Inspects stack frames to find out how a block was entered.

If frames are unavailable or their bytecode is unknown, a block counts as one that other code may end. A wait
for its lock then logs a warning instead of raising `Deadlock`.
"""

from __future__ import annotations

import contextlib
import dis
import inspect
import sys
import weakref
from collections import deque
from dataclasses import dataclass
from types import FrameType


def _opcodes(names: str) -> set[int]:
    return {dis.opmap[name] for name in names.split() if name in dis.opmap}


_WITH = _opcodes("SETUP_WITH BEFORE_WITH BEFORE_ASYNC_WITH LOAD_SPECIAL")
_CALL_OF_ENTER = _opcodes(
    "CACHE CALL EXTENDED_ARG GET_AWAITABLE LOAD_COMMON_CONSTANT LOAD_CONST PUSH_NULL SEND YIELD_FROM"
)
_GENERATOR = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_ENTER = {"__enter__", "__aenter__"}
_ENTER_STACK = {"enter_context", "enter_async_context"}
_WRAPPER = {*_ENTER, *_ENTER_STACK, "__exit__", "__aexit__"}


@dataclass
class MovableBlock:
    """A block inside a generator or on an `ExitStack`, both of which can be passed to other code."""

    is_async: bool
    is_nested_in_with: bool
    stack: weakref.ref[deque[object]] | None

    @staticmethod
    def entered_by(frame: FrameType | None, is_async: bool) -> MovableBlock:
        # Unlike the stack itself, this attribute follows the blocks when `pop_all` moves them.
        entries = None
        if frame and _is_of_contextlib(frame, _ENTER_STACK):
            entries = getattr(frame.f_locals.get("self"), "_exit_callbacks", None)
        stack = weakref.ref(entries) if isinstance(entries, deque) else None
        return MovableBlock(is_async, _is_nested_in_with(frame), stack)

    def shares_stack_with(self, other: MovableBlock | None) -> bool:
        return bool(other and other.stack and self.stack and other.stack() is self.stack())


def caller() -> FrameType | None:
    """Returns the frame that has called the calling function."""
    try:
        return sys._getframe(2)
    except (AttributeError, ValueError):
        return None


def is_plain_with(frame: FrameType | None) -> bool:
    """Whether the frame that looks up `__exit__` belongs to neither a generator nor an `ExitStack`."""
    if frame is None or frame.f_code.co_flags & _GENERATOR:
        return False
    # Since Python 3.15, `ExitStack` also binds `__exit__` to the instance, through a helper in `inspect`.
    return frame.f_globals.get("__name__") not in ("contextlib", "inspect")


def forwarder(frame: FrameType | None, fallback: object) -> weakref.ref[object] | None:
    """Returns the wrapper whose `__enter__` has called this frame, or `fallback` if it cannot be tracked."""
    if not (frame and frame.f_back and frame.f_back.f_code.co_name in _ENTER):
        return None
    try:
        return weakref.ref(frame.f_back.f_locals["self"])
    except (KeyError, TypeError):
        return weakref.ref(fallback)


def wrappers(frame: FrameType | None) -> list[object]:
    """Returns the objects that forward an `__enter__` or `__exit__` call, and any calling generator."""
    found: list[object] = []
    while frame and frame.f_code.co_name in _WRAPPER:
        if "self" in frame.f_locals:
            found.append(frame.f_locals["self"])
        frame = frame.f_back
    return [*found, frame] if frame and frame.f_code.co_flags & _GENERATOR else found


def _is_nested_in_with(frame: FrameType | None) -> bool:
    """Whether only `with` statements and `@contextmanager` functions lead from a plain `with` to here."""
    while frame and _is_entering(frame):
        if not frame.f_code.co_flags & _GENERATOR:
            return True
        driver = frame.f_back
        frame = driver.f_back if driver and _is_of_contextlib(driver, _ENTER) else None
    return False


def _is_entering(frame: FrameType) -> bool:
    """Whether a `with` statement of this frame is calling `__enter__` or `__aenter__`."""
    code, offset = frame.f_code.co_code, frame.f_lasti
    while code[offset] == dis.EXTENDED_ARG:  # Python 3.10 points at the prefix of a long instruction
        offset += 2
    while offset > 0 and code[offset] in _CALL_OF_ENTER:
        offset -= 2
    return offset >= 0 and code[offset] in _WITH


def _is_of_contextlib(frame: FrameType, functions: set[str]) -> bool:
    return frame.f_globals is vars(contextlib) and frame.f_code.co_name in functions
