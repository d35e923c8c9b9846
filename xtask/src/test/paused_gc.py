"""A pytest plugin that pauses automatic garbage collection between the end of a test and its teardown.

Some frozen tests leave a held lock in a reference cycle, and polylock's fixture releases it at teardown. If
the collector happens to run first, polylock rightly warns about an abandoned lock, and that fails the test.
"""

import gc
from collections.abc import Generator

import pytest


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_pyfunc_call() -> Generator[None, object, object]:
    try:
        return (yield)
    finally:
        gc.disable()


def pytest_runtest_logfinish() -> None:
    gc.enable()
