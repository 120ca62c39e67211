"""Runs aiozk's own test suite against a running server, which may be Corral or ZooKeeper.

    python3 aiozk_own_suite.py HOST:PORT [arguments of pytest]

It needs `pip install aiozk pytest pytest-asyncio pytest-timeout`, and takes most of a minute. The tests are unchanged, and none is
left out. One of them needs its session of 10 s to expire within 13 s, so give the server a short `tickTime`, such as 500.
"""

import os
import sys

import pytest


def main(address, *arguments):
    # Write no bytecode into aiozk's directory.
    sys.dont_write_bytecode = True
    os.environ["ZK_HOST"], os.environ["ZK_PORT"] = address.rsplit(":", 1)
    options = ["-p", "no:cacheprovider", "-c", os.devnull, "-q", "-ra", "--tb=short", "--disable-warnings"]
    options += ["--asyncio-mode=auto", "--timeout", "120", "--pyargs", "aiozk.test"]
    return pytest.main([*options, *arguments])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
