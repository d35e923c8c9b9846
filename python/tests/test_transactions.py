"""Runs the Python example of the guide on transactions."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

import polylock
from support import TIMEOUT, Server, examples, until


def test_a_fence_waits_for_the_commit_and_refuses_an_earlier_holder(postgres: Server) -> None:
    example = {}
    exec(examples()["deposit.py"], example)
    deposit, locks, url = example["deposit"], polylock.connect(postgres.url), postgres.url.split("?")[0]
    with (
        ThreadPoolExecutor(1) as pool,
        psycopg.connect(url, autocommit=True) as one,
        psycopg.connect(url, autocommit=True) as other,
    ):
        one.execute("CREATE TABLE accounts AS SELECT 7 AS id, 0 AS balance")
        blockers = f"SELECT pg_blocking_pids({other.info.backend_pid})"
        # Inside this outer transaction, `deposit` releases its lock before the commit.
        with one.transaction():
            deposit(locks, one)
            second = pool.submit(deposit, locks, other)
            until(lambda: one.execute(blockers).fetchone()[0])
        second.result(TIMEOUT)

        one.execute("SELECT polylock.fence('accounts/7', %s)", (2**62,))
        with pytest.raises(psycopg.errors.lookup("55000")):
            deposit(locks, other)
        assert one.execute("SELECT balance FROM accounts").fetchall() == [(2,)]
