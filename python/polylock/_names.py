"""Builds the name of a lock or job from the arguments of a call."""

from __future__ import annotations

import contextlib
import datetime
import enum
import functools
import inspect
import ipaddress
import numbers
import pathlib
import re
import string
import uuid
from collections.abc import Callable, Container, Hashable
from typing import Any, NamedTuple

from ._errors import InvalidArgument
from ._logs import logger


class Filled(NamedTuple):
    """A name or key, and the values that it is meant to identify."""

    text: str
    values: list[object]


Template = Callable[..., Filled]
"""A function that builds a name from the arguments of the decorated function."""

_FORMATTER = string.Formatter()
_BRACES = re.compile(r"\{\{|\{(?P<root>\w+)(?:[.\[!:](?:[^{}]|\{\w+\})*)?\}|[{}]")
_SINGLE_BRACES = re.compile(r"(?<!\{)\{([^{}'\"]*)\}")
_ADDRESS = re.compile(r" at 0x[0-9a-f]+>")
_EXACT = (
    str,
    bytes,
    numbers.Rational,
    type(None),
    enum.Enum,
    uuid.UUID,
    pathlib.PurePath,
    datetime.date,
    datetime.timedelta,
    ipaddress.IPv4Address,
    ipaddress.IPv6Address,
)
"""The types whose values have the same string form if and only if they are equal."""


def of_lock(text: str, work: Callable[..., object]) -> Callable[..., str] | None:
    """Returns a function that builds a lock's name, or `None` if the name is constant.

    Each placeholder must name an argument of `work`, as in `str.format`.
    """
    if "{" not in text:
        return None
    try:
        parameters = _Parameters(work)
        fields = [field for _, field, _, _ in _FORMATTER.parse(text) if field is not None]
    except ValueError as problem:
        raise InvalidArgument(f"invalid `name`: {problem}") from None

    def check(known: Container[str]) -> None:
        for field in fields:
            if re.split(r"[.\[]", field)[0] not in known:
                raise InvalidArgument(f"invalid `name`: {{{field}}} is not a parameter of the function")

    def fill(*args: Any, **kwargs: Any) -> str:
        check(arguments := parameters.bind(args, kwargs))
        return _fill(text, arguments).text

    check(parameters)
    return fill


def of_job(text: str, work: Callable[..., object]) -> Template | None:
    """Works like `of_lock`, but keeps braces that do not name an argument, such as a Redis hash tag."""
    with contextlib.suppress(Exception):  # the signature may be missing, or have an undefined annotation
        _warn_of_near_misses(text, work)
    roots = {match["root"] for match in _BRACES.finditer(text) if match["root"]}
    if not roots:
        return None
    parameters = _Parameters(work)

    def warn(known: Container[str]) -> None:
        for root in sorted(root for root in roots if root not in known):
            _warn_once(text, root, "is not a parameter of the function, so it stays the same for all calls")

    def fill(*args: Any, **kwargs: Any) -> Filled:
        warn(arguments := parameters.bind(args, kwargs))
        escaped = _BRACES.sub(lambda it: it[0] if it["root"] in arguments else _escape(it[0]), text)
        return _fill(escaped, arguments)

    warn(parameters)
    return fill if any(root in parameters for root in roots) else None


def _warn_of_near_misses(text: str, work: Callable[..., object]) -> None:
    """Warns of braces such as `{}` or `{ user }`, which look like a placeholder but stay as they are."""
    for braces in _SINGLE_BRACES.finditer(text):
        if not _BRACES.fullmatch(braces[0]):
            is_unnamed = braces[1].strip()[:1] in ("", ":", "!")
            words = re.findall(r"[\w-]+", braces[1])  # a hash tag such as `{user-jobs}` is one word
            if is_unnamed or any(word.isidentifier() and word in _Parameters(work) for word in words):
                problem = "is no placeholder, so it stays the same for all calls"
                _warn_once(text, braces[1], f"{problem}; put only a parameter's name between the braces")


def forget() -> None:
    """Forgets earlier calls, so that the arguments of one test cannot collide with those of another."""
    _seen.cache_clear()
    _warn_once.cache_clear()


class _Parameters:
    """The parameter names of a function. With `**kwargs`, names can only be checked at each call."""

    def __init__(self, work: Callable[..., object]) -> None:
        # Django's `method_decorator` passes a `partial` of the bound method. Its `__wrapped__` is the unbound
        # method, whose `self` would shift all arguments.
        inner = inspect.unwrap(work, stop=lambda it: isinstance(it, functools.partial))
        if isinstance(inner, functools.partial):
            work = functools.partial(inner.func, *inner.args, **inner.keywords)
        self._signature = inspect.signature(work)

    def __contains__(self, name: object) -> bool:
        return any(it.name == name or it.kind is it.VAR_KEYWORD for it in self._signature.parameters.values())

    def bind(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, Any]:
        bound = self._signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return kwargs | bound.arguments


def _escape(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")


def _fill(text: str, arguments: dict[str, Any]) -> Filled:
    """Fills in the placeholders. Raises if the name is certainly unreliable, and warns if it may be.

    With `!s` or a format, the caller accepts that different values can have the same text.
    """
    values: list[object] = []
    previous, separator = None, ""
    for literal, field, spec, conversion in _FORMATTER.parse(text):
        separator += literal
        if field is None:
            continue
        if previous and _runs_into(values[-1], separator):
            _doubt(text, previous)
        value = _FORMATTER.get_field(field, (), arguments)[0]
        if _differs_by_process(value, conversion, spec):
            raise TypeError(
                f"the text of a {type(value).__name__} differs between processes, so it cannot be part of "
                f"a name; use an attribute, as in {{{field}.id}}"
            )
        previous, separator = None if spec or conversion else field, ""
        if previous:
            values.append(value)
            if not _is_exact(value):
                _doubt(text, field)
    return Filled(text.format_map(arguments), values)


class JobArguments:
    """Notices when a job is skipped because other arguments have produced the same name and key.

    Locks need no such check, because calls that share a lock merely take turns.
    """

    def __init__(self, origin: Hashable, name: Filled, key: Filled | None) -> None:
        """Stores only strings and hashes, to keep no argument alive. `7` and `"7"` count as equal."""
        self._origin = origin
        self._job = f"the job {name.text!r}" + (f" with the key {key.text!r}" if key else "")
        values = name.values + (key.values if key else [])
        self._facts: dict[object, object] = {"texts": list(map(format, values))}
        for position, value in enumerate(values):
            with contextlib.suppress(TypeError):  # the value may be unhashable
                # The hash of NaN, or of an object without `__eq__`, comes from its address.
                if hash(value) != object.__hash__(value):
                    self._facts[position, type(value)] = hash(value)

    def check(self, is_due: bool) -> None:
        seen = _seen(self._origin, self._job)
        if is_due:
            seen.update(self._facts)
        elif any(seen.setdefault(key, fact) != fact for key, fact in self._facts.items()):
            raise InvalidArgument(
                f"invalid `name` or `key`: different arguments produced {self._job}, so this call would be "
                "skipped; use unique attributes with a separator that they do not contain, or add `!s` to "
                "the fields to accept that"
            )


@functools.lru_cache(maxsize=1024)
def _seen(origin: Hashable, job: str) -> dict[object, object]:
    """Returns what is known about the arguments that have produced this job before."""
    return {}


def _doubt(text: str, field: str) -> None:
    advice = "use a string or an integer, followed by a separator that it does not contain"
    _warn_once(text, field, f"may not identify its argument; {advice}, or write {{{field}!s}} if it does")


@functools.lru_cache(maxsize=1024)  # `method_decorator` decorates its method again for each call
def _warn_once(text: str, field: str, problem: str) -> None:
    logger.warning("{%s} in %r %s", field, text, problem)


def _is_exact(value: object, text_of: Callable[[object], str] = format) -> bool:
    if isinstance(value, datetime.datetime | datetime.time):
        return not value.utcoffset()  # equal times have different texts in different zones
    if isinstance(value, tuple | list):
        return all(_is_exact(it, repr) for it in value)
    if isinstance(value, enum.Enum):
        with contextlib.suppress(Exception):  # the value's `__eq__` may expect its own type
            # `Region.EU` can equal "eu", and yet print its name.
            if value == value.value:
                return text_of(value) == text_of(value.value)
    return isinstance(value, _EXACT)


def _differs_by_process(value: Any, conversion: str | None, spec: str | None = None) -> bool:
    """Whether the value's string form contains a memory address or depends on the order of a set."""
    if _is_exact(value) or (spec and not conversion):
        return False
    if type(value) in (set, frozenset) and len(value) > 1:
        return True
    if type(value) in (tuple, list, dict):
        return any(_differs_by_process(it, "r") for it in (value.items() if type(value) is dict else value))
    return _ADDRESS.search(format(_FORMATTER.convert_field(value, conversion))) is not None


def _runs_into(value: object, separator: str) -> bool:
    """Whether the separator fails to mark the value's end, as when the value contains the separator."""
    if isinstance(value, int):
        return not separator or separator.isdigit()
    text = format(value)
    return isinstance(value, str | pathlib.PurePath) and (text + separator).find(separator) < len(text)
