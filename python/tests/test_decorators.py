"""A decorator protects the body under a name that identifies the arguments, or it refuses."""

import asyncio
import contextlib
import functools
import uuid
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import pytest
from django.utils.decorators import method_decorator

import polylock

LOCKS = polylock.connect("memory:?request_timeout=1h")

Decorator = Callable[[str], Any]
both = pytest.mark.parametrize(
    "decorator", [LOCKS.locked, functools.partial(LOCKS.once, key="v1")], ids=["locked", "once"]
)


@dataclass
class Order:
    id: object


@dataclass
class User:
    id: int = field(repr=False)


@both
def test_a_body_that_would_run_after_the_release_is_refused(decorator: Decorator) -> None:
    def rows() -> Iterator[list[str]]:
        yield LOCKS.names()

    async def rows_async() -> AsyncIterator[None]:
        yield

    wrapped = functools.wraps(rows)
    for work in [
        contextlib.contextmanager(rows),
        contextlib.asynccontextmanager(rows_async),
        wrapped(lambda: rows()),
    ]:
        with pytest.raises(TypeError, match="generator"):
            decorator("a")(work)()
    assert "a" in decorator("a")(wrapped(lambda: next(rows())))()


@both
def test_the_method_decorator_of_django_works(decorator: Decorator) -> None:
    class View:
        @method_decorator(decorator("orders/{pk}"))
        def post(self, request: None, pk: int) -> list[str]:
            return LOCKS.names("orders")

        @method_decorator([decorator("orders/{pk}"), LOCKS.locked("other")])
        async def dispatch(self, request: None, *args: object, **kwargs: object) -> list[str]:
            return LOCKS.names("orders")

    assert (View().post(None, pk=7), View().post(None, 8)) == (["orders/7"], ["orders/8"])
    assert asyncio.run(View().dispatch(None, pk=9)) == ["orders/9"]


def test_a_missing_keyword_is_named() -> None:
    with pytest.raises(polylock.InvalidArgument, match="pk"):
        LOCKS.locked("{pk}")(lambda **_: None)(id=1)


@pytest.mark.parametrize("prefix", ["{shop}:", "{{shop}}:", "{{user}}:", "{}", "}{-", '{"user": '])
def test_other_braces_do_not_merge_jobs(prefix: str) -> None:
    welcome = LOCKS.once(prefix + "{user}", key="v1")(lambda user: user)
    assert [welcome(1), welcome(2), welcome(1)] == [1, 2, None]
    assert LOCKS.jobs() == [f"{prefix}1", f"{prefix}2"]


@both
def test_a_name_identifies_its_arguments(decorator: Decorator) -> None:
    def name_of(template: str, a: object, b: object = None) -> str:
        return decorator("n" + template)(lambda a, b: LOCKS.names("n")[0][1:])(a, b)

    for value in [-1, "x/y", None, uuid.uuid4(), date(2000, 1, 1), (1, "a"), Order(7)]:
        assert name_of("{a}", value) == str(value)
    in_tokyo = datetime.now(timezone(timedelta(hours=9)))
    for value in [{"x", "y"}, {"x": 1}, 1.0, Decimal("1.0"), in_tokyo, [object()], Order(name_of), User(7)]:
        with pytest.raises(TypeError, match="attribute"):
            name_of("{a}", value)
    for value in [object(), {"x", "y"}]:
        with pytest.raises(TypeError, match="attribute"):
            name_of("{a!s}", value)
    assert name_of("{a!s}/{b:.2f}", Decimal("1.0"), 2.0) == "1.0/2.00"
    assert name_of("{a}/{b}", "x", "y/z") == "x/y/z"
    for template, value in [("{a}/{b}", "x/y"), ("{a}{b}", 1), ("{a}::{b}", "x:")]:
        with pytest.raises(polylock.InvalidArgument, match="separator"):
            name_of(template, value)
