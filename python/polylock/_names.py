"""Builds the name of a lock or job from the arguments of a call."""

from __future__ import annotations

import dataclasses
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
from collections.abc import Callable, Container
from typing import Any

from ._errors import InvalidArgument
from ._logs import logger

Template = Callable[..., str]
"""Takes the arguments of the decorated function."""

_FORMATTER = string.Formatter()
_BRACES = re.compile(r"\{\{|\{(?P<root>\w+)(?:[.\[!:](?:[^{}]|\{\w+\})*)?\}|[{}]")
_ADDRESS = re.compile(r" at 0x[0-9a-f]+")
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
"""Two values of one of these types have the same text exactly if they are equal."""


def of_lock(text: str, work: Callable[..., object]) -> Template | None:
    """Returns `None` if the name is constant. Each field must name an argument, as in `str.format`."""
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
                raise InvalidArgument(f"invalid `name`: {{{field}}} is no parameter of the function")

    def fill(*args: Any, **kwargs: Any) -> str:
        check(arguments := parameters.bind(args, kwargs))
        return _fill(text, arguments)

    check(parameters)
    return fill


def of_job(text: str, work: Callable[..., object]) -> Template | None:
    """As `of_lock`, but braces around anything except an argument stay, as in a hash tag of Redis."""
    roots = {match["root"] for match in _BRACES.finditer(text) if match["root"]}
    if not roots:
        return None
    parameters = _Parameters(work)

    def warn_once(known: Container[str]) -> None:
        for root in [root for root in sorted(roots) if root not in known]:
            roots.discard(root)
            logger.warning("{%s} in %r is no parameter, so it is the same for all calls", root, text)

    def fill(*args: Any, **kwargs: Any) -> str:
        warn_once(arguments := parameters.bind(args, kwargs))
        escaped = _BRACES.sub(lambda it: it[0] if it["root"] in arguments else _escape(it[0]), text)
        return _fill(escaped, arguments)

    warn_once(parameters)
    return fill if roots else None


class _Parameters:
    """The names that a function accepts. With `**kwargs`, only a call shows which of them it gets."""

    def __init__(self, work: Callable[..., object]) -> None:
        # Django's `method_decorator` passes a `partial` of the bound method. It claims to wrap the unbound
        # one, whose `self` would shift all arguments.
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


def _fill(text: str, arguments: dict[str, Any]) -> str:
    """Raises unless the name identifies the arguments. With `!s` or a format, the caller vouches for that."""
    previous, separator = None, ""
    for literal, field, spec, conversion in _FORMATTER.parse(text):
        separator += literal
        if field is None:
            continue
        if previous and _runs_into(previous[1], separator):
            raise InvalidArgument(
                f"invalid `name` or `key`: {text!r} does not show where {{{previous[0]}}} ends, so other "
                "arguments could give the same text; put a separator after it that its value does not "
                f"contain, or write {{{previous[0]}!s}} to accept that"
            )
        value, is_explicit = _FORMATTER.get_field(field, (), arguments)[0], bool(spec or conversion)
        if not _is_exact(value) and (not is_explicit or _differs_by_process(value, conversion)):
            raise TypeError(
                f"the text of a {type(value).__name__} may not identify it in every process; use an "
                f"attribute, as in {{{field}.id}}"
                + ("" if is_explicit else f", or write {{{field}!s}} if its `str` is unique and stable")
            )
        previous, separator = None if is_explicit else (field, value), ""
    return text.format_map(arguments)


def _is_exact(value: object) -> bool:
    if isinstance(value, datetime.datetime | datetime.time):
        return not value.utcoffset()  # equal times have different texts in different zones
    if isinstance(value, tuple | list):
        return all(map(_is_exact, value))
    if dataclasses.is_dataclass(value) and not isinstance(value, type | enum.Enum):
        fields = {it.name: getattr(value, it.name) for it in dataclasses.fields(value) if it.compare}
        shown = ", ".join(f"{name}={item!r}" for name, item in fields.items())
        return format(value).endswith(f"({shown})") and all(map(_is_exact, fields.values()))
    return isinstance(value, _EXACT)


def _differs_by_process(value: object, conversion: str | None) -> bool:
    text = str(_FORMATTER.convert_field(value, conversion))
    return isinstance(value, set | frozenset) or _ADDRESS.search(text) is not None


def _runs_into(value: object, separator: str) -> bool:
    """Whether the first separator in the name comes before the end of the value."""
    if isinstance(value, int):
        return not separator or separator.isdigit()
    text = format(value)
    return isinstance(value, str | pathlib.PurePath) and (text + separator).find(separator) < len(text)
