"""The guide's server starts a worker, answers beside it, and stops it."""

import os
import socket
import threading

import httpx
import uvicorn
from with_fastapi import api

with socket.create_server(("127.0.0.1", 0)) as node, socket.create_server(("127.0.0.1", 0)) as web:
    os.environ["WRIT_URL"] = f"http://127.0.0.1:{node.getsockname()[1]}"
    server = uvicorn.Server(uvicorn.Config(api, log_level="warning"))
    serving = threading.Thread(target=server.run, args=([web],), daemon=True)
    serving.start()
    node.settimeout(60)
    assert node.accept()[0].recv(100).startswith(b"GET /worker?app=shop.v1")
    assert httpx.get(f"http://127.0.0.1:{web.getsockname()[1]}/ready", timeout=60, trust_env=False).json() is False
    server.should_exit = True
    serving.join(60)
    assert not serving.is_alive() and not server.lifespan.error_occurred
