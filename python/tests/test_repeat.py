"""Tests what ends `repeat`, and that a job never ends or counts as done in silence."""

import asyncio
import concurrent.futures
import contextlib
import gc
import itertools
import logging
import signal
import sys
import weakref

import click
import pytest
from django.utils.functional import SimpleLazyObject

import polylock
from support import Server

LOCKS = polylock.connect("memory:?request_timeout=1h")

counts_cancellations = pytest.mark.skipif(sys.version_info < (3, 11), reason="tasks do not count them")


def test_ctrl_c_ends_repeat_although_click_converts_it(caplog: pytest.LogCaptureFixture) -> None:
    job = LOCKS.once("job", per=1)

    @click.command()
    def command() -> None:
        job.stop()
        signal.raise_signal(signal.SIGINT)

    with pytest.raises(KeyboardInterrupt):
        job.repeat(lambda: command([], standalone_mode=False))
    assert "Abort" in caplog.text and "not repeated" in caplog.text


def test_the_exit_of_a_signal_handler_ends_repeat_although_the_cleanup_fails() -> None:
    job = LOCKS.once("job", per=1)

    def work() -> None:
        job.stop()
        before = signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
        try:
            signal.raise_signal(signal.SIGUSR1)
        finally:
            signal.signal(signal.SIGUSR1, before)
            raise ConnectionError

    with pytest.raises(SystemExit):
        job.repeat(work)


def test_an_exit_that_the_work_converts_is_a_failure_despite_an_unrelated_signal() -> None:
    job = LOCKS.once("job", per=1)

    def work() -> None:
        job.stop()
        before = signal.signal(signal.SIGUSR1, lambda *_: None)
        signal.raise_signal(signal.SIGUSR1)
        signal.signal(signal.SIGUSR1, before)
        try:
            sys.exit(2)
        except SystemExit as error:
            raise RuntimeError("the tool has failed") from error

    job.repeat(work)
    assert [run.outcome for run in LOCKS.history("job").runs] == ["failed"]


def test_a_watchdog_that_interrupts_the_work_does_not_end_repeat() -> None:
    job = LOCKS.once("job", per=1)

    def work() -> None:
        job.stop()
        try:
            signal.raise_signal(signal.SIGINT)
        except KeyboardInterrupt:
            raise TimeoutError from None

    try:
        job.repeat(work)
    except KeyboardInterrupt:  # pytest would take it for the user's
        pytest.fail("the timeout has ended `repeat`")
    assert [run.outcome for run in LOCKS.history("job").runs] == ["failed"]


def test_a_ctrl_c_from_before_the_run_does_not_end_repeat() -> None:
    job = LOCKS.once("job", per=1)
    try:
        raise KeyboardInterrupt
    except KeyboardInterrupt:
        job.repeat(lambda: job.stop() or 1 / 0)


@counts_cancellations
@pytest.mark.parametrize("cleanup", ["fails", "times out"])
def test_a_cancellation_ends_repeat_although_the_cleanup_fails(cleanup: str, caplog) -> None:
    job = LOCKS.once("job", per=1)

    async def work() -> None:
        job.stop()
        asyncio.current_task().cancel()
        try:
            await asyncio.Event().wait()
        finally:
            if cleanup == "fails":
                raise ConnectionError("the rollback has failed")
            async with asyncio.timeout(0):
                await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(job.repeat_async(work))
    assert ("rollback" if cleanup == "fails" else "TimeoutError") in caplog.text


async def fail_in_a_group() -> None:
    """Before Python 3.13, this leaves the current task marked as cancelled."""
    async with asyncio.TaskGroup() as group:
        group.create_task(asyncio.wait_for(asyncio.Event().wait(), 0.01))


async def await_a_cancelled_task() -> None:
    task = asyncio.create_task(asyncio.Event().wait())
    task.cancel()
    await task


async def time_out_after_a_group() -> None:
    with contextlib.suppress(Exception):
        await fail_in_a_group()
    await asyncio.wait_for(asyncio.Event().wait(), 0.01)


async def fail_in_a_second_group() -> None:
    with contextlib.suppress(Exception):
        await fail_in_a_group()
    async with asyncio.TaskGroup() as group:
        group.create_task(fail_in_a_group())
        await asyncio.Event().wait()


async def lose_a_lock_after_a_group() -> None:
    with contextlib.suppress(Exception):
        await fail_in_a_group()
    async with LOCKS.lock("inner", max_hold=0.1):
        await asyncio.Event().wait()


async def convert_the_cancellation_of_another_task() -> None:
    try:
        await await_a_cancelled_task()
    except asyncio.CancelledError as error:
        raise OSError from error


async def convert_a_cancellation_after_a_group() -> None:
    with contextlib.suppress(Exception):
        await fail_in_a_group()
    await convert_the_cancellation_of_another_task()


async def fail_in_the_cleanup(interrupted) -> None:
    try:
        await interrupted
    finally:
        raise ConnectionError("the rollback has failed")


async def fail_in_the_cleanup_of_a_timeout_after_a_group() -> None:
    with contextlib.suppress(Exception):
        await fail_in_a_group()
    async with asyncio.timeout(0):
        await fail_in_the_cleanup(asyncio.Event().wait())


async def fail_in_the_cleanup_of_a_cancelled_task_after_a_group() -> None:
    with contextlib.suppress(Exception):
        await fail_in_a_group()
    await fail_in_the_cleanup(await_a_cancelled_task())


async def fail_after_a_group_in_the_cleanup_of_a_timeout() -> None:
    async def step() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            with contextlib.suppress(Exception):
                await fail_in_a_group()

    async with asyncio.timeout(0):
        await fail_in_the_cleanup(step())


@counts_cancellations
@pytest.mark.parametrize("when", ["before the coroutine", "together with a timeout"])
def test_a_cancellation_ends_repeat_whenever_it_arrives(when: str) -> None:
    job = LOCKS.once("job", per=1)

    async def time_out() -> None:
        async with asyncio.timeout(0):
            asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
            await asyncio.Event().wait()

    def work():
        job.stop()
        if when == "together with a timeout":
            return fail_in_the_cleanup(time_out())
        asyncio.current_task().cancel()
        return fail_in_the_cleanup(asyncio.sleep(3600))

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(job.repeat_async(work))


@pytest.mark.skipif(sys.version_info >= (3, 12), reason="only the garbage collector frees it there")
def test_a_failed_run_drops_its_variables() -> None:
    job, variables = LOCKS.once("job", per=1), weakref.WeakSet()

    async def work() -> None:
        job.stop()
        variables.add(event := asyncio.Event())
        await asyncio.create_task(asyncio.wait_for(asyncio.Event().wait(), 0))
        event.set()

    async def main() -> None:
        await job.repeat_async(work)
        assert not variables

    logging.disable()  # pytest would keep the logged traceback
    gc.disable()
    try:
        asyncio.run(main())
    finally:
        gc.enable()
        logging.disable(logging.NOTSET)


@counts_cancellations
@pytest.mark.parametrize("is_in_child", [False, True])
def test_a_cancellation_after_a_group_ends_repeat_although_the_cleanup_fails(is_in_child: bool) -> None:
    job = LOCKS.once("job", per=1)

    async def work() -> None:
        job.stop()
        with contextlib.suppress(Exception):
            await fail_in_a_group()
        step = fail_in_the_cleanup(asyncio.Event().wait())
        step = asyncio.create_task(step) if is_in_child else step
        asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
        await step

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(job.repeat_async(work))


@pytest.mark.parametrize(
    "failures",
    [
        pytest.param([fail_in_a_group, await_a_cancelled_task], marks=counts_cancellations),
        pytest.param([time_out_after_a_group], marks=counts_cancellations),
        pytest.param([fail_in_a_second_group], marks=counts_cancellations),
        pytest.param([lose_a_lock_after_a_group], marks=counts_cancellations),
        pytest.param([convert_a_cancellation_after_a_group], marks=counts_cancellations),
        pytest.param([fail_in_the_cleanup_of_a_timeout_after_a_group], marks=counts_cancellations),
        pytest.param([fail_in_the_cleanup_of_a_cancelled_task_after_a_group], marks=counts_cancellations),
        pytest.param([fail_after_a_group_in_the_cleanup_of_a_timeout], marks=counts_cancellations),
        [convert_the_cancellation_of_another_task],
    ],
)
def test_a_cancellation_within_the_work_does_not_end_repeat(failures: list, caplog) -> None:
    job = LOCKS.once("job", per=1)
    runs = iter([*failures, job.stop])
    asyncio.run(job.repeat_async(lambda: next(runs)()))
    assert caplog.text.count("the job 'job' has failed") == len(failures)


GREEN_JOB = """
        import logging
        logging.disable()
        warnings.simplefilter("ignore")
        from {} import Timeout, sleep, spawn, with_timeout
        job = locks.once(name, per=1)
"""


@pytest.mark.parametrize(
    ("library", "wait"),
    [
        *itertools.product(
            ["gevent", "eventlet"], ["with Timeout(0.001): sleep(3600)", "with_timeout(0.001, sleep, 3600)"]
        ),
        ("gevent", "spawn(sleep, 3600).get(timeout=0.001)"),
        ("gevent", "from gevent.event import AsyncResult; AsyncResult().get(timeout=0.001)"),
    ],
)
def test_a_timeout_within_the_work_is_a_failed_run(redis: Server, name: str, library: str, wait: str) -> None:
    source = f"""
        def work():
            job.stop()
            {wait}

        job.repeat(work)
    """
    redis.run_python(GREEN_JOB.format(library) + source, name)
    assert redis.outcomes(name) == ["failed"]


@pytest.mark.parametrize("library", ["gevent", "eventlet"])
@pytest.mark.parametrize("call", ["job.repeat(work)", "job(work)()"])
@pytest.mark.parametrize("is_silent", [False, True])
def test_a_timeout_around_a_job_interrupts_it(redis: Server, name: str, library, call, is_silent) -> None:
    source = f"""
        from contextlib import ExitStack

        def work():
            job.stop()
            # The timeout starts only now, so that it cannot expire before the run.
            around.enter_context(Timeout(0.001, {False if is_silent else None}))
            time.sleep(0.05)  # this blocks the event loop, so the timeout is late
            sleep(3600)

        try:
            with ExitStack() as around:
                {call}
                print("the timeout is lost")
        except Timeout:
            pass
    """
    assert redis.run_python(GREEN_JOB.format(library) + source, name) == ""
    assert redis.outcomes(name) == ["interrupted"]


def test_an_unknown_base_exception_ends_repeat() -> None:
    class Shutdown(BaseException):
        pass

    def work() -> None:
        job.stop()
        raise Shutdown

    job = LOCKS.once("job", per=1)
    with pytest.raises(Shutdown):
        job.repeat(work)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(("options", "work"), [({"per": 1}, None), ({"key": "v1"}, print)])
def test_a_mistake_that_prevents_repeating_is_logged(is_async: bool, options, work, caplog) -> None:
    job = LOCKS.once("job", **options)
    with pytest.raises(TypeError) as raised:
        asyncio.run(job.repeat_async(work)) if is_async else job.repeat(work)
    assert f"is not repeated any more: {raised.value}" in caplog.text


@pytest.mark.parametrize("form", ["def", "async def", "repeat", "repeat_async"])
@pytest.mark.parametrize("is_finished", [False, True])
def test_a_job_that_returns_a_future_warns_unless_it_has_finished(form, is_finished, caplog) -> None:
    job, future = LOCKS.once("job", per=1), concurrent.futures.Future()
    if is_finished:
        future.set_result(None)

    def work():
        job.stop()
        return future

    async def work_async():
        return work()

    if form == "repeat_async":
        asyncio.run(job.repeat_async(work_async))
    elif form == "repeat":
        job.repeat(work)
    else:
        assert (job(work)() if form == "def" else asyncio.run(job(work_async)())) is future
    assert caplog.text.count("counts as done") == (not is_finished)
    assert [run.outcome for run in LOCKS.history("job").runs] == ["done"]


def test_a_job_that_forgets_to_await_warns_but_a_locked_function_does_not(caplog) -> None:
    async def forgetful():
        return asyncio.sleep(0)

    async def main() -> None:
        await (await LOCKS.locked("a")(forgetful)())
        assert caplog.messages == []
        await (await LOCKS.once("a", key="v1")(forgetful)())
        await LOCKS.once("b", key="v1")(lambda: asyncio.gather(asyncio.sleep(0)))()

    asyncio.run(main())
    assert caplog.text.count("counts as done") == 2


def test_a_job_does_not_evaluate_a_lazy_result() -> None:
    @LOCKS.once("job", key="v1")
    async def job():
        return SimpleLazyObject(lambda: pytest.fail("the result was evaluated"))

    async def main() -> None:
        assert type(await job()) is SimpleLazyObject

    asyncio.run(main())


def test_a_log_record_names_the_module_that_has_written_it(caplog) -> None:
    job = LOCKS.once("job", per=1)
    job.repeat(lambda: job.stop() or 1 / 0)
    assert [record.module for record in caplog.records if record.exc_info] == ["_once"]
