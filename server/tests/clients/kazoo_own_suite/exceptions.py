"""kazoo's tests that are left out, with the reasons.

A key is a part of pytest's name `file::class::test`. A shorter key covers several tests.
"""

# Tests of features that Corral does not have, and reports as missing, or that a standalone server does not have.
CANNOT_APPLY = {
    "test_sasl.py::TestSASLGSSAPIAuthentication": "Kerberos: its key tab is for 127.0.0.1, where these servers are not",
}

# Files that test only kazoo itself, or that repeat the client's tests with another event loop.
REDUNDANT = [
    f"test_{name}.py"
    for name in (
        "build", "exceptions", "hosts", "paths", "retry", "security", "selectors_select", "threading_handler", "utils",
        "eventlet_handler", "gevent_handler",
    )
]


def is_left_out(test):
    return any(name in test for name in (*CANNOT_APPLY, *REDUNDANT))
