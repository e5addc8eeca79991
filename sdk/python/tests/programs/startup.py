"""What a worker does when it starts. Its main program has no guard, so multiprocessing runs it again."""

import multiprocessing
import os
import socket
import threading

import writ

app = writ.App("startup.v1")
app.kind("box", writ.Empty)
unused = socket.socket()
unused.bind(("127.0.0.1", 0))
nodes = [f"http://127.0.0.1:{unused.getsockname()[1]}"]


def use_processes():
    for method in multiprocessing.get_all_start_methods():
        child = multiprocessing.get_context(method).Process(target=os._exit, args=(7,))
        child.start()
        child.join()
        if child.exitcode != 7:
            os._exit(1)
    os._exit(0)


if __name__ == "__main__":
    threading.Thread(target=use_processes).start()
app.run(nodes)
