"""Creates children of a node with aiozk's `ensure_path` until it is killed, and prints the name of each child that was acknowledged.

    python3 aiozk_load.py HOST:PORT PARENT

`ensure_path` sends create2 with the container flag. The client stays with one server, and opens a new session whenever that server
stops answering. It exits if the server refuses a request.
"""

import asyncio
import itertools
import logging
import sys

from aiozk import ZKClient, exc

# ZooKeeper's leader derives the digest of a transaction from those that are still in flight, so concurrent requests spread a wrong one.
CONCURRENT_REQUESTS = 4
PAUSE_SECONDS = 0.1
# aiozk notices a closed connection only when a heartbeat times out, which takes much longer than this.
REPLY_SECONDS = 2


async def create(client, parent, name):
    await client.ensure_path(f"{parent}/{name}")
    print(name, flush=True)


async def run_session(server, parent, names):
    client = ZKClient(server)
    await asyncio.wait_for(client.start(), REPLY_SECONDS)
    while True:
        creates = [create(client, parent, name) for name in itertools.islice(names, CONCURRENT_REQUESTS)]
        await asyncio.wait_for(asyncio.gather(*creates), REPLY_SECONDS)
        await asyncio.sleep(PAUSE_SECONDS)


def main(server, parent):
    # aiozk logs a stack trace for each attempt to reach a server that is down.
    logging.disable()
    names = itertools.count()
    while True:
        try:
            asyncio.run(run_session(server, parent, names))
        except (asyncio.TimeoutError, exc.TimeoutError):
            continue


if __name__ == "__main__":
    main(*sys.argv[1:])
