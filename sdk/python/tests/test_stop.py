"""Stops workers at all points of their start, beside a node that sends work as early and as late as it can."""

import random
import socketserver
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import parse_qs

import writ
from writ._link import encode_frame, read_frame

WORKERS, AT_ONCE = 300, 30
SOURCE = {"kind": "job", "id": "j"}


@dataclass
class Run:
    pass


def frames(app: str) -> bytes:
    message = {"type": f"{app}.Run", "data": b""}
    task = {"tenant": "t", **SOURCE, "version": 0, "steps": [{"handler": "command", "message": message, "now": 0}]}
    call = {"number": 1, "sink": "jobs", "tenant": "t", "id": "j", "key": "k", "source": SOURCE, "timeout": 60e6}
    return encode_frame({"type": "tasks", "tasks": [task]}) + encode_frame(
        {"type": "call", "call": call | {"message": message}}
    )


class Node(socketserver.StreamRequestHandler):
    """Accepts the app "late<N>.v1" after N milliseconds. It sends work then, and again after the worker's leave."""

    def handle(self) -> None:
        app = parse_qs(self.rfile.readline().decode().split()[1].partition("?")[2])["app"][0]
        while self.rfile.readline().strip():
            pass
        time.sleep(int(app.removeprefix("late").removesuffix(".v1")) / 1000)
        with suppress(OSError):
            self.wfile.write(b"HTTP/1.1 101 Switching Protocols\r\n\r\n")
            self.wfile.write(encode_frame({"type": "ping", "node": "n1", "current": True}) + frames(app))
            while read_frame(self.rfile)["type"] != "leave":  # type: ignore[arg-type]
                pass
            self.wfile.write(frames(app) + encode_frame({"type": "bye"}))
            self.rfile.read()


class Server(socketserver.ThreadingTCPServer):
    request_queue_size = WORKERS


class StopTest(unittest.TestCase):
    def test_nothing_runs_after_stop(self) -> None:
        seed = random.randrange(1 << 32)
        draw = random.Random(seed)
        runs: list[tuple[str, str]] = []  # what has run, and in which phase of its worker

        def start_and_stop(delay_ms: int, life: float | None) -> None:
            """Without a life, the worker runs until it has done its work."""
            app, phase = writ.App(f"late{delay_ms}.v1"), "running"
            jobs = app.kind("job", Run)
            sink = jobs.sink("jobs", Run, writ.Empty, {"worker": {"key_window": "1h"}})
            done = threading.Semaphore(0)

            def note(what: str) -> writ.Empty:
                runs.append((what, phase))
                done.release()
                return writ.Empty()

            sink.function(lambda call, request: note("function"))

            @jobs.command
            def run(c: writ.Context, s: Run, cmd: Run) -> writ.Empty:
                return note("handler")

            with app.start([f"http://127.0.0.1:{node.server_address[1]}"]):
                if life is None:
                    self.assertTrue(done.acquire(timeout=60) and done.acquire(timeout=60), runs)
                else:
                    time.sleep(life)
            phase = "stopped"

        with Server(("127.0.0.1", 0), Node) as node:  # its end waits for all connections
            threading.Thread(target=node.serve_forever).start()
            self.addCleanup(node.shutdown)
            start_and_stop(0, None)  # on a busy machine, all others may stop before their work begins
            with ThreadPoolExecutor(AT_ONCE) as pool:
                delays = [draw.choice([0, draw.randrange(600)]) for _ in range(WORKERS - 1)]
                list(pool.map(start_and_stop, delays, [draw.random() / 10 for _ in delays]))
            node.shutdown()

        self.assertEqual(set(runs), {("handler", "running"), ("function", "running")}, f"seed {seed}")
        self.assertLessEqual(runs.count(("function", "running")), WORKERS, f"a call began after a leave, seed {seed}")
