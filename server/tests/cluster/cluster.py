"""The API server of the cluster that with-kubernetes has started, and the commands of the manual."""

import http.client
import json
import re
import ssl
import subprocess
import time
from pathlib import Path

from helm import ROOT

KUBECONFIG = Path("/var/lib/kube/config")


def eventually(what, condition, seconds=180):
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out until {what}"
        time.sleep(0.5)
    return result


def api(path, method="GET", body=None, group="api/v1"):
    """Returns the API server's answer, or None for an error status."""
    config = json.loads(KUBECONFIG.read_text())
    cluster = config["clusters"][0]["cluster"]
    context = ssl.create_default_context(cafile=cluster["certificate-authority"])
    headers = {
        "Authorization": f"Bearer {config['users'][0]['user']['token']}",
        "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json",
    }

    connection = http.client.HTTPSConnection(cluster["server"].removeprefix("https://"), context=context, timeout=60)
    connection.request(method, f"/{group}/{path}", body and json.dumps(body), headers)
    reply = connection.getresponse()
    answer = reply.read().decode()
    connection.close()

    if reply.status >= 300:
        return None
    return json.loads(answer) if reply.getheader("Content-Type") == "application/json" else answer


def run(*command, **options):
    """Returns the output of a command that must succeed."""
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, timeout=900, **options)
    assert result.returncode == 0, f"{command}: {result.stdout}"
    return result.stdout


def manual(page):
    """The blocks of commands in a page of the manual, by their heading."""
    sections = re.split(r"^#+ (?=[A-Z])", (ROOT / "docs" / page).read_text(), flags=re.MULTILINE)
    blocks = {section.partition("\n")[0]: re.findall("```sh\n(.*?)```", section, re.DOTALL) for section in sections}
    return {heading: found for heading, found in blocks.items() if found}
