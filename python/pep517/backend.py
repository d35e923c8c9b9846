"""The build backend that pip calls. It builds the `polylock` command, and then runs maturin.

maturin can build a module or a program, but not both. We therefore copy the command to `SCRIPTS`, whose
contents maturin adds to the wheel.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import maturin

Settings = Mapping[str, Any] | None

SCRIPTS = Path("polylock._native.data/scripts")

# etcd's client needs protoc to build. gRPC publishes one on PyPI, as a program since this version.
PROTOC_PACKAGE = "grpcio-tools>=1.73"
PROTOC_PROGRAM = "python-grpc-tools-protoc"

build_sdist = maturin.build_sdist


def get_requires_for_build_wheel(config_settings: Settings = None) -> list[str]:
    """Reports missing build tools, and asks pip for protoc if necessary, before anything is compiled."""
    if os.name == "nt":
        sys.exit("polylock's Python package needs Linux or macOS. On Windows, install it in WSL.")
    compiler, *_ = os.environ.get("CC", "").split() or ["cc"]
    tools = [
        ("cargo", "Rust (https://rustup.rs)"),
        (compiler, "a C compiler (on Debian: apt-get install build-essential)"),
    ]
    missing = [what for program, what in tools if shutil.which(program) is None]
    if missing:
        sys.exit(f"To build polylock from its source, install {' and '.join(missing)}.")
    if "PROTOC" in os.environ and not has_protoc():
        sys.exit(f"PROTOC is set to {os.environ['PROTOC']!r}, which is not a program. Correct or unset it.")
    return [] if has_protoc() else [PROTOC_PACKAGE]


def build_wheel(
    wheel_directory: str, config_settings: Settings = None, metadata_directory: str | None = None
) -> str:
    build_program(config_settings)
    return maturin.build_wheel(wheel_directory, config_settings, metadata_directory)


def build_editable(
    wheel_directory: str, config_settings: Settings = None, metadata_directory: str | None = None
) -> str:
    build_program(config_settings)
    return maturin.build_editable(wheel_directory, config_settings, metadata_directory)


get_requires_for_build_editable = get_requires_for_build_wheel


def build_program(settings: Settings) -> None:
    """Builds the command with the module's package and profile, so that dependencies compile only once."""
    get_requires_for_build_wheel()
    provide_protoc()
    config = maturin.get_config()
    options = argparse.ArgumentParser()
    options.add_argument("--profile", default=config["profile"])
    profile = options.parse_known_args(maturin.get_maturin_pep517_args(settings))[0].profile
    manifest = config.get("manifest-path", "Cargo.toml")
    command = ["cargo", "build", "--bin", "polylock-program", "--message-format=json-render-diagnostics"]
    command += ["--manifest-path", manifest, "--profile", profile]
    built = subprocess.run(command, stdout=subprocess.PIPE)
    if built.returncode != 0:
        sys.exit(built.returncode)
    messages = [json.loads(line) for line in built.stdout.splitlines()]
    [program] = [message["executable"] for message in messages if message.get("executable")]
    SCRIPTS.mkdir(parents=True, exist_ok=True)
    shutil.copy(program, SCRIPTS / "polylock")


def has_protoc() -> bool:
    return shutil.which(os.environ.get("PROTOC", "protoc")) is not None


def provide_protoc() -> None:
    """Makes Cargo use the protoc of `PROTOC_PACKAGE`, unless the machine has its own."""
    if has_protoc():
        return
    if shutil.which(PROTOC_PROGRAM) is None:
        sys.exit(f"Without build isolation, PATH must have protoc or the program of '{PROTOC_PACKAGE}'.")
    os.environ["PROTOC"] = PROTOC_PROGRAM
