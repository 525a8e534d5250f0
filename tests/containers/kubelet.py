"""Takes the place of the scheduler and the kubelet: runs the API server's pods in the image, and reports their state.

It ignores affinities and resources, and knows only the fields that the chart uses.
"""

import collections
import contextlib
import http.client
import re
import ssl
import threading
import time
import traceback

import runtime
import volumes
from common import wait_for
from control_plane import MACHINE, api
from runtime import CONFIG, Container, Host
from services import Services

TICK_SECONDS = 0.25


class Kubelet:
    def __init__(self):
        self.services = Services()
        # The newest pod of each name.
        self.pods = {}
        # The address for the next pod of a name. Other pods get an address that was never used.
        self.next_addresses = {}
        # A name, and an address, belongs to one running pod at a time.
        self.locks = collections.defaultdict(threading.Lock)
        # The events that must fail the test, such as the crash of a node.
        self.problems = []
        self.spawn(self.watch)

    def spawn(self, function):
        def report_failure():
            try:
                function()
            except Exception:  # noqa: BLE001 - the main thread fails the test
                traceback.print_exc()
                self.problems.append(traceback.format_exc())

        threading.Thread(target=report_failure, daemon=True).start()

    def watch(self):
        known = {}
        while True:
            objects = {it["metadata"]["uid"]: it for it in api("GET", "pods")["items"]}
            for uid in objects.keys() - known.keys():
                known[uid] = self.pods[objects[uid]["metadata"]["name"]] = Pod(self, objects[uid])
                self.spawn(known[uid].run)
            for uid, pod in known.items():
                pod.grace_seconds = objects[uid]["metadata"].get("deletionGracePeriodSeconds") if uid in objects else 0
            self.services.update()
            time.sleep(TICK_SECONDS)


class Pod:
    def __init__(self, kubelet, manifest):
        self.kubelet, self.manifest, self.spec = kubelet, manifest, manifest["spec"]
        self.name, self.uid = manifest["metadata"]["name"], manifest["metadata"]["uid"]
        # `None` until the pod is deleted.
        self.grace_seconds = None
        self.host = self.container = None

    def run(self):
        with self.kubelet.locks[self.name]:
            wait_for(f"the volumes of {self.name}", lambda: self.is_deleted() or all(self.volumes().values()))
            if not self.is_deleted():
                api("POST", f"pods/{self.name}/binding", {"metadata": {"name": self.name}, "target": {"name": MACHINE}})
                self.run_on_host()
        while not self.is_deleted():
            time.sleep(TICK_SECONDS)
        if self.grace_seconds:
            api("DELETE", f"pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})

    def run_on_host(self):
        address = self.kubelet.next_addresses.pop(self.name, None) or runtime.new_address()
        with self.kubelet.locks[address]:
            self.host, directories = Host(self.name, address), self.volumes()
            self.report("Pending", is_ready=False)
            for container in self.spec.get("initContainers", []) + self.spec["containers"]:
                if (code := self.supervise(container, directories)) != 0:
                    break
            if self.spec["restartPolicy"] == "Always" and self.grace_seconds != 0 and (code != 0 or not self.is_deleted()):
                self.kubelet.problems.append(f"{self.name} exited with {code}:\n{self.container.output()[-2000:]}")
            self.report("Succeeded" if code == 0 else "Failed", is_ready=False)
            self.host.remove()

    def is_deleted(self):
        return self.grace_seconds is not None

    def volumes(self):
        return {volume["name"]: volumes.provide(volume, self.manifest) for volume in self.spec["volumes"]}

    def supervise(self, spec, directories):
        """Runs one container with its probes until it exits or the pod is deleted. Returns its exit code."""
        environment, security = self.environment(spec), self.spec["securityContext"]
        arguments = [re.sub(r"\$\$|\$\((\w+)\)", lambda it: environment[it[1]] if it[1] else "$", argument) for argument in spec["args"]]
        mounts = [(directories[mount["name"]], mount["mountPath"], mount.get("readOnly", False)) for mount in spec["volumeMounts"]]
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        self.container = Container(self.host, spec.get("command", CONFIG["Entrypoint"]) + arguments, environment, mounts, user)
        startup, liveness, readiness = (Probe(spec, kind, self.host.address) for kind in ("startupProbe", "livenessProbe", "readinessProbe"))
        reported, next_refresh = None, 0
        while self.container.process.poll() is None and not self.is_deleted():
            has_started = startup.is_good or startup.poll()
            if startup.has_failed() or (has_started and not liveness.poll() and liveness.has_failed()):
                self.kubelet.problems.append(f"{self.name} failed its startup or liveness probe")
                break
            if (is_ready := has_started and readiness.poll()) != reported:
                self.report("Running", reported := is_ready)
            if time.monotonic() > next_refresh:
                self.volumes()
                next_refresh = time.monotonic() + 3
            time.sleep(TICK_SECONDS)
        return self.container.stop(self.grace_seconds or 0)

    def environment(self, spec):
        variables = {key: value.decode() for it in spec.get("envFrom", []) for key, value in volumes.secret(it["secretRef"]["name"]).items()}
        for variable in spec.get("env", []):
            match variable:
                case {"value": value}:
                    pass
                case {"valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}}:
                    value = self.name
                case {"valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}:
                    value = self.host.address
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}} if label := re.fullmatch(r"metadata\.labels\['(.*)'\]", path):
                    # The API server adds the labels of the machine when it binds the pod.
                    bound = api("GET", f"pods/{self.name}") or self.manifest
                    value = bound["metadata"]["labels"].get(label[1], "")
                case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                    value = volumes.secret(name)[key].decode()
                case _:
                    raise ValueError(f"unknown source of a variable: {variable}")
            variables[variable["name"]] = value
        return variables

    def report(self, phase, is_ready):
        if self.grace_seconds == 0:
            return
        conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}]
        status = {"phase": phase, "conditions": conditions, "podIP": self.host.address, "podIPs": [{"ip": self.host.address}]}
        api("PATCH", f"pods/{self.name}/status", {"metadata": {"uid": self.uid}, "status": status})


class Probe:
    """An HTTP probe of a container. A probe that the container does not have always succeeds."""

    def __init__(self, container, kind, address):
        self.spec, self.address = container.get(kind), address
        self.ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
        self.is_good, self.failures, self.due = self.spec is None, 0, 0

    def poll(self):
        """Probes the container if the period has passed. Returns whether the probe counts as successful."""
        if self.spec and time.monotonic() >= self.due:
            self.due = time.monotonic() + self.spec["periodSeconds"]
            self.failures = 0 if self.request() else self.failures + 1
            self.is_good = self.failures == 0 or (self.is_good and not self.has_failed())
        return self.is_good

    def has_failed(self):
        return self.spec is not None and self.failures >= self.spec["failureThreshold"]

    def request(self):
        get = self.spec["httpGet"]
        target = {"host": self.address, "port": self.ports[get["port"]], "timeout": self.spec["timeoutSeconds"]}
        if get["scheme"] == "HTTPS":
            # A kubelet does not verify the certificate either.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(**target, context=context)
        else:
            connection = http.client.HTTPConnection(**target)
        with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connection):
            connection.request("GET", get["path"])
            return 200 <= connection.getresponse().status < 400
        return False
