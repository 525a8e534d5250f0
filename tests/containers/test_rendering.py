"""Checks what the Helm chart and the Compose file render, without running a cluster."""

import json
import os
import re
import secrets
import shlex
import tempfile
import tomllib
import unittest
from pathlib import Path

import kubernetes_validate
import yaml
from common import BINARY, CHART, SOURCE, attempt, compose_services, run

# The oldest version that Chart.yaml allows, and the newest one that kubernetes-validate knows.
KUBERNETES_VERSIONS = ["1.27", "1.37"]
PASSWORD = secrets.token_hex(24)
MINIMAL = {"image.repository": "flotilla", "tls.secret": "certs", "redis.password": PASSWORD}
CERT_MANAGER = MINIMAL | {"tls.secret": "", "certManager.enabled": True, "clusterId": secrets.token_hex(16)}
BACKUP_TO_VOLUME = MINIMAL | {"backup.enabled": True, "backup.claim": "backups", "restore.enabled": True}
EVERYTHING = CERT_MANAGER | {
    "image.pullSecrets": ["registry"],
    "replicas": 5,
    "certManager.hosts": ["db.example.com"],
    "redis": {"password": "", "passwordSecret": "password", "plainText": False, "tls": True, "serverSecret": "server"},
    "http.tls": True,
    "options": {"storage.cache_bytes": "1GiB", "split": {"requests": 1_000_000}, "raft.rest": False, "labels": "a=$(B)"},
    "storage.className": "fast",
    "antiAffinity": "preferred",
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "database", "operator": "Exists"}],
    "priorityClassName": "high",
    "podAnnotations": {"a": "b"},
    "podLabels": {"team": "storage", "app.kubernetes.io/component": "other"},
    "jobPodAnnotations": {"linkerd.io/inject": "disabled"},
    "jobPodLabels": {"sidecar.istio.io/inject": "false", "app.kubernetes.io/component": "node"},
    "service": {"type": "LoadBalancer", "annotations": {"a": "b"}},
    "backup": {"enabled": True, "repository": "s3://bucket/prod", "envSecret": "aws", "caSecret": "s3", "serviceAccountName": "backup"},
    "backup.repositoryFlags": ["--s3-endpoint=https://s3.example.com"],
    "backup.createFlags": ["--rate=100MB"],
    "backup.extraVolumes": [{"name": "aws", "secret": {"secretName": "aws-files"}}],
    "backup.extraVolumeMounts": [{"name": "aws", "mountPath": "/etc/aws"}],
    "restore": {"enabled": True, "identitySecret": "identity", "flags": ["--dry-run"]},
}
MANUAL = (SOURCE / "docs/operating/kubernetes.md").read_text()


def manual_values(heading):
    """Returns the values in the first YAML example under a heading of the manual."""
    return yaml.safe_load(re.search(rf"# {heading}\n.*?```yaml\n(.*?)```", MANUAL, re.DOTALL)[1])


PLAIN_TEXT = MINIMAL | {"redis.tls": False, "redis.plainText": True}
WITH_TLS = CERT_MANAGER | {"http.tls": True}
PRODUCTION = WITH_TLS | manual_values("Values for production") | manual_values("Monitor the nodes")
MORE_VOLUMES = WITH_TLS | manual_values("Further volumes")
CONTINUOUS = EVERYTHING | {"backup.follow": {"enabled": True, "every": "10s", "flags": ["--keep-changes=12h"]}}
VARIANTS = [MINIMAL, PLAIN_TEXT, CERT_MANAGER, BACKUP_TO_VOLUME, EVERYTHING, PRODUCTION, MORE_VOLUMES, CONTINUOUS]


def helm(*arguments, values):
    """Runs Helm with `values`, whose keys are paths with dots."""
    tree = {}
    for path, value in json.loads(json.dumps(values)).items():
        *parents, name = path.split(".")
        parent = tree
        for key in parents:
            parent = parent.setdefault(key, {})
        parent[name] = value
    return attempt("helm", *arguments, CHART, "--values", "-", input=json.dumps(tree))


def render(values):
    done = helm("template", "db", values=values)
    assert done.returncode == 0, done.stderr
    return [document for document in yaml.safe_load_all(done.stdout) if document]


def only(kind, values):
    (found,) = [document for document in render(values) if document["kind"] == kind]
    return found


def pod_templates(values):
    for document in render(values):
        spec = document.get("spec", {})
        if template := spec.get("jobTemplate", {}).get("spec", spec).get("template"):
            yield template


def pod_of(component, values):
    (found,) = [it for it in pod_templates(values) if it["metadata"]["labels"]["app.kubernetes.io/component"] == component]
    return found


def run_with_program(script, command, environment):
    """Runs `command` with a shell script in place of `flotilla`."""
    with tempfile.TemporaryDirectory() as directory:
        program = Path(directory, "flotilla")
        program.write_text(f"#!/bin/sh\n{script}\n")
        program.chmod(0o755)
        return attempt(*command, env=environment | {"PATH": f"{directory}:{os.defpath}"})


def node_command(values, pod_labels, address="10.0.0.1"):
    """Returns the command and the variables of a node, as a kubelet resolves them for a pod with these labels and this address."""
    (container,) = pod_of("node", values)["spec"]["containers"]
    fields, environment = {"metadata.name": "db-0", "status.podIP": address} | {f"metadata.labels['{key}']": it for key, it in pod_labels.items()}, {}
    for variable in container["env"]:
        match variable:
            case {"value": value}:
                environment[variable["name"]] = value.replace("$$", "$")
            case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                environment[variable["name"]] = fields.get(path, "")
            case _:
                environment[variable["name"]] = PASSWORD
    arguments = [argument.replace("$(POD_NAME)", "db-0") for argument in container["args"]]
    return container.get("command", ["flotilla"]) + arguments, environment


class Chart(unittest.TestCase):
    def test_helm_finds_no_fault(self):
        for values in VARIANTS:
            done = helm("lint", "--strict", values=values)
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_objects_match_the_schemas_of_kubernetes(self):
        documents = {json.dumps(it): it for values in VARIANTS for it in render(values) if "." not in it["apiVersion"]}
        kinds = {document["kind"] for document in documents.values()}
        self.assertEqual(kinds, {"StatefulSet", "Service", "PodDisruptionBudget", "Secret", "Job", "CronJob", "Deployment"})
        for version in KUBERNETES_VERSIONS:
            for document in documents.values():
                kubernetes_validate.validate(document, version, strict=True)

    def test_the_binary_knows_every_command_and_flag(self):
        pods = [template["spec"] for values in VARIANTS for template in pod_templates(values)]
        containers = [container for pod in pods for container in pod.get("initContainers", []) + pod["containers"]]
        commands = {tuple(container["args"]) for container in containers if container["name"] != "prune"}
        (prune,) = pod_of("prune", EVERYTHING)["spec"]["containers"]
        commands |= {tuple(line.split()) for line in run_with_program('echo "$@"', prune["command"] + prune["args"], {}).stdout.splitlines()}
        self.assertLessEqual({"create", "follow", "verify", "prune"}, {command[1] for command in commands})
        self.assertEqual({command[0] for command in commands}, {"start", "init", "user", "backup", "restore"})
        for command in commands:
            run(BINARY, *command, "--help")  # An unknown argument before --help is an error.

    def test_bad_values_are_refused_by_name(self):
        for values, named in [
            (MINIMAL | {"image.repository": ""}, "image.repository"),
            (MINIMAL | {"tls.secret": ""}, "tls.secret"),
            (MINIMAL | {"tls.secret": None}, "secret"),
            (MINIMAL | {"clusterId": secrets.token_hex(16)}, "clusterId"),
            (CERT_MANAGER | {"clusterId": ""}, "clusterId"),
            (CERT_MANAGER | {"clusterId": "prod"}, "clusterId"),
            (CERT_MANAGER | {"tls.secret": "certs"}, "tls.secret"),
            (MINIMAL | {"redis.password": ""}, "redis.password"),
            (MINIMAL | {"redis.password": "short"}, "redis.password"),
            (MINIMAL | {"redis.passwordSecret": "password"}, "redis.password"),
            (MINIMAL | {"redis.tls": False}, "redis.tls"),
            (MINIMAL | {"replicas": 0}, "replicas"),
            (MINIMAL | {"replicaCount": 5}, "replicaCount"),
            (MINIMAL | {"backup.enabled": True}, "backup.repository"),
            (MINIMAL | {"backup.enabled": True, "backup.repository": "/tmp"}, "backup.repository"),
            (BACKUP_TO_VOLUME | {"backup.repository": "s3://bucket"}, "backup.repository"),
            (MINIMAL | {"options": {"data_dir": "/tmp"}}, "options.data_dir"),
            (MINIMAL | {"options": {"resp": {"password": PASSWORD}}}, "options.resp.password"),
            (MINIMAL | {"options": {"split_keys": ["a", "b"]}}, "options.split_keys"),
            (MINIMAL | {"options": {"http.login": True}}, "http.tls"),
            (PLAIN_TEXT | {"options": {"resp.tls_clients": "required"}}, "redis.tls"),
            (PLAIN_TEXT | {"redis.serverSecret": "server"}, "redis.serverSecret"),
            (WITH_TLS | {"options": {"certs.client_ca": "/etc/flotilla/certs/ca.crt"}}, "options.resp.tls_clients"),
            (MINIMAL | {"options": {"security_log.file": "/var/log/flotilla/security.log"}}, "options.security_log.file"),
            (MINIMAL | {"options": {"storage.log_dir": "/tmp/log"}}, "options.storage.log_dir"),
            (MORE_VOLUMES | {"options": {"storage.log_dir": "/mnt/logs"}}, "options.storage.log_dir"),
            (PRODUCTION | {"podMonitor": {"enabled": True}}, "podMonitor.endpoint.basicAuth"),
            (PRODUCTION | {"redis.serverSecret": "server"}, "podMonitor.endpoint.tlsConfig"),
            (BACKUP_TO_VOLUME | {"backup.keep": "1M"}, "backup.keep"),
            (MINIMAL | {"fullnameOverride": "a" * 45}, "fullnameOverride"),
        ]:
            with self.subTest(named):
                done = helm("template", "db", values=values)
                self.assertNotEqual(done.returncode, 0)
                self.assertRegex(done.stderr, named)  # The dot also matches the slash that newer versions of Helm print.

    def test_options_become_flags(self):
        arguments = only("StatefulSet", EVERYTHING)["spec"]["template"]["spec"]["containers"][0]["args"]
        self.assertEqual(arguments[-3:], ["--raft-rest=false", "--split-requests=1000000", "--storage-cache-bytes=1GiB"])

    def test_a_node_accepts_the_options_for_production(self):
        variants = [MINIMAL, PRODUCTION, PRODUCTION | {"redis.password": ""}, MORE_VOLUMES]
        variants += [MINIMAL | {"options": options} for options in ({"resp": {"default_user": "Off"}}, {"resp.default_user": 0})]
        for values in variants:
            command, environment = node_command(values, {})
            with tempfile.TemporaryDirectory() as directory:
                # The node checks its options first, and then exits at its missing certificates before it opens a port.
                command = [re.sub(r"=/(?=etc|mnt|var)", f"={directory}/", word) for word in command]
                done = run_with_program(f'exec {shlex.quote(BINARY)} "$@"', command, environment)
                self.assertIn(f"error: {directory}/etc/flotilla/certs/ca.crt is missing", done.stderr)

    def test_a_node_takes_its_zone_from_its_pod(self):
        in_zone = {"topology.kubernetes.io/zone": "east-1a"}
        for changes, pod_labels, expected in [
            ({}, in_zone, {"zone=east-1a"}),
            ({}, {}, set()),
            ({"zoneLabel": ""}, in_zone, set()),
            ({"zoneLabel": "example.com/room"}, in_zone | {"example.com/room": "7"}, {"zone=7"}),
            ({"options.labels": "subzone=$(B)"}, in_zone, {"zone=east-1a", "subzone=$(B)"}),
            ({"options.labels": "disk=ssd"}, {}, {"disk=ssd"}),
            ({"options.labels": "disk=ssd,zone=a"}, in_zone, {"disk=ssd", "zone=a"}),
        ]:
            done = run_with_program('echo "$1,$FLOTILLA_LABELS"', *node_command(MINIMAL | changes, pod_labels))
            self.assertEqual(set(done.stdout.strip().split(",")) - {""}, {"start"} | expected, changes)

    def test_a_node_listens_in_the_family_of_its_pod_and_serves_redis_only_over_tls(self):
        values = MINIMAL | {"options": {"split_keys": "a b,0.0.0.0:1"}}
        for address, host in [("10.0.0.1", "0.0.0.0"), ("fd00::1", "[::]")]:
            words = run_with_program('printf "%s\\n" "$@"', *node_command(values, {}, address)).stdout.splitlines()
            ports = [f"--listen-quic={host}:7400", f"--listen-http={host}:7401", "--listen-resp=none", f"--listen-resp-tls={host}:6381"]
            self.assertEqual([word for word in words if word.startswith("--listen-")], ports)
            self.assertEqual((words[0], words[-1]), ("start", "--split-keys=a b,0.0.0.0:1"))

    def test_every_mount_has_a_volume(self):
        claims = {claim["metadata"]["name"] for claim in only("StatefulSet", MORE_VOLUMES)["spec"]["volumeClaimTemplates"]}
        self.assertEqual(claims, {"data", "log"})
        for pod, others, added in [(pod_of("node", MORE_VOLUMES), claims, "clients"), (pod_of("follow", CONTINUOUS), set(), "aws")]:
            mounts = {mount["name"] for mount in pod["spec"]["containers"][0]["volumeMounts"]}
            self.assertEqual(mounts, {volume["name"] for volume in pod["spec"]["volumes"]} | others)
            self.assertIn(added, mounts)

    def test_jobs_have_labels_annotations_memory_and_deadlines(self):
        for component, values in [(it, EVERYTHING) for it in ("init", "backup", "prune", "restore")] + [("follow", CONTINUOUS)]:
            pod = pod_of(component, values)
            self.assertEqual(pod["metadata"]["labels"]["sidecar.istio.io/inject"], "false")
            self.assertEqual(pod["metadata"]["annotations"], EVERYTHING["jobPodAnnotations"])
            self.assertGreater(int(pod["spec"]["containers"][0]["resources"]["requests"]["memory"].removesuffix("Mi")), 960)
        for changes, seconds in [({}, 23 * 3600), ({"backup.deadlineSeconds": 2_000_000}, 2_000_000)]:
            jobs = [it["spec"]["jobTemplate"]["spec"] for it in render(EVERYTHING | changes) if it["kind"] == "CronJob"]
            self.assertEqual([job["activeDeadlineSeconds"] for job in jobs], [seconds, seconds])

    def test_a_continuous_backup_replaces_the_nightly_one_and_keeps_its_flags(self):
        self.assertEqual(only("CronJob", CONTINUOUS)["metadata"]["name"], "db-flotilla-prune")
        arguments = pod_of("follow", CONTINUOUS)["spec"]["containers"][0]["args"]
        self.assertEqual(arguments[:6], ["backup", "follow", "--every=10s", "--expect-every=5m", "--rate=100MB", "--keep-changes=12h"])
        self.assertEqual(arguments[-1], "s3://bucket/prod")

    def test_the_pod_monitor_scrapes_the_nodes_with_tls_and_a_login(self):
        values = PRODUCTION | {"fullnameOverride": "db"}
        monitor, pod = only("PodMonitor", values), pod_of("node", values)
        (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
        self.assertEqual(monitor["metadata"]["labels"]["release"], "prometheus")
        self.assertEqual(monitor["spec"]["selector"], only("StatefulSet", values)["spec"]["selector"])
        self.assertIn({"name": endpoint["port"], "containerPort": 7401}, pod["spec"]["containers"][0]["ports"])
        self.assertEqual((endpoint["scheme"], endpoint["basicAuth"]), ("https", values["podMonitor"]["endpoint"]["basicAuth"]))
        certificates = {it["spec"]["secretName"]: it["spec"] for it in render(values) if it["kind"] == "Certificate"}
        self.assertIn(endpoint["tlsConfig"]["serverName"], certificates[endpoint["tlsConfig"]["ca"]["secret"]["name"]]["dnsNames"])
        (job,) = [rule["replacement"] for rule in endpoint["relabelings"] if rule["targetLabel"] == "job"]
        self.assertIn("flotilla", job)

    def test_the_values_of_an_older_release_suffice(self):
        """`helm upgrade --reuse-values` renders the templates without the defaults that the chart has gained since 0.1.2."""
        added = ["zoneLabel", "extraVolumes", "extraVolumeClaimTemplates", "extraVolumeMounts", "podMonitor", "jobPodAnnotations"]
        added += ["jobPodLabels", "backup.deadlineSeconds", "backup.follow", "backup.extraVolumes", "backup.extraVolumeMounts"]
        self.assertEqual(render(BACKUP_TO_VOLUME | dict.fromkeys(added)), render(BACKUP_TO_VOLUME | {"zoneLabel": ""}))

    def test_a_new_password_restarts_the_pods_but_scaling_does_not(self):
        def template(changes):
            return only("StatefulSet", MINIMAL | changes)["spec"]["template"]

        self.assertEqual(template({}), template({"replicas": 7}))
        self.assertNotEqual(template({}), template({"redis.password": secrets.token_hex(24)}))
        self.assertNotIn(PASSWORD, json.dumps(template({})))

    def test_services_and_the_budget_select_only_nodes(self):
        selectors = [it["spec"]["selector"] for it in render(EVERYTHING) if it["kind"] in ("Service", "PodDisruptionBudget")]
        self.assertEqual(len(selectors), 3)
        for template in [*pod_templates(EVERYTHING), pod_of("follow", CONTINUOUS)]:
            is_node = template["spec"]["containers"][0]["args"][0] == "start"
            for selector in selectors:
                self.assertEqual(selector.get("matchLabels", selector).items() <= template["metadata"]["labels"].items(), is_node)

    def test_each_pod_mounts_only_its_own_key(self):
        keys = {}
        for template in pod_templates(BACKUP_TO_VOLUME):
            items = [item["key"] for volume in template["spec"]["volumes"] if "secret" in volume for item in volume["secret"]["items"]]
            keys[template["metadata"]["labels"]["app.kubernetes.io/component"]] = [key for key in items if key.endswith(".key")]
        self.assertEqual(keys, {"node": ["node-any.key"], "init": ["admin.key"], "restore": ["admin.key"], "backup": ["backup.key"], "prune": ["backup.key"]})

    def test_the_longest_name_fits_the_limits_of_kubernetes(self):
        for document in [it for values in (EVERYTHING, CONTINUOUS) for it in render(values | {"fullnameOverride": "a" * 44})]:
            self.assertLessEqual(len(document["metadata"]["name"]), 52 if document["kind"] in ("StatefulSet", "CronJob") else 63)


class NightlyCheck(unittest.TestCase):
    def test_the_chart_and_the_unit_verify_before_they_prune(self):
        (container,) = pod_of("prune", BACKUP_TO_VOLUME)["spec"]["containers"]
        (line,) = re.findall(r"^ExecStart=(.*)", (SOURCE / "node/packaging/systemd/flotilla-prune.service").read_text(), re.MULTILINE)
        unit = shlex.split(line.replace("$$", "$").replace("/usr/bin/", ""))
        for command in (container["command"] + container["args"], unit):
            for verify, prune, steps, code in [
                (0, 0, ["verify", "prune"], 0),
                (71, 0, ["verify", "prune"], 71),
                (0, 6, ["verify", "prune"], 6),
                (6, 0, ["verify"], 6),
            ]:
                done = run_with_program(f'echo "$2"; [ "$2" = verify ] && exit {verify}; exit {prune}', command, {})
                self.assertEqual((done.stdout.split(), done.returncode), (steps, code), command)


class Compose(unittest.TestCase):
    def test_a_missing_password_is_refused(self):
        with self.assertRaisesRegex(AssertionError, "REDIS_PASSWORD"):
            compose_services("")

    def test_the_binary_knows_every_command_and_variable(self):
        services, reference = compose_services(PASSWORD), (SOURCE / "docs/reference/config.md").read_text()
        for name in ("node1", "node2", "node3", "init"):
            run(BINARY, *services[name]["command"], "--help")
        for variable in services["node1"]["environment"]:
            self.assertRegex(reference, rf"\b{variable}\b")

    def test_prometheus_scrapes_the_published_ports_and_all_are_on_loopback(self):
        ports = [port for service in compose_services(PASSWORD).values() for port in service.get("ports", [])]
        self.assertEqual({port["host_ip"] for port in ports}, {"127.0.0.1"})
        (job,) = yaml.safe_load((SOURCE / "dashboards/prometheus/prometheus.yml").read_text())["scrape_configs"]
        self.assertEqual([f"127.0.0.1:{port['published']}" for port in ports if port["target"] == 7401], job["static_configs"][0]["targets"])

    def test_the_files_that_it_names_exist(self):
        services = compose_services(PASSWORD)
        binds = [volume["source"] for service in services.values() for volume in service["volumes"] if volume["type"] == "bind"]
        build = services["certificates"]["build"]
        self.assertLessEqual({"prometheus", "grafana"}, {Path(source).name for source in binds})
        for path in [*binds, Path(build["context"], build["dockerfile"]).resolve()]:
            self.assertTrue(Path(path).exists(), path)


class Versions(unittest.TestCase):
    def test_all_files_name_the_version_of_the_workspace(self):
        version = tomllib.loads((SOURCE / "Cargo.toml").read_text())["workspace"]["package"]["version"]
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        self.assertEqual((chart["version"], chart["appVersion"]), (version, version))
        for file in ("node/packaging/Containerfile", "node/packaging/compose.yml", "docs/operating/install.md"):
            self.assertEqual(set(re.findall(r"\bflotilla:(\d+\.[\d.]*\d)", (SOURCE / file).read_text())), {version}, file)


if __name__ == "__main__":
    unittest.main()
