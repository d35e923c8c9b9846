"""A pytest plugin that lets one test of earlier releases log a missed run.

The test forks beside a job that repeats every second, and then blocks the parent. If the parent happens to be
claiming the job just then, the child has to wait for a ttl. polylock rightly warns about the times that were
missed, and that fails the test. Today's version of the test has the same filter.
"""

import sys

import pytest

TEST = "test_a_repeating_greenlet_goes_on_in_the_child_of_a_parent_that_blocks"
FILTER = """
import logging
logging.getLogger("polylock").addFilter(lambda record: "the job has missed" not in record.getMessage())
"""


@pytest.fixture
def missed_runs_are_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("support._PRELUDE", sys.modules["support"]._PRELUDE + FILTER)


def pytest_itemcollected(item: pytest.Function) -> None:
    if item.name == TEST:
        item.fixturenames.append("missed_runs_are_allowed")
