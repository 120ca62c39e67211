"""A stand-in for the container runtime. It runs the built image, or Apache ZooKeeper in place of Bitnami's image."""

import itertools
import json
import os
import re
import signal
import socket
import subprocess
from contextlib import suppress
from pathlib import Path

from helm import ROOT, TOOLS

IMAGE = ROOT / "target/image"
CLASS_PATHS = {
    "3.8": "/usr/share/java/slf4j-simple.jar:/usr/share/java/zookeeper.jar:/usr/share/java/*",
    "3.9": f"{TOOLS}/zookeeper/*:/usr/share/java/commons-io.jar",
}
# The arguments are the image, a scratch directory, the host name, pairs of source and mount point, "--" and the command.
ENTER = """set -e; root=$2/root; mount -t tmpfs scratch "$2"; mkdir "$root" "$2/upper" "$2/work"
mount -t overlay image -o "lowerdir=$1,upperdir=$2/upper,workdir=$2/work" "$root"; hostname "$3"; shift 3
mount -t proc proc "$root/proc"; mount --rbind /dev "$root/dev"; mount -t tmpfs shm "$root/dev/shm"
echo 'hosts: files' >"$root/etc/nsswitch.conf"
while [ "$1" != -- ]; do
  if [ -d "$1" ]; then mkdir -p "$root$2"; else mkdir -p "$root${2%/*}"; touch "$root$2"; fi
  mount --bind "$1" "$root$2"; shift 2
done; shift
mount -o remount,bind,ro "$root"; exec chroot "$root" "$@"
"""


def expand(text, variables):
    """Expands $(NAME) and $$ as Kubernetes does."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda it: "$" if it[0] == "$$" else variables.get(it[1], it[0]), text)


class Container:
    """A process that is PID 1 of its namespace, in the network of a pod."""

    def __init__(self, pod, command):
        self.pod = pod
        unshare = ["unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc"]
        with open(pod.dir / "log", "a") as log:
            self.process = subprocess.Popen([*pod.network, *unshare, *command], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def pid(self):
        with suppress(OSError, ValueError):
            return int(Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text())

    def stop(self, grace):
        """Returns the exit code."""
        for number in (signal.SIGTERM, signal.SIGKILL):
            if self.process.poll() is None:
                with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.kill(self.pid() or self.process.pid, number)
                    self.process.wait(grace)
        return abs(self.process.wait())


class Corral(Container):
    """The image's files behind a read-only overlay, with the defaults of its OCI configuration."""

    def __init__(self, pod, spec, variables, volumes):
        config = json.loads((IMAGE / "config.json").read_text())
        context, (user, group) = spec.get("securityContext", {}), config["User"].split(":")
        self.probes = [spec[key]["exec"]["command"] for key in ("startupProbe", "livenessProbe", "readinessProbe") if key in spec]
        self.as_user = ["setpriv", f"--reuid={context.get('runAsUser', user)}", f"--regid={context.get('runAsGroup', group)}"]
        self.as_user += ["--clear-groups", "env", "-i", *config["Env"], f"HOSTNAME={pod.name}", *map("=".join, variables.items())]
        mounts = {path: pod.volume({"name": f"anonymous{path}"}) for path in config.get("Volumes") or {}} | {"/etc/hosts": pod.hosts}
        mounts |= {it["mountPath"]: volumes[it["name"]] / it.get("subPath", "") for it in spec.get("volumeMounts", [])}
        pairs = itertools.chain(*((source, path) for path, source in sorted(mounts.items())))
        command = [expand(it, variables) for it in spec.get("command", config["Entrypoint"]) + spec.get("args", [])]
        scratch = pod.volume({"name": "overlay"})
        super().__init__(pod, ["sh", "-c", ENTER, "sh", IMAGE / "root", scratch, pod.name, *pairs, "--", *self.as_user, *command])

    def execute(self, *command):
        enter = ["nsenter", "-t", str(self.pid()), "-m", "-u", "-n", "-p", "-r", "-w"]
        return subprocess.run([*enter, *self.as_user, *command], capture_output=True, text=True, check=False)

    def is_ready(self):
        """Every probe must succeed once. From then on, only the readiness probe runs."""
        if any(self.execute(*probe).returncode for probe in self.probes):
            return False
        del self.probes[:-1]
        return True


class ZooKeeper(Container):
    """A server with the directories, the uid and the members that Bitnami's image would use."""

    def __init__(self, pod, spec, variables, volumes):
        data = volumes["data"] / "data"
        servers = [it.split("::") for it in variables["ZOO_SERVERS"].split()]
        data.mkdir(exist_ok=True)
        os.chown(data, 1001, 1001)
        (data / "myid").write_text(next(number for line, number in servers if line.startswith(f"{pod.name}.")))
        lines = [f"dataDir={data}", f"dataLogDir={volumes.get('data-log', data)}", "clientPort=2181", "admin.enableServer=false"]
        lines += ["tickTime=2000", "initLimit=10", "syncLimit=5", "preAllocSize=1024", "electionPortBindRetry=0"]
        lines += [f"server.{number}={line};2181" for line, number in servers if len(servers) > 1]
        (pod.dir / "zoo.cfg").write_text("\n".join(lines))
        command = ["setpriv", "--reuid=1001", "--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]
        command += ["java", "-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]
        command += [f"-Djdk.net.hosts.file={pod.hosts}", "-Dsun.net.inetaddr.ttl=1", "-Dsun.net.inetaddr.negative.ttl=1"]
        command += ["-cp", CLASS_PATHS[spec["image"].split(":")[1][:3]], "org.apache.zookeeper.server.quorum.QuorumPeerMain"]
        super().__init__(pod, [*command, pod.dir / "zoo.cfg"])

    def is_ready(self):
        """Bitnami's check needs no quorum."""
        with suppress(OSError), socket.create_connection((self.pod.address, 2181), 1):
            return True
        return False
