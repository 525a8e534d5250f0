"""Starts a real Kubernetes API server with its controllers on loopback, and gives access to its API."""

import json
import os
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request

from common import attempt, run, wait_for
from runtime import WORK

SERVER = "https://127.0.0.1:6443"
TOKEN = secrets.token_hex(16)
CERTIFICATE = WORK / "apiserver/apiserver.crt"
NAMESPACE = "shop"
MACHINE = "machine"
ZONE = "east-1a"
CONTROLLERS = "statefulset,deployment,replicaset,job,cronjob,endpointslice,disruption,serviceaccount,pvc-protection,garbagecollector"


def spawn(*command):
    with (WORK / f"{command[0]}.txt").open("w") as log:
        return subprocess.Popen(command, stdout=log, stderr=log)


def write_credentials():
    """Writes the files with which the server and its clients authenticate, and points Helm and kubectl to them."""
    run("openssl", "genrsa", "-out", WORK / "accounts.key", "2048")
    (WORK / "tokens.csv").write_text(f"{TOKEN},admin,admin,system:masters\n")
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {"server": SERVER, "certificate-authority": str(CERTIFICATE)}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": NAMESPACE}}],
        "current-context": "test",
    }
    (WORK / "kubeconfig").touch(0o600)
    (WORK / "kubeconfig").write_text(json.dumps(config))
    os.environ.update(KUBECONFIG=str(WORK / "kubeconfig"), HOME=str(WORK))


def start():
    """Starts the control plane, with one machine and a namespace that admits only restricted pods."""
    write_credentials()
    spawn("etcd", f"--data-dir={WORK}/etcd", "--listen-client-urls=http://127.0.0.1:2379", "--advertise-client-urls=http://127.0.0.1:2379")
    network = ["--bind-address=127.0.0.1", "--advertise-address=10.77.0.1", "--service-cluster-ip-range=10.78.0.0/24"]
    accounts = [f"--service-account-{flag}={WORK}/accounts.key" for flag in ("key-file", "signing-key-file")]
    access = [f"--cert-dir={CERTIFICATE.parent}", f"--token-auth-file={WORK}/tokens.csv", f"--service-account-issuer={SERVER}"]
    server = spawn("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", *network, *accounts, *access)
    wait_for("the API server", lambda: server.poll() is not None or attempt("kubectl", "get", "--raw=/readyz").returncode == 0)
    assert server.poll() is None, (WORK / "kube-apiserver.txt").read_text()[-2000:]
    spawn("kube-controller-manager", f"--kubeconfig={WORK}/kubeconfig", f"--controllers={CONTROLLERS}", "--leader-elect=false", "--secure-port=0")
    api("POST", "/api/v1/nodes", {"metadata": {"name": MACHINE, "labels": {"topology.kubernetes.io/zone": ZONE}}})
    api("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
    wait_for("the controllers", lambda: api("GET", "serviceaccounts/default"))


def api(method, path, body=None):
    """Sends a request, and returns the response, or `None` if the object does not exist.

    A relative path names an object of the core API in the namespace.
    """
    url = SERVER + (path if path.startswith("/") else f"/api/v1/namespaces/{NAMESPACE}/{path}")
    headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
    https = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=CERTIFICATE))
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), https).open(request, timeout=60) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code == 404:
            return None
        error.add_note(error.read().decode())
        raise
