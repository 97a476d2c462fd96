"""An environment whose instances each keep a connection to their own server process, with seeded faults.

It appends what happens to the file in the rows' column "log", which audit.py reads. It needs Linux's /proc.
"""

import contextlib
import json
import os
import random
import socket
import subprocess
import sys

FAILED_RESETS, HUNG_CALLS, FATAL_CALLS = 0.05, 0.05, 0.05
# Echoes each request with its number of calls since the last reset. A slow reply outlasts tool_timeout.
SERVER = """
import socket, sys, time
connection, calls = socket.socket(fileno=int(sys.argv[1])).accept()[0], 0
for request in connection.makefile():
    verb = request.split()[0]
    calls = 0 if verb == "reset" else calls + (verb != "reward")
    if verb == "die":
        break
    if verb == "slow":
        time.sleep(1.5)
    connection.sendall(f"{request.strip()} {calls}\\n".encode())
"""


def live_processes() -> set[int]:
    """Returns the live processes below the supervisor, except this one."""
    parents = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, ValueError), open(f"/proc/{name}/stat") as stat:
            state, parent, *_ = stat.read().rpartition(")")[2].split()
            if state != "Z":
                parents[int(name)] = int(parent)
    tree = [os.getppid()]
    for ancestor in tree:
        tree += [pid for pid, parent in parents.items() if parent == ancestor]
    return set(tree) - {os.getppid(), os.getpid()}


class Server:
    servers: set[subprocess.Popen[bytes]] = set()  # of the instances that have not been released
    log = ""
    events: list[str] = []  # not yet written, because no row has named the log

    def __init__(self) -> None:
        self._faults = random.Random(random.random())
        with socket.create_server(("127.0.0.1", 0)) as listener:
            command = [sys.executable, "-I", "-S", "-c", SERVER, str(listener.fileno())]
            self._process = subprocess.Popen(command, pass_fds=[listener.fileno()], stderr=subprocess.DEVNULL)
            self._connection = socket.create_connection(listener.getsockname())
        self._replies = self._connection.makefile()
        self.servers.add(self._process)
        note("open")

    def __del__(self) -> None:
        self._process.kill()
        note("close")
        self._process.wait()
        self.servers.remove(self._process)

    def _send(self, verb: str) -> tuple[str, int]:
        """Returns the episode that the reply names, and its number of calls."""
        self._connection.sendall(f"{verb} {self.episode}\n".encode())
        if not (reply := self._replies.readline()):
            raise ConnectionError("the server has died")
        _, episode, calls = reply.split()
        if episode != self.episode:
            note("wrong episode")
        return episode, int(calls)

    def reset(self, task: int, log: str, **row: object) -> str:
        Server.log = log
        self.episode = f"{task}:{os.urandom(4).hex()}"
        if self._faults.random() < FAILED_RESETS:
            note("failed reset")
            raise ConnectionError("the server is busy")
        return f" It is {self._send('reset')[0].partition(':')[0]}."

    def ask(self) -> str:
        """Asks."""
        draw = random.random()
        note("call")
        if draw < HUNG_CALLS / 2:
            note("hung call")
            subprocess.run("sleep 600; true", shell=True, capture_output=True)
        elif draw < HUNG_CALLS:
            note("hung call")
            self._send("slow")
        elif draw < HUNG_CALLS + FATAL_CALLS:
            note("fatal call")
            self._send("die")
        return self._send("ask")[0]

    def get_reward(self) -> int:
        value = 1 + self._send("reward")[1]
        note("reward", value=value)
        return value


def note(kind: str, **fields: object) -> None:
    Server.events.append(json.dumps({"kind": kind, "worker": os.getpid(), **fields}) + "\n")
    if Server.log:
        with open(Server.log, "a") as log:
            log.write("".join(Server.events))
        Server.events.clear()


def inspect(prompts, completions, environments, task, trainer_state, **_):
    """Checks what each episode saw, and gives it 0.5. It precedes get_reward, and no call is running."""
    is_trial = completions[0][0]["content"] == "This is a trial."
    note("batch", step=0 if is_trial else trainer_state.global_step + 1, first=trainer_state.is_world_process_zero)
    note("processes", extra=len(live_processes() - {server.pid for server in Server.servers}))
    note("instances", value=len(Server.servers))
    for i, messages in enumerate(completions):
        results = [m["content"] for m in messages if m["role"] == "tool" and "error" not in m["content"]]
        if not prompts[i][-1]["content"].endswith(f"It is {task[i]}.") or set(results) - {environments[i].episode}:
            note("wrong episode")
    return [0.5] * len(completions)
