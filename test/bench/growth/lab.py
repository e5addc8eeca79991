"""A node and a worker on free loopback ports, for the benchmarks in this directory. It needs Linux."""

import os
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack


def cpu(*pids: int) -> float:
    """Returns the CPU seconds that the processes have used."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # Linux's clock of a process


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]


class Lab:
    """Starts a node with two shards, and deploys and starts the worker if one is given. The stack stops both."""

    def __init__(self, stack: ExitStack, binary: str, *worker: str) -> None:
        self._stack = stack
        addresses = dict(zip(("grpc", "http", "gossip", "raft"), free_addresses(4), strict=True))
        self.url = "http://" + addresses["http"]
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("WRIT_")}
        self.env |= {"WRIT_ADDR": addresses["grpc"], "WRIT_URL": self.url, "WRIT_INIT": "true"}
        flags = ["--id=n1", "--cluster=growth", "--initial-nodes=n1", "--shards=2", "--http-api=on"]
        flags += [f"--{name}={address}" for name, address in addresses.items()]
        self.node = self.start(binary, "serve", "--dir", stack.enter_context(tempfile.TemporaryDirectory()), *flags)
        self.run(binary, "health", "--http", addresses["http"], "--wait", "60s")
        if worker:
            self.run(binary, "deploy", "--", *worker)
            self.worker = self.start(*worker)

    def run(self, *command: str) -> str:
        """Runs a program that can reach the node, and returns its output."""
        return subprocess.run(command, env=self.env, check=True, stdout=subprocess.PIPE, text=True).stdout

    def start(self, *command: str) -> int:
        """Starts a program that can reach the node, and returns its process id."""
        process = self._stack.enter_context(subprocess.Popen(command, env=self.env, stderr=subprocess.DEVNULL))
        self._stack.callback(process.kill)
        return process.pid
