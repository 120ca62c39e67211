"""Runs kazoo's own test suite against Corral. This file is a pytest plugin, and also the command that runs the suite.

    CORRAL_SERVER=target/release/corral-server python3 corral_cluster.py [arguments of pytest]

It needs Linux, openssl, and kazoo with the imports of its tests: `pip install 'kazoo[sasl,test]' pytest-xdist`. It takes
most of a minute, or two minutes with `-n 0`.

kazoo's tests ask their harness for a cluster, and stop and start its members. This plugin gives the harness its
own cluster: an ensemble of three Corral processes on free loopback addresses. They get the same settings that
the harness gives its Java servers in `zoo.cfg` and as system properties. Every pytest worker has its own
ensemble. The tests themselves are unchanged, but the fixture `order_refused_logins` removes a race in the client for one of
them. `exceptions.py` lists those that are left out, with the reasons.

The same plugin can run the suite against Apache's server, for comparison. Set ZOOKEEPER_CLASSPATH to its jars
and leave CORRAL_SERVER unset. For a mixed ensemble set both, and list the ids of Apache's members in APACHE_MEMBERS,
separated by commas. KAZOO_TESTS selects a part of the suite, such as `kazoo.tests.test_client::TestReconfig`, which then
runs in one process.

Invariant: no process outlives the pytest process that started it, and all files are in one temporary directory.

Not here: Kerberos, for which the harness would need a KDC.
"""

import logging
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

# Write no bytecode, neither here nor in kazoo's directory. The variable tells the workers.
sys.dont_write_bytecode = True
os.environ["PYTHONDONTWRITEBYTECODE"] = "1"

import kazoo.testing.harness as harness
import pytest
from kazoo.protocol.connection import ConnectionHandler

import exceptions

HERE = os.path.dirname(os.path.abspath(__file__))
CORRAL = os.environ.get("CORRAL_SERVER")
JAVA_CLASSPATH = os.environ.get("ZOOKEEPER_CLASSPATH")
APACHE_MEMBERS = os.environ.get("APACHE_MEMBERS", "").split(",")
FILES = "CORRAL_KAZOO_DIR"  # This variable names the directory of all files to the workers.
CLIENT_PORT, SECURE_PORT, QUORUM_PORT, ELECTION_PORT = 2181, 2281, 2888, 3888
SERVING_SECONDS = 30

log = logging.getLogger(__name__)


class Server:
    """A member of a cluster. It keeps its data when it is stopped."""

    def __init__(self, number, host, settings, properties, jaas):
        self.number, self.host, self.client_port = number, host, CLIENT_PORT
        self.address, self.secure_address = f"{host}:{CLIENT_PORT}", f"{host}:{SECURE_PORT}"
        self.process = None
        self._is_corral = CORRAL and str(number) not in APACHE_MEMBERS
        self._settings, self._properties = settings, properties
        self._dir = tempfile.mkdtemp(prefix=f"server-{number}-", dir=os.environ[FILES])
        self._config, self._data, self._log = (os.path.join(self._dir, name) for name in ("zoo.cfg", "data", "log"))
        # Users for SASL. Corral finds the file as Apache's scripts do: by the flags in `java.env`.
        jaas_flag = f"-Djava.security.auth.login.config={self._dir}/jaas.conf"
        self._jaas_flags = [jaas_flag] if jaas else []
        if jaas:
            for name, text in [("jaas.conf", jaas), ("java.env", f'export SERVER_JVMFLAGS="{jaas_flag}"')]:
                with open(os.path.join(self._dir, name), "w") as file:
                    file.write(text + "\n")

    @property
    def running(self):
        return self.process is not None

    def serve_tls(self, certificate):
        """From its next start on, the server has a port for TLS. The file has a key, too."""
        # A new list: the members share the old one.
        self._settings = [*self._settings, f"secureClientPort={SECURE_PORT}", f"secureClientPortAddress={self.host}",
                          "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
                          f"ssl.keyStore.location={certificate}", f"ssl.trustStore.location={certificate}"]

    def run(self):
        """Starts the server without waiting until it serves."""
        if self.running:
            return
        self._configure()
        if self._is_corral:
            command = [CORRAL, "--config", self._config]
            for name, value in self._properties.items():
                command += ["-o", f"{name}={value}"]
        else:
            command = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dfile.encoding=UTF-8"]
            command += ["-XX:-UsePerfData", "-Xshare:auto"]
            command += [f"-Dzookeeper.{name}={value}" for name, value in self._properties.items()]
            command += [*self._jaas_flags, "-Dreadonlymode.enabled=true", "-Dorg.apache.logging.log4j.level=INFO", "-cp", JAVA_CLASSPATH]
            command += ["org.apache.zookeeper.server.quorum.QuorumPeerMain", self._config]
        # The kernel kills the server when the thread that started it ends.
        command = ["setpriv", "--pdeathsig", "KILL", "--", *command]
        with open(self._log, "ab") as output:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def _configure(self):
        os.makedirs(self._data, exist_ok=True)
        with open(os.path.join(self._data, "myid"), "w") as file:
            file.write(str(self.number))
        # The same settings as in kazoo's harness.
        lines = [f"dataDir={self._data}", f"clientPort={CLIENT_PORT}", f"clientPortAddress={self.host}", "tickTime=2000", "initLimit=4",
                 "syncLimit=2", "maxClientCnxns=0", "admin.enableServer=false",
                 "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider", *self._settings]
        if self._is_corral:
            lines += ["readonlymode.enabled=true", "preAllocSize=1024"]
        with open(self._config, "w") as file:
            file.write("\n".join(lines) + "\n")

    def await_serving(self):
        end = time.monotonic() + SERVING_SECONDS
        while not self._serves():
            if self.process.poll() is not None or time.monotonic() > end:
                raise RuntimeError(f"server {self.number} does not serve:\n" + "".join(self.get_logs()))
            time.sleep(0.05)

    def _serves(self):
        try:
            with socket.create_connection((self.host, CLIENT_PORT), timeout=2) as connection:
                connection.sendall(b"srvr")
                answer = b""
                while part := connection.recv(4096):
                    answer += part
        except OSError:
            return False
        return b"Mode: " in answer and b"Mode: read-only" not in answer

    def stop(self):
        if not self.running:
            return
        self.process.terminate()
        try:
            self.process.wait(SERVING_SECONDS)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            log.error("server %s did not stop after SIGTERM and was killed", self.number)
        self.process = None

    def reset(self):
        """Stops the server and deletes its data."""
        self.stop()
        shutil.rmtree(self._data, ignore_errors=True)

    def destroy(self):
        self.reset()
        if os.path.exists(self._log):
            os.truncate(self._log, 0)

    def get_logs(self, num_lines=100):
        try:
            with open(self._log, errors="replace") as file:
                return file.readlines()[-num_lines:]
        except FileNotFoundError:
            return []


class Cluster:
    """Replaces the `ZookeeperCluster` of kazoo's harness."""

    def __init__(self, size=3, observer_start_id=-1, configuration_entries=(), java_system_properties=(), jaas_config=None, **_about_java):
        settings = list(configuration_entries)
        # The entries are `-Dzookeeper.NAME=VALUE`. NAME is also a configuration key.
        properties = dict(entry.removeprefix("-Dzookeeper.").split("=", 1) for entry in java_system_properties)
        hosts = free_hosts(size)
        if size > 1:
            for number, host in enumerate(hosts, 1):
                role = "observer" if 0 < observer_start_id <= number else "participant"
                settings.append(f"server.{number}={host}:{QUORUM_PORT}:{ELECTION_PORT}:{role}")
        self._servers = [Server(number, host, settings, properties, jaas_config) for number, host in enumerate(hosts, 1)]
        self._certificate = None

    def get_ssl_client_configuration(self):
        """Returns the key and the certificate that all sides show and trust. The tests that need them ask before they start
        the cluster."""
        if not self._certificate:
            self._certificate = tempfile.mkdtemp(prefix="tls-", dir=os.environ[FILES])
            command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=localhost"]
            subprocess.run([*command, "-keyout", "key.pem", "-out", "cert.pem"], cwd=self._certificate, check=True,
                           capture_output=True)
            with open(os.path.join(self._certificate, "both.pem"), "wb") as both:
                both.write(self._read("key.pem") + self._read("cert.pem"))
            for server in self:
                server.serve_tls(both.name)
        key, certificate = self._read("key.pem"), self._read("cert.pem")
        return {"client_key": key, "client_cert": certificate, "ca_cert": certificate}

    def _read(self, name):
        with open(os.path.join(self._certificate, name), "rb") as file:
            return file.read()

    def __getitem__(self, index):
        return self._servers[index]

    def __iter__(self):
        return iter(self._servers)

    def start(self):
        for server in self:
            server.run()
        for server in self:
            server.await_serving()

    def stop(self):
        for server in self:
            server.stop()

    def reset(self):
        for server in self:
            server.reset()

    def terminate(self):
        for server in self:
            server.destroy()

    def get_logs(self):
        return [line for server in self for line in server.get_logs()]


def free_hosts(count):
    """Returns consecutive loopback addresses on which nobody listens. Each process starts its search at another
    address."""
    for number in range(os.getpid() * 7, os.getpid() * 7 + 1000):
        hosts = [f"127.{1 + number // 250 % 250}.{1 + number % 250}.{i + 1}" for i in range(count)]
        try:
            for host in hosts:
                socket.create_server((host, CLIENT_PORT)).close()
        except OSError:
            continue
        return hosts
    raise RuntimeError("no free addresses")


# --- the plugin ---------------------------------------------------------------------------------------------------------

def pytest_configure(config):
    if not (shutil.which(CORRAL) if CORRAL else JAVA_CLASSPATH):
        raise pytest.UsageError("CORRAL_SERVER must be the path of a corral-server")
    # SIGTERM acts like an interrupt, so that the cleanups run.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # On CI, kazoo skips tests by this version. Elsewhere it asks the server for its version.
    os.environ.pop("CI", None)
    os.environ["ZOOKEEPER_VERSION"] = "3.9.5"
    if FILES not in os.environ:
        os.environ[FILES] = tempfile.mkdtemp(prefix="corral-kazoo-")
        config.add_cleanup(lambda: shutil.rmtree(os.environ.pop(FILES), ignore_errors=True))

    harness.ZookeeperCluster = Cluster
    config.add_cleanup(lambda: harness.CLUSTER and harness.CLUSTER.terminate())


def pytest_collection_modifyitems(config, items):
    left_out = [item for item in items if exceptions.is_left_out(item.nodeid)]
    config.hook.pytest_deselected(items=left_out)
    items[:] = [item for item in items if item not in left_out]


@pytest.fixture(autouse=True)
def order_refused_logins(request, monkeypatch):
    """Removes a race between kazoo's threads. It reports the connection before it logs in, and `start` raises a timeout instead of
    the expected error if the refusal arrives before that call wakes up. So the login waits for the request that `start` then queues."""
    if request.node.name != "test_invalid_sasl_auth":
        return
    authenticate = ConnectionHandler._authenticate_with_sasl

    def after_the_first_request(connection, *arguments):
        while not connection.client._queue:
            time.sleep(0.001)
        return authenticate(connection, *arguments)

    monkeypatch.setattr(ConnectionHandler, "_authenticate_with_sasl", after_the_first_request)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport():
    """Adds the logs of the servers to the report of a failed test."""
    report = yield
    if report.failed and harness.CLUSTER:
        report.sections.append(("servers", "".join(harness.CLUSTER.get_logs())))
    return report


def main(arguments):
    options = ["-p", "corral_cluster", "-p", "no:cacheprovider", "-c", os.devnull, "--rootdir", HERE]
    options += ["-q", "-ra", "--disable-warnings", "--timeout", "120", "--pyargs"]
    part = os.environ.get("KAZOO_TESTS")
    selection = ["-n", "0", part] if part else ["-n", "4", "--dist", "loadscope", "kazoo.tests"]
    return pytest.main([*options, *selection, *arguments])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
