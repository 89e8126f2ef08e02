"""Runs the pods of one namespace in sandboxes, in place of a scheduler, a kubelet and cluster DNS."""

import base64
import contextlib
import os
import re
import ssl
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from deploy.control_plane import api
from deploy.sandbox import HOSTS, Sandbox, volume
from rig.processes import run

NAMESPACE = "/api/v1/namespaces/flags"
MACHINE = "sandboxes"
# A kubelet does not verify the certificate of a probed pod.
UNVERIFIED = ssl.create_default_context()
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def claim(name: str, group: int) -> Path:
    found = api(f"{NAMESPACE}/persistentvolumeclaims/{name}")
    return volume(found["metadata"]["uid"], group)


def secret(source: Any, group: int) -> Path:
    data = api(f"{NAMESPACE}/secrets/{source['secretName']}")["data"]
    directory = volume(source["secretName"], 0)
    for item in source.get("items") or [{"key": key, "path": key} for key in data]:
        file = directory / item["path"]
        if not file.exists():
            file.write_bytes(base64.b64decode(data[item["key"]]))
            file.chmod(source["defaultMode"])
            os.chown(file, 0, group)
    return directory


class Pod(Sandbox):
    def __init__(self, pod: Any) -> None:
        self.name, spec = pod["metadata"]["name"], pod["spec"]
        (self.container,) = spec["containers"]
        self.has_started = False
        self.reported: tuple[str, bool] | None = None
        fields = {"metadata.name": self.name, "spec.nodeName": MACHINE}
        for label, value in pod["metadata"].get("labels", {}).items():
            fields[f"metadata.labels['{label}']"] = value
        environment = {
            entry["name"]: entry.get("value")
            or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            for entry in self.container["env"]
        }
        group = spec["securityContext"]["fsGroup"]
        volumes = {
            entry["name"]: secret(entry["secret"], group)
            if "secret" in entry
            else claim(entry["persistentVolumeClaim"]["claimName"], group)
            for entry in spec["volumes"]
        }
        super().__init__(self.name, spec["securityContext"]["runAsUser"], environment)
        for mount in self.container["volumeMounts"]:
            writable = not mount.get("readOnly")
            self.mount(volumes[mount["name"]], mount["mountPath"], writable)
        # Kubernetes replaces $$ with $, and $(NAME) with the variable if there is one.
        command = [
            re.sub(
                r"\$\$|\$\((\w+)\)",
                lambda found: environment.get(found[1], found[0]) if found[1] else "$",
                word,
            )
            for word in self.container["command"] + self.container.get("args", [])
        ]
        self.start(command, self.container.get("workingDir", "/"))

    def passes(self, probe: str) -> bool:
        if probe not in self.container:
            return True
        if "exec" in self.container[probe]:
            command = self.enter(self.container[probe]["exec"]["command"])
            return run(*command, codes=range(256)).returncode == 0
        get = self.container[probe]["httpGet"]
        ports = {p["name"]: p["containerPort"] for p in self.container["ports"]}
        url = f"{get['scheme']}://{self.address}:{ports[get['port']]}{get['path']}"
        try:
            with urllib.request.urlopen(url, timeout=1, context=UNVERIFIED):
                return True
        except OSError:
            return False

    def report(self) -> None:
        self.has_started = self.has_started or self.passes("startupProbe")
        is_ready = self.has_started and self.passes("readinessProbe")
        phases = {None: "Running", 0: "Succeeded"}
        phase = phases.get(self.process.poll(), "Failed")
        if (phase, is_ready) == self.reported:
            return
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.address, "conditions": [ready]}
        api(f"{NAMESPACE}/pods/{self.name}/status", "PATCH", {"status": status})
        self.reported = phase, is_ready


class Pods:
    def __init__(self) -> None:
        self.by_uid: dict[str, Pod] = {}
        self.before_stop: Callable[[Pod], None] = lambda pod: None
        self.closing = threading.Event()
        self.loop = ThreadPoolExecutor().submit(self.repeat)

    def __getitem__(self, name: str) -> Pod:
        found = [pod for pod in list(self.by_uid.values()) if pod.name == name]
        assert found, f"pod {name} is not running"
        return found[0]

    def repeat(self) -> None:
        while not self.closing.wait(0.5):
            for pod in api(f"{NAMESPACE}/pods")["items"]:
                # The pod was deleted meanwhile, or its claim does not exist yet.
                with contextlib.suppress(urllib.error.HTTPError):
                    self.sync(pod)
            self.publish_names()

    def sync(self, pod: Any) -> None:
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        path = f"{NAMESPACE}/pods/{name}"
        if "deletionTimestamp" in pod["metadata"]:
            if uid in self.by_uid:
                self.before_stop(self.by_uid[uid])
                self.by_uid.pop(uid).stop()
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
            api(path, "DELETE", options)
            return
        if "nodeName" not in pod["spec"]:
            binding = {"metadata": {"name": name}, "target": {"name": MACHINE}}
            api(f"{path}/binding", "POST", binding)
        if uid not in self.by_uid:
            self.by_uid[uid] = Pod(pod)
        self.by_uid[uid].report()

    def publish_names(self) -> None:
        lines = []
        for endpoints in api(f"{NAMESPACE}/endpoints")["items"]:
            service = f"{endpoints['metadata']['name']}.flags.svc.cluster.local"
            for subset in endpoints.get("subsets", []):
                for address in subset.get("addresses", []):
                    lines.append(f"{address['ip']} {service}\n")
                    if host := address.get("hostname"):
                        lines.append(f"{address['ip']} {host}.{service}\n")
        if HOSTS.read_text() != "".join(lines):
            HOSTS.write_text("".join(lines))

    def close(self) -> None:
        self.closing.set()
        for pod in list(self.by_uid.values()):
            pod.process.kill()
        self.loop.result()
