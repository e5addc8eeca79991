"""Nodes, a worker and PostgreSQL on free loopback ports, for the benchmarks in this directory. It needs Linux."""

import os
import shutil
import socket
import ssl
import subprocess
import tempfile
import time
import urllib.request
from base64 import b64encode
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path

SIGNING_KEY = b"the key that signs webhooks"


def cpu(*pids: int) -> float:
    """Returns the CPU seconds that the processes have used."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # Linux's clock of a process


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]


class Lab:
    """Starts a cluster, and deploys and starts the worker if one is given. The stack stops both.

    The cluster is one open node, or if it is secured three nodes with TLS and tokens.
    """

    def __init__(self, stack: ExitStack, binary: str, *worker: str, secured: bool = False, shards: int = 2) -> None:
        self._stack, self.dir = stack, Path(stack.enter_context(tempfile.TemporaryDirectory()))
        (self.dir / "secrets").mkdir()
        (self.dir / "secrets/hooks").write_bytes(b64encode(SIGNING_KEY))
        ids, free = ["n1", "n2", "n3"] if secured else ["n1"], iter(free_addresses(12))
        nodes = {id: {port: next(free) for port in ("grpc", "http", "gossip", "raft")} for id in ids}
        urls = [f"{'https' if secured else 'http'}://{node['http']}" for node in nodes.values()]
        self.url = urls[0]
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("WRIT_")}
        self.env |= {"WRIT_ADDR": ",".join(node["grpc"] for node in nodes.values()), "WRIT_URL": ",".join(urls)}
        flags = ["--cluster=growth", f"--initial-nodes={','.join(ids)}", f"--shards={shards}", "--http-api=on"]
        flags += [f"--secrets={self.dir}/secrets"]
        if secured:
            keys = self.dir / "keys"
            self.run(binary, "security", "init", f"--dir={keys}", *ids)
            self.env |= {"WRIT_CA": f"{keys}/public/ca.crt", "WRIT_TOKEN": (keys / "tokens/admin").read_text().strip()}
            flags += [f"--tls-ca={keys}/public/ca.crt", f"--tokens={keys}/cluster/tokens.json"]
            flags += [f"--tls-cert={keys}/nodes/@/tls.crt", f"--tls-key={keys}/nodes/@/tls.key"]
            flags += [f"--gossip-key-file={keys}/cluster/gossip.key", f"--join={nodes['n1']['gossip']}"]
        self.nodes = []
        for id, addresses in nodes.items():
            own = [f"--id={id}", f"--dir={self.dir / id}", *(f"--{port}={at}" for port, at in addresses.items())]
            serve = [binary, "serve", *own, *(flag.replace("/@/", f"/{id}/") for flag in flags)]
            self.nodes.append(self.start("env", "WRIT_INIT=true", *serve))
        for node in nodes.values():
            self.run(binary, "health", "--http", node["http"], "--wait", "60s")
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.env.get("WRIT_CA")))
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        if worker:
            self.run(binary, "deploy", "--", *worker)
            self.worker = self.start(*worker)

    def run(self, *command: str) -> str:
        """Runs a program that can reach the nodes, and returns its output."""
        return subprocess.run(command, env=self.env, check=True, stdout=subprocess.PIPE, text=True).stdout

    def start(self, *command: str) -> int:
        """Starts a program that can reach the nodes, and returns its process id."""
        process = self._stack.enter_context(subprocess.Popen(command, env=self.env, stderr=subprocess.DEVNULL))
        self._stack.callback(process.kill)
        return process.pid

    def request(self, path: str, body: bytes | None = None, headers: dict[str, str] | None = None) -> bytes:
        """Sends an HTTP request to the first node, and returns the response's body."""
        call = urllib.request.Request(self.url + path, body, headers or {})
        if token := self.env.get("WRIT_TOKEN"):
            call.add_header("Authorization", f"Bearer {token}")
        with self._opener.open(call) as response:
            return bytes(response.read())

    @cached_property
    def database(self) -> str:
        """The URL of a PostgreSQL server from Debian's package, which starts at the first use."""
        programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        data, (address,) = self._stack.enter_context(tempfile.TemporaryDirectory()), free_addresses(1)
        user = "nobody" if os.getuid() == 0 else os.getuid()  # it refuses to run as root
        shutil.chown(data, user)

        def run(program: str, *arguments: str) -> None:
            command = [programs / program, "-D", data, *arguments]
            subprocess.run(command, user=user, cwd=data, check=True, stdout=subprocess.DEVNULL)

        run("initdb", "--no-sync", "--no-locale", "--encoding=UTF8", "--username=writ", "--auth=trust")
        run("pg_ctl", "start", "--log=log", f"--options=-F -k '' -h 127.0.0.1 -p {address.partition(':')[2]}")
        self._stack.callback(run, "pg_ctl", "stop", "--mode=immediate")
        url = f"postgres://writ@{address}/postgres"
        (self.dir / "secrets/database").write_text(url)
        return url
