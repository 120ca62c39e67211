"""A kazoo client that writes once for each line of its standard input.

usage: VENV/bin/python failover_client.py HOST:PORT

`tests/interop/failover.rs` sends the lines, and describes the answers.
"""

import logging
import sys

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException

disconnections = 0


def on_state(state):
    global disconnections
    if state == KazooState.SUSPENDED:
        disconnections += 1


logging.basicConfig(level=logging.ERROR)
client = KazooClient(sys.argv[1], timeout=30)
client.add_listener(on_state)
client.start(timeout=30)
client.create("/kazoo")
for _ in sys.stdin:
    try:
        version = client.set_async("/kazoo", b"").get(timeout=30).version
    except (KazooException, client.handler.timeout_exception):
        version = -1
    print(version, disconnections, flush=True)
