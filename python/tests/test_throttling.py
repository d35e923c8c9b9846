"""A server that throttles the first connection is treated as the engine treats it during a wait."""

import contextlib
import http.server
import json
import threading
import time

import pytest

import polylock
from support import until


@contextlib.contextmanager
def throttled_locks(tmp_path, monkeypatch, delay):
    """Yields a client whose API server answers every request with 429, and the list of those requests."""
    requests = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            requests.append(self.path)
            self.send_response(429)
            self.send_header("Retry-After", str(delay))
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass

    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        config = {
            "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
            "users": [{"name": "test", "user": {"token": "dummy"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        }
        (tmp_path / "config").write_text(json.dumps(config))
        monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
        threading.Thread(target=server.serve_forever).start()
        try:
            yield polylock.connect("kubernetes:default?ttl=1s&connect_timeout=60s"), requests
        finally:
            server.shutdown()


def run_until_closed(locks, work, requests):
    """Runs `work` for more than a ttl after its first request, and returns how it has ended."""
    ends = []

    def run():
        try:
            ends.append(work())
        except polylock.Error as error:
            ends.append(type(error))

    thread = threading.Thread(target=run)
    thread.start()
    try:
        until(lambda: requests)
        time.sleep(2.5)
    finally:
        locks.close()
        thread.join()
    return ends


def test_a_wait_without_a_timeout_outlasts_throttling(tmp_path, monkeypatch):
    with throttled_locks(tmp_path, monkeypatch, delay=600) as (locks, requests):
        assert run_until_closed(locks, locks.lock("a").acquire, requests) == [polylock.Closed]
        assert len(requests) == 1


def test_a_wait_with_a_timeout_ends_on_time(tmp_path, monkeypatch):
    with throttled_locks(tmp_path, monkeypatch, delay=600) as (locks, _), pytest.raises(polylock.Unavailable):
        locks.lock("a", wait=0.2).acquire()


def test_a_repeating_job_keeps_to_the_delay(tmp_path, monkeypatch):
    with throttled_locks(tmp_path, monkeypatch, delay=600) as (locks, requests):
        run_until_closed(locks, lambda: locks.once("a", per=3600).repeat(lambda: None), requests)
        assert len(requests) == 1
