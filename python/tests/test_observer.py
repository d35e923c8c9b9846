import threading

import pytest

import polylock
from support import TIMEOUT, until


def test_the_observer_is_told_of_locks_and_jobs(redis, name):
    events = []
    locks = polylock.connect(redis.url, observer=events.append)
    with locks.lock(name) as guard:
        guard.sleep(0.1)
        with pytest.raises(polylock.Busy):
            locks.lock(name, wait=0).acquire()
    with pytest.raises(polylock.LockLost), locks.lock(name, max_hold=0.5) as guard:
        guard.sleep(TIMEOUT)
    with pytest.raises(OSError), locks.once(name, key="v1"):
        raise OSError("no paper")
    until(lambda: len(events) == 8)
    kinds = "acquired busy released acquired lost acquired job released"
    assert [(event.name, event.kind) for event in events] == [(name, kind) for kind in kinds.split()]
    assert events[2].duration >= 0.1 and events[6].outcome == "failed"


def test_an_observer_that_hangs_or_raises_costs_no_lock(redis, name, caplog):
    go_on, events = threading.Event(), []

    def observer(event):
        go_on.wait(TIMEOUT)
        events.append(event)
        raise ZeroDivisionError

    locks = polylock.connect(redis.url, observer=observer, ttl=6)
    with locks.lock(name):
        until(lambda: locks.statistics().renewals)
    go_on.set()
    until(lambda: caplog.text.count("the observer has failed") == 2)
    assert [event.kind for event in events] == ["acquired", "released"]


def test_a_child_of_fork_tells_the_observer_of_its_own_locks(redis, name):
    source = """
        import queue
        events = queue.SimpleQueue()
        locks = polylock.connect(os.environ["POLYLOCK_URL"], observer=events.put)
        with locks.lock(name):
            events.get()
            if (child := os.fork()) == 0:
                with locks.lock(f"{name}/child"):
                    print(events.get().name == f"{name}/child")
                os._exit(0)
            os.waitpid(child, 0)
    """
    assert redis.run_python(source, name) == "True\n"


def test_the_exit_delivers_the_last_events(redis, name):
    source = """
        locks = polylock.connect(os.environ["POLYLOCK_URL"], observer=lambda event: print(event.kind))
        kept = locks.lock(name).acquire()
    """
    assert redis.run_python(source, name) == "acquired\nreleased\n"
