"""Runs Python scripts in forks of a process that has imported PyTorch, which saves each of them seconds.

forkserver.py COMMAND...  runs the command, with a server. FORKED_PYTHON then names a replacement for this interpreter.
"""

import importlib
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

# transformers is not among them, because it looks for optional packages when it is imported.
PRELOADED = ("torch", "torch._dynamo")


def request(address: str, arguments: list[str]) -> NoReturn:
    """Has the server run a script with this process's files, directory and environment."""
    if not arguments or not arguments[0].endswith(".py"):
        os.execv(sys.executable, [sys.executable, *arguments])
    with socket.socket(socket.AF_UNIX) as server:
        server.connect(address)
        socket.send_fds(server, [b"\n"], [0, 1, 2])
        server.sendall(json.dumps({"argv": arguments, "cwd": os.getcwd(), "env": dict(os.environ)}).encode() + b"\n")
        code = server.recv(1)
    sys.exit(code[0] if code else "the forked Python has died")


def run_script(job: dict[str, Any]) -> int:
    os.chdir(job["cwd"])
    os.environ.clear()
    os.environ.update(job["env"])
    sys.argv = job["argv"]
    sys.path[:1] = [str(Path(sys.argv[0]).resolve().parent), *filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))]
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


def serve(listener: socket.socket) -> NoReturn:
    for name in PRELOADED:
        importlib.import_module(name)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        with listener.accept()[0] as client:
            if os.fork() == 0:
                answer(client)


def main() -> None:
    if sys.argv[1] == "--request":
        request(sys.argv[2], sys.argv[3:])
    with tempfile.TemporaryDirectory() as directory, socket.socket(socket.AF_UNIX) as listener:
        address = f"{directory}/socket"
        listener.bind(address)
        listener.listen()
        if (server := os.fork()) == 0:
            serve(listener)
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
