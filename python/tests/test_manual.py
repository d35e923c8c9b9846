"""Runs the examples of docs/python.md, each of which begins with the name of its file."""

import re
import shutil
import socket
import subprocess
import urllib.error
import urllib.request
from pathlib import Path

import pytest

import polylock
from support import PATIENCE, Server, running, until

MANUAL = (Path(__file__).parents[2] / "docs/python.md").read_text()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    examples = re.findall(r"```python\n# (\S+)\n(.*?)```", MANUAL, re.DOTALL)
    assert len(examples) == MANUAL.count("```python")
    for file, source in examples:
        (tmp_path / file).write_text(source)
    return tmp_path


def python(server: Server, folder: Path, *arguments: str) -> str:
    command = ["python", *arguments]
    return subprocess.check_output(command, cwd=folder, env=server.environment, text=True, timeout=PATIENCE)


def test_the_examples_run_without_rust(postgres: Server, folder: Path) -> None:
    assert shutil.which("cargo", path=postgres.environment["PATH"]) is None
    assert re.fullmatch(r"charging, token \d+\nsending the report\n", python(postgres, folder, "first.py"))
    assert python(postgres, folder, "sharing.py") == "reading\nconverting\n"
    assert python(postgres, folder, "loss.py") == "part 0\npart 1\npart 2\n"
    assert python(postgres, folder, "jobs.py") == "migrating, attempt 1\n"
    assert python(postgres, folder, "jobs.py") == ""
    assert python(postgres, folder, "leader.py") == "http://10.0.0.7:8080 leads\n"


def test_fastapi(redis: Server, folder: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = ["uvicorn", "api:app", "--fd", listener.fileno()]
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/orders/7/charge"
        client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with running(*command, cwd=folder, env=redis.environment, pass_fds=[listener.fileno()]):
            with client.open(url, b"", PATIENCE) as answer:
                assert re.fullmatch(rb'\{"token":\d+\}', answer.read())
            holder = polylock.connect(redis.url).lock("orders/7")
            with holder, pytest.raises(urllib.error.HTTPError, match="409") as raised:
                client.open(url, b"", PATIENCE)
            raised.value.close()
            until(lambda: "daily-report" in redis.command("jobs").stdout)


def test_celery(redis: Server, folder: Path) -> None:
    environment = {**redis.environment, "CELERY_BROKER_URL": redis.url.split("?")[0] + "/1"}
    send = "import tasks; tasks.sync_account.delay(7); tasks.send_digest.delay(); tasks.send_digest.delay()"
    subprocess.run(["python", "-c", send], cwd=folder, env=environment, check=True, timeout=PATIENCE)
    log = folder / "log"
    log.touch()
    arguments = ["--app=tasks", "worker", "--concurrency=2", "--loglevel=INFO", "--logfile=log"]
    with running("celery", *arguments, "--without-mingle", cwd=folder, env=environment):
        until(lambda: log.read_text().count("succeeded") == 3)
    assert log.read_text().count("syncing account 7") == 1
    # It runs twice only if a day has ended in between.
    slots = [run["slot"] for run in redis.json("jobs", "digest")["runs"]]
    assert log.read_text().count("sending the digest") == len(set(slots)) > 0


def test_django(postgres: Server, folder: Path) -> None:
    client = """
import django.conf, django.test, polylock, urls
database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
django.conf.settings.configure(ROOT_URLCONF="urls", ALLOWED_HOSTS=["*"], DATABASES={"default": database})
django.setup()
print(django.test.Client().post("/orders/8/charge").status_code)
with urls.locks.lock("orders/8"):
    print(django.test.Client().post("/orders/8/charge").status_code)
"""
    assert python(postgres, folder, "-c", client) == "200\n409\n"
