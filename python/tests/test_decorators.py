"""Tests that a decorator either locks a name that identifies the arguments, or raises an error."""

import asyncio
import contextlib
import copy
import enum
import functools
import io
import sys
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
IN_TOKYO = datetime(2000, 1, 1, tzinfo=timezone(timedelta(hours=9)))

Decorator = Callable[[str], Any]
both = pytest.mark.parametrize(
    "decorator", [LOCKS.locked, functools.partial(LOCKS.once, key="v1")], ids=["locked", "once"]
)


@dataclass
class Order:
    id: object


@dataclass(frozen=True)
class User:
    id: int = field(repr=False)


class ObjectId:
    def __str__(self) -> str:
        return "65f1"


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


def name_of(decorator: Decorator, template: str, a: object, b: object = None) -> str:
    return decorator("n" + template)(lambda a, b: LOCKS.names("n")[0][1:])(a, b)


@both
def test_a_plain_or_explicit_name_is_silent(decorator: Decorator, caplog: pytest.LogCaptureFixture) -> None:
    for value in [-1, "x/y", "<crash at 0x1f>", None, uuid.uuid4(), date(2000, 1, 1), (1, "a")]:
        assert name_of(decorator, "{a}", value) == str(value)
    assert name_of(decorator, "{a!s}/{b:.2f}", Decimal("1.0"), 2.0) == "1.0/2.00"
    assert caplog.messages == []


@pytest.mark.parametrize(
    "value",
    [str(uuid.UUID(int=1)), 1.5, Decimal("1.0"), ObjectId(), Order(7), {"x": 1}, {"x"}, IN_TOKYO],
)
def test_a_doubtful_name_warns_once(value: object, caplog: pytest.LogCaptureFixture) -> None:
    for same in [value, copy.copy(value), str(value)]:
        assert name_of(LOCKS.locked, "{a}-{b}", same, 7) == f"{value}-7"
    assert len(caplog.messages) == 1 and "{a!s}" in caplog.text


@both
@pytest.mark.parametrize("kind", [str, int])
def test_an_enum_warns_if_an_equal_value_gives_another_name(decorator, kind, caplog):
    for member in [enum.Enum("Plain", {"ONE": 1}).ONE, enum.IntEnum("Number", {"TWO": 2}).TWO]:
        name_of(decorator, "{a}", member)
    assert caplog.messages == []
    member = enum.Enum("Mixed", {"ONE": kind(1)}, type=kind).ONE
    assert name_of(decorator, "{a}", member) == format(member)
    # Python 3.10 fills in the value, and later versions the name.
    assert len(caplog.messages) == (format(member) != "1")


@both
def test_an_enum_works_even_if_its_value_cannot_be_compared_with_it(decorator, caplog):
    class Limits:
        seats = 1

        def __eq__(self, other):
            return self.seats == other.seats

        def __hash__(self):
            return self.seats

    assert name_of(decorator, "{a}", enum.Enum("Plan", {"FREE": Limits()}).FREE) == "Plan.FREE"
    assert caplog.messages == []


@both
@pytest.mark.parametrize("template", ["{a}", "{a!s}"])
def test_a_name_that_differs_by_process_is_refused(decorator: Decorator, template: str) -> None:
    for value in [object(), [object()], Order(name_of), {"x", "y"}, {"tags": {"x", "y"}}]:
        with pytest.raises(TypeError, match="attribute"):
            name_of(decorator, template, value)


collisions = pytest.mark.parametrize("calls", [[("x", "y/z"), ("x/y", "z")], [(User(1), 0), (User(2), 0)]])


@collisions
def test_different_arguments_can_share_a_lock(calls: list[Any], caplog: pytest.LogCaptureFixture) -> None:
    assert len({name_of(LOCKS.locked, "{a}/{b}", *it) for it in calls}) == 1
    assert "may not identify" in caplog.text


@collisions
@pytest.mark.parametrize(("name", "key"), [("{a}/{b}", "v1"), ("job", "{a}/{b}")])
def test_a_job_is_not_skipped_for_other_arguments(calls: list[Any], name: str, key: str) -> None:
    job = LOCKS.once(name, key=key)(lambda a, b: "ran")
    assert job(*calls[0]) == "ran"
    for _ in range(2):
        with pytest.raises(polylock.InvalidArgument, match="different arguments"):
            job(*calls[1])
        assert job(*calls[0]) is None
    explicit = LOCKS.once(name.replace("}", "!s}"), key=key.replace("}", "!s}"))(lambda a, b: "ran")
    assert [explicit(*it) for it in calls] == [None, None]


@pytest.mark.parametrize(("name", "key"), [("{user}", "{user.id}"), ("{user.id}", "{user}")])
def test_either_the_name_or_the_key_can_tell_jobs_apart(name: str, key: str) -> None:
    job = LOCKS.once(name, key=key)(lambda user: user.id)
    assert [job(User(it)) for it in (1, 2, 1, 2)] == [1, 2, None, None]


def test_a_job_that_is_due_runs_with_other_arguments() -> None:
    job = LOCKS.once("{user}", key="v1")(lambda user: 1 / user.id)
    with pytest.raises(ZeroDivisionError):
        job(User(0))
    assert [job(User(1)), job(User(1))] == [1, None]


@pytest.mark.parametrize("collect", [lambda rows: iter(list(rows)), lambda rows: io.StringIO("".join(rows))])
def test_a_wrapper_can_return_what_it_has_collected_from_a_generator(collect: Callable[..., Any]) -> None:
    def rows() -> Iterator[str]:
        yield from LOCKS.names()

    assert list(LOCKS.locked("a")(functools.wraps(rows)(lambda: collect(rows())))()) == ["a"]


@pytest.mark.parametrize("braces", ["{}", "{:d}", "{ user }", "{user=}", "{str(user)}"])
def test_braces_that_look_like_a_placeholder_warn_once(braces: str, caplog: pytest.LogCaptureFixture) -> None:
    welcome = LOCKS.once("welcome/" + braces, key="v1")(lambda user: user)
    assert [welcome(1), welcome(2)] == [1, None] and LOCKS.jobs() == ["welcome/" + braces]
    assert len(caplog.messages) == 1 and caplog.messages[0].startswith(braces)


@pytest.mark.parametrize("name", ["{my-shop}", "{{}}", "{{ user }}", "{user:>{width}}", "{user.real}"])
def test_other_braces_are_silent(name: str, caplog: pytest.LogCaptureFixture) -> None:
    assert LOCKS.once(name, key="v1")(lambda user, width: user)(1, 2) == 1
    assert LOCKS.once("{no-signature}", key=name.replace("user", "-").replace("width", "-"))(int)() == 0
    assert caplog.messages == []


@pytest.mark.parametrize("work", [lambda user: user, lambda **arguments: arguments["user"]])
def test_a_hash_tag_that_contains_the_name_of_a_parameter_is_silent(work: Callable, caplog) -> None:
    assert LOCKS.once("{user-jobs}:welcome", key="v1")(work)(user=1) == 1
    assert caplog.messages == []


def test_a_key_in_json_is_silent(caplog: pytest.LogCaptureFixture) -> None:
    assert LOCKS.once("job", key='{"user": 1}')(lambda user: user)(1) == 1
    assert caplog.messages == []


@pytest.mark.skipif(sys.version_info < (3, 14), reason="annotations are not evaluated lazily")
def test_literal_braces_work_with_an_annotation_that_only_type_checkers_know() -> None:
    @LOCKS.once("{my shop}:welcome", key="v1")
    def welcome(user: Unknown) -> int:  # noqa: F821
        return 1

    assert welcome(None) == 1
