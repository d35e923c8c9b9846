"""Takes a lock in a forked child, both before and after the parent has used the server."""

import os
import sys

import polylock

url = sys.argv[1]
locks = polylock.connect(url)


def in_a_child(client):
    if os.fork() == 0:
        try:
            with client().lock("order", wait=60):
                print("locked", flush=True)
        except polylock.Error as error:
            print(error, flush=True)
        os._exit(0)
    os.wait()


in_a_child(lambda: locks)
with locks.lock("startup", wait=60):
    pass
in_a_child(lambda: locks)
locks.close()
in_a_child(lambda: polylock.connect(url))
