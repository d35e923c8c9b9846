"""Jobs that call `sys.exit`, and whose event loop handles signals itself."""

import asyncio
import contextlib
import signal
import sys
from collections.abc import Iterator

import pytest

import polylock

LOCKS = polylock.connect("memory:?request_timeout=1h")


@pytest.fixture(autouse=True)
def exiting_handler() -> Iterator[None]:
    def tidy(number: int, frame: object) -> None:
        del number, frame
        sys.exit(0)

    before = signal.signal(signal.SIGUSR2, tidy)
    yield
    signal.signal(signal.SIGUSR2, before)


def outcomes() -> list[str]:
    return [run.outcome for run in LOCKS.history("job").runs]


@pytest.mark.parametrize("exits", ["after the loop", "in the loop"])
def test_an_exit_without_a_signal_is_done(exits: str, caplog: pytest.LogCaptureFixture) -> None:
    job = LOCKS.once("job", per=1)

    async def main() -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, sys.exit)
        job.stop()
        if exits == "in the loop":
            sys.exit(0)

    job.repeat(lambda: sys.exit(asyncio.run(main())))
    assert outcomes() == ["done"]
    assert caplog.text.count("assuming that no signal did") == 1


@pytest.mark.parametrize(
    ("handler", "is_seen"),
    [
        ("exits", True),
        ("exits", False),
        ("cancels", False),
        ("starts a task", False),
        ("of the program", False),
        ("temporary", False),
    ],
)
def test_an_exit_after_a_signal_is_not_done(
    handler: str, is_seen: bool, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    if not is_seen:
        monkeypatch.setattr("polylock._signals._NOOP", None)
    job = LOCKS.once("job", per=1)

    async def shut_down() -> None:
        sys.exit(0)

    async def main() -> None:
        loop = asyncio.get_running_loop()
        actions = {
            "cancels": asyncio.current_task().cancel,
            "starts a task": lambda: loop.create_task(shut_down()),
        }
        loop.add_signal_handler(signal.SIGUSR1, actions.get(handler, sys.exit))
        if handler == "temporary":
            signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
        signal.raise_signal(signal.SIGUSR2 if handler == "of the program" else signal.SIGUSR1)
        await asyncio.Event().wait()

    def work() -> None:
        job.stop()
        try:
            asyncio.run(main())
        except asyncio.CancelledError:
            sys.exit(0)

    with pytest.raises(SystemExit):
        job.repeat(work)
    assert outcomes() == ["interrupted"]
    assert ("assuming that a signal did" in caplog.text) != is_seen


def test_an_exit_without_a_traceback_is_logged_as_a_guess(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("traceback.walk_tb", lambda _: ())
    job = LOCKS.once("job", per=1)
    job.repeat(lambda: (job.stop(), signal.set_wakeup_fd(-1), signal.raise_signal(signal.SIGUSR2)))
    assert "cannot tell whether a signal" in caplog.text


@pytest.mark.parametrize(("number", "outcome"), [(signal.SIGUSR1, "interrupted"), (signal.SIGWINCH, "done")])
def test_a_signal_is_seen_if_the_loop_shuts_down_gracefully(number: int, outcome: str) -> None:
    job, before = LOCKS.once("job", per=1), dict(vars(asyncio.unix_events))

    async def main() -> None:
        job.stop()
        stop = asyncio.Event()
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
        signal.raise_signal(number)
        await stop.wait()

    with pytest.raises(SystemExit) if outcome == "interrupted" else contextlib.nullcontext():
        job.repeat(lambda: sys.exit(asyncio.run(main())))
    assert outcomes() == [outcome]
    assert vars(asyncio.unix_events) == before


def test_an_exit_is_logged_as_a_guess_if_the_job_may_have_run_uvloop(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setitem(sys.modules, "uvloop", sys)
    job = LOCKS.once("job", per=1)
    job.repeat(lambda: sys.exit(job.stop()))
    assert outcomes() == ["done"]
    assert "assuming that no signal did" in caplog.text
