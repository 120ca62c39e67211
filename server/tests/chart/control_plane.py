"""A real etcd, kube-apiserver and kube-controller-manager in private network, mount and PID namespaces."""

import http.client
import json
import os
import ssl
import subprocess
import sys
import threading
import time

from helm import installed

LOCAL = threading.local()


def isolate():
    """Restarts this program in new namespaces, so that it reaches no other host and no process outlives it."""
    if not os.environ.get("CORRAL_TEST_ISOLATED"):
        unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        os.execvpe("unshare", unshare + sys.orig_argv, os.environ | {"CORRAL_TEST_ISOLATED": "1"})


def eventually(what, condition, seconds=120):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out until {what}"
        time.sleep(0.2)
    return result


def api(path, method="GET", body=None, group="api/v1"):
    """Returns the API server's answer, or None for an error status."""
    if not hasattr(LOCAL, "link") or time.monotonic() - LOCAL.used > 30:
        LOCAL.link = http.client.HTTPSConnection("127.0.0.1", 6443, context=ssl._create_unverified_context(), timeout=60)
    LOCAL.used = time.monotonic()
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    LOCAL.link.request(method, f"/{group}/{path}", body and json.dumps(body), {"Authorization": "Bearer test", "Content-Type": kind})
    reply = LOCAL.link.getresponse()
    answer = reply.read()
    return json.loads(answer) if reply.status < 300 else None


def exists(path):
    try:
        return api(path)
    except OSError:
        del LOCAL.link
        return None


def start(home):
    """Starts the control plane and the bridge `pods`, and writes `home`/kubeconfig."""

    def spawn(line):
        program, *arguments = line.split()
        with open(home / f"{program}.log", "w") as log:
            return subprocess.Popen([installed(program), *arguments], cwd=home, env={}, stdout=log, stderr=log)

    assert os.getpid() == 1, "the control plane needs its own namespaces; run test_cluster.py as a program"
    network = "link set lo up\nlink add pods address 02:00:00:00:00:01 up type bridge\naddress add 10.250.0.1/16 dev pods\n"
    subprocess.run(["ip", "-batch", "-"], input=network, text=True, check=True)
    subprocess.run(["openssl", "genrsa", "-out", home / "accounts.key", "2048"], capture_output=True, check=True)
    (home / "tokens").write_text("test,admin,1,system:masters\n")
    kubeconfig = {
        "current-context": "test",
        "users": [{"name": "test", "user": {"token": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": "https://127.0.0.1:6443", "insecure-skip-tls-verify": True}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
    }
    (home / "kubeconfig").write_text(json.dumps(kubeconfig))
    etcd = "http://127.0.0.1:2379"
    spawn(f"""etcd --data-dir etcd --unsafe-no-fsync --listen-client-urls {etcd} --advertise-client-urls {etcd}
        --listen-peer-urls http://127.0.0.1:2380""")
    spawn(f"""kube-apiserver --etcd-servers {etcd} --cert-dir certs --bind-address 127.0.0.1 --advertise-address 10.250.0.1
        --service-cluster-ip-range 10.251.0.0/16 --token-auth-file tokens --endpoint-reconciler-type none
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer https://localhost""")
    eventually("the API server answers", lambda: exists("namespaces/default"))
    spawn("""kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0
        --controllers statefulset,job,serviceaccount,garbagecollector""")
    eventually("the controllers run", lambda: exists("namespaces/default/serviceaccounts/default"))
