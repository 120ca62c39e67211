"""A client with one session that writes continuously, and idle clients that notice when a pod closes their connection."""

import itertools
import logging
import threading
import time
from contextlib import contextmanager

from cluster import eventually
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError

logging.getLogger("kazoo").setLevel(logging.CRITICAL)
SESSION_SECONDS = 10
NUMBERS = itertools.count(1)


def connect(hosts):
    client = KazooClient(hosts, timeout=SESSION_SECONDS, connection_retry={"max_tries": -1, "delay": 0.1, "backoff": 1, "max_jitter": 0})
    client.start(timeout=180)
    return client


class Writer:
    """Creates a child of the root every 20 ms, and appends the names that were acknowledged to a list."""

    def __init__(self, hosts, acknowledged):
        self.client = connect(hosts)
        self.session = self.client.client_id
        self.acknowledged = acknowledged
        self.times = []
        self.done = threading.Event()
        self.thread = threading.Thread(target=self.write)
        self.thread.start()

    def write(self):
        while not self.done.wait(0.02):
            name = f"w{next(NUMBERS)}"
            try:
                self.client.create_async(f"/{name}", b"x" * 100).get(timeout=2 * SESSION_SECONDS)
            except (KazooException, KazooTimeoutError):
                continue
            self.acknowledged.append(name)
            self.times.append(time.monotonic())

    def await_write(self):
        count = len(self.times)
        eventually("a write is acknowledged", lambda: len(self.times) > count)

    @contextmanager
    def step(self, name, longest_pause):
        """Checks that the session survives the enclosed step, and how long the writes pause."""
        self.await_write()
        first = len(self.times) - 1
        yield
        self.await_write()

        times = self.times[first:]
        pause = max(later - earlier for earlier, later in itertools.pairwise(times))
        print(f"{name}: {len(times)} writes in {times[-1] - times[0]:.0f} s, longest pause {pause:.2f} s")
        assert self.client.client_id == self.session, f"{name}: the session has expired"
        assert pause <= longest_pause, f"{name}: the writes paused for {pause:.2f} s"

    def stop(self):
        self.done.set()
        self.client.stop()
        self.thread.join()


@contextmanager
def connections_of_running_pods_stay_open(release, but=None):
    """Connects to each pod, and to each successor. Fails if a connection ends while its pod is not being deleted, nor `but`."""

    def is_running(pod):
        current = release.get(f"pods/{pod.name}")
        return current and current["metadata"]["uid"] == pod.uid and "deletionTimestamp" not in current["metadata"]

    def observe(pod):
        def on_change(state):
            if state == KazooState.SUSPENDED and not done.is_set() and pod != but and is_running(pod):
                closed.append(pod.name)

        client = KazooClient(f"{pod.address}:2181", timeout=SESSION_SECONDS, connection_retry={"max_tries": 0})
        try:
            client.start(timeout=1)
        except KazooTimeoutError:
            return
        client.add_listener(on_change)
        clients[pod] = client

    def observe_new_pods():
        for pod in release.pods():
            if pod.address and pod not in clients:
                observe(pod)

    def follow():
        while not done.wait(0.3):
            observe_new_pods()

    clients, closed, done = {}, [], threading.Event()
    eventually("each pod has a client", lambda: observe_new_pods() or set(clients) >= set(release.pods()))
    follower = threading.Thread(target=follow)
    follower.start()
    try:
        yield
    finally:
        done.set()
        follower.join()
        for client in clients.values():
            client.stop()
    assert not closed, f"these pods closed a connection although they kept running: {closed}"
