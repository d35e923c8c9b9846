"""Passes the records of the native module to the logger `polylock`, on a thread of its own."""

import contextlib
import logging
import os
import socket
import threading

from . import _native

logger = logging.getLogger("polylock")

_process = 0
_is_debug = False
_running: tuple[socket.socket, threading.Thread] | None = None


def forward(process: int) -> None:
    """Starts the thread of this process if it has none, and follows the level of the logger."""
    global _process, _is_debug
    if process != _process:
        _process = process
        _start()
    if logger.isEnabledFor(logging.DEBUG) != _is_debug:
        _is_debug = not _is_debug
        _native.Logs.set_debug(_is_debug)


def stop() -> None:
    """Logs what is left, and ends the thread, which must not write while the interpreter shuts down."""
    global _running
    if _running is not None and _process == os.getpid():
        (reader, thread), _running = _running, None
        reader.shutdown(socket.SHUT_RD)
        if thread.is_alive():
            thread.join(2)
        reader.close()


def _start() -> None:
    global _running
    if _running is not None:
        _running[0].close()  # the parent's
    logs, descriptor = _native.Logs.open()
    reader = socket.socket(fileno=descriptor)
    reader.setblocking(True)
    thread = threading.Thread(target=_run, args=(logs, reader), name="polylock-logs", daemon=True)
    _running = reader, thread
    # An interpreter that is shutting down may refuse new threads.
    with contextlib.suppress(RuntimeError):
        thread.start()


def _run(logs: _native.Logs, reader: socket.socket) -> None:
    is_open = True
    while is_open:
        try:
            is_open = bool(reader.recv(64))
        except OSError:  # `stop` has closed it
            is_open = False
        for level, text in logs.take():
            logger.log(level, "%s", text)
