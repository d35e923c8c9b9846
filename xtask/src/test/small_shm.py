"""A pytest plugin that keeps the data of servers out of `/dev/shm` if that is as small as in a container.

It is a plugin because the tests of earlier releases cannot be edited.
"""

import os
import shutil
import tempfile

MEMORY = "/dev/shm"
ENOUGH = 512 << 20


def pytest_configure() -> None:
    mkdtemp = tempfile.mkdtemp

    def on_disk(suffix: str | None = None, prefix: str | None = None, dir: str | None = None) -> str:
        return mkdtemp(suffix, prefix, None if dir == MEMORY else dir)

    if os.path.isdir(MEMORY) and shutil.disk_usage(MEMORY).total < ENOUGH:
        tempfile.mkdtemp = on_disk
