"""Runs Python scripts in forks of a process that has imported PyTorch and transformers, which saves each of them seconds.

forkserver.py COMMAND...  runs the command, with a server. FORKED_PYTHON then names a replacement for this interpreter.
"""

import contextlib
import gc
import importlib
import importlib.util
import json
import os
import runpy
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import traceback
from pathlib import Path
from typing import Any, NoReturn

PRELOADED = ("torch", "torch._dynamo")
# transformers looks for optional packages when it is imported, so each set of site-packages in PYTHONPATH gets its own server.
PRELOADED_BY_PATH = ("transformers.modeling_utils", "transformers.models.auto.modeling_auto", "peft")


def python_path() -> list[str]:
    return [entry for entry in os.environ.get("PYTHONPATH", "").split(os.pathsep) if entry]


def request(address: str, arguments: list[str]) -> NoReturn:
    """Has the server run a script with this process's files, directory and environment."""
    if not arguments or not arguments[0].endswith(".py"):
        os.execv(sys.executable, [sys.executable, *arguments])
    packages = [entry for entry in python_path() if Path(entry).name == "site-packages"]
    with socket.socket(socket.AF_UNIX) as dispatcher, socket.socket(socket.AF_UNIX) as server:
        dispatcher.connect(address)
        dispatcher.sendall(json.dumps(packages).encode() + b"\n")
        server.connect(json.loads(dispatcher.makefile().readline()))
        socket.send_fds(server, [b"\n"], [0, 1, 2])
        server.sendall(json.dumps({"argv": arguments, "cwd": os.getcwd(), "env": dict(os.environ)}).encode() + b"\n")
        code = server.recv(1)
    sys.exit(code[0] if code else "the forked Python has died")


def run_script(job: dict[str, Any]) -> int:
    os.chdir(job["cwd"])
    os.environ.clear()
    os.environ.update(job["env"])
    sys.argv = job["argv"]
    sys.path[:0] = [str(Path(sys.argv[0]).resolve().parent), *python_path()]
    importlib.reload(sys.modules["huggingface_hub.constants"])  # it reads HF_HOME and HF_HUB_OFFLINE
    try:
        runpy.run_path(sys.argv[0], run_name="__main__")
    except SystemExit as end:
        if isinstance(end.code, str):
            print(end.code, file=sys.stderr)
        return int(bool(end.code))
    except BaseException:
        traceback.print_exc()
        return 1
    return 0


def answer(client: socket.socket) -> NoReturn:
    """Runs in the fork, and ends early if the client does."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for target, descriptor in enumerate(socket.recv_fds(client, 1, 3)[1]):
        os.dup2(descriptor, target)
        os.close(descriptor)
    job = json.loads(client.makefile().readline())
    threading.Thread(target=lambda: os._exit(1 + len(client.recv(1))), daemon=True).start()
    code = run_script(job)
    sys.stdout.flush()
    sys.stderr.flush()
    client.sendall(bytes([code]))
    os._exit(code)


def serve(listener: socket.socket, packages: list[str]) -> NoReturn:
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    os.environ.update(HF_HUB_OFFLINE="1", HF_HUB_DISABLE_TELEMETRY="1", HF_HUB_DISABLE_PROGRESS_BARS="1")
    sys.path[:1] = packages  # instead of this directory, whose subdirectories would pass for optional packages
    for name in PRELOADED_BY_PATH:
        if importlib.util.find_spec(name):
            importlib.import_module(name)
    gc.freeze()  # a collection in a fork would copy the pages of all modules
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        with listener.accept()[0] as client:
            if os.fork() == 0:
                answer(client)


def dispatch(listener: socket.socket) -> NoReturn:
    """Sends each client the address of the server for its packages, and starts that server on first use."""
    addresses: dict[str, str] = {}
    servers: list[int] = []

    def stop(*_: object) -> NoReturn:
        for server in servers:
            os.kill(server, signal.SIGTERM)
        os._exit(0)

    signal.signal(signal.SIGTERM, stop)
    for name in PRELOADED:
        importlib.import_module(name)
    while True:
        with listener.accept()[0] as client:
            if not (packages := client.makefile().readline()):
                continue
            if packages not in addresses:
                addresses[packages] = f"{listener.getsockname()}{len(addresses)}"
                with socket.socket(socket.AF_UNIX) as own:
                    own.bind(addresses[packages])
                    own.listen()
                    if (server := os.fork()) == 0:
                        listener.close()
                        serve(own, json.loads(packages))
                    servers.append(server)
            with contextlib.suppress(ConnectionError):  # the test may have ended
                client.sendall(json.dumps(addresses[packages]).encode() + b"\n")


def main() -> None:
    if sys.argv[1] == "--request":
        request(sys.argv[2], sys.argv[3:])
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as listener:
        address = f"{directory}/socket"
        listener.bind(address)
        listener.listen()
        if (server := os.fork()) == 0:
            dispatch(listener)
        listener.close()  # so that requests fail if the server does
        replacement = Path(sys.executable).with_name(f"forked-python-{server}")  # tests find python3 beside it
        try:
            client = shlex.join([sys.executable, os.path.abspath(__file__), "--request", address])
            replacement.write_text(f'#!/bin/sh\nexec {client} "$@"\n')
            replacement.chmod(0o755)
            sys.exit(subprocess.call(sys.argv[1:], env=os.environ | {"FORKED_PYTHON": str(replacement)}))
        finally:
            os.kill(server, signal.SIGTERM)
            replacement.unlink(missing_ok=True)


if __name__ == "__main__":
    main()
