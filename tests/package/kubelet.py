"""Stands in for the kubelets, the cluster's DNS and a volume provisioner. It runs the scheduled pods with podman, and
implements only the fields that the chart uses. The name of a client Service resolves to its ready pods."""
import base64
import contextlib
import http.client
import os
import re
import threading
import time
import urllib.error

import containers
from control_plane import CORE, api
from hosts import HOSTS, run

STEP_S = 0.5
DOMAIN = "default.svc.cluster.local"


def secret(name):
    return {key: base64.b64decode(text).decode() for key, text in api(f"{CORE}/secrets/{name}")["data"].items()}


def http_status(ip, port, path, timeout_s=60):
    with contextlib.closing(http.client.HTTPConnection(ip, port, timeout=timeout_s)) as connection:
        try:
            connection.request("GET", path)
            return connection.getresponse().status
        except (OSError, http.client.HTTPException):
            return None


class Probe:
    def __init__(self, pod, kind):
        self.pod, self.spec = pod, pod.template.get(kind)
        self.has_passed, self.failures, self.due = self.spec is None, 0, 0

    def has_failed(self):
        """Probes if that is due."""
        if self.spec is None:
            return False
        if time.monotonic() >= self.due:
            self.due = time.monotonic() + self.spec["periodSeconds"]
            get = self.spec["httpGet"]
            passed = http_status(self.pod.ip, self.pod.ports[get["port"]], get["path"],
                                 self.spec["timeoutSeconds"]) == 200
            self.has_passed |= passed
            self.failures = 0 if passed else self.failures + 1
        return self.failures >= self.spec["failureThreshold"]


class Pod(threading.Thread):
    def __init__(self, manifest, ip):
        super().__init__(daemon=True)
        self.metadata, self.spec, self.ip = manifest["metadata"], manifest["spec"], ip
        self.name, self.uid = self.metadata["name"], self.metadata["uid"]
        self.template, = self.spec["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.template.get("ports", [])}
        self.deleted = threading.Event()
        self.container, self.reported, self.ready = None, None, False
        self.exits = []  # the statuses of containers that exited by themselves or failed a probe
        self.killed = False

    def environment(self):
        fields = {"metadata.name": self.name, "status.podIP": self.ip,
                  **{f"metadata.labels['{key}']": value for key, value in self.metadata["labels"].items()}}
        values = {}
        for entry in self.template.get("envFrom", []):
            values |= secret(entry["secretRef"]["name"])
        for entry in self.template["env"]:
            origin = entry.get("valueFrom", {})
            if "fieldRef" in origin:
                value = fields.get(origin["fieldRef"]["fieldPath"], "")
            elif "secretKeyRef" in origin:
                reference = origin["secretKeyRef"]
                value = secret(reference["name"]).get(reference["key"])
                if value is None:
                    assert reference.get("optional"), f"no such key: {reference}"
                    continue
            else:
                value = re.sub(r"\$\((\w+)\)", lambda found: values.get(found[1], found[0]), entry["value"])
            values[entry["name"]] = value
        return values

    def prepare_volume(self, volume):
        security, claim = self.spec["securityContext"], volume.get("persistentVolumeClaim")
        name = (api(f"{CORE}/persistentvolumeclaims/{claim['claimName']}")["spec"]["volumeName"] if claim
                else f"{self.uid}/{volume['name']}")
        path = os.path.join(HOSTS, name)
        os.makedirs(path, exist_ok=True)
        if "secret" in volume:
            for key, text in secret(volume["secret"]["secretName"]).items():
                containers.write(f"{name}/{key}", text)
        if security.get("fsGroupChangePolicy") != "OnRootMismatch" or os.stat(path).st_gid != security["fsGroup"]:
            run("sh", "-ec", 'chgrp -R "$0" "$1"; chmod -R g+rwX "$1"; chmod g+s "$1"', str(security["fsGroup"]), path)
        return path

    def options(self):
        security = self.spec["securityContext"] | self.template["securityContext"]
        paths = {volume["name"]: self.prepare_volume(volume) for volume in self.spec.get("volumes", [])}
        limits = self.template["resources"].get("limits")
        return [f"--user={security['runAsUser']}:{security['runAsGroup']}", "--no-healthcheck",
                f"--read-only={security['readOnlyRootFilesystem']}", "--security-opt=no-new-privileges",
                "--cap-drop=" + ",".join(security["capabilities"]["drop"]),
                *([f"--memory={limits['memory']}B"] if limits else []),
                *(f"--volume={paths[mount['name']]}:{mount['mountPath']}:{'ro' if mount.get('readOnly') else 'rw'}"
                  for mount in self.template.get("volumeMounts", []))]

    def update(self, path, method, body):
        try:
            api(f"{CORE}/pods/{self.name}{path}", method, body)
        except urllib.error.HTTPError as error:
            if error.code not in (404, 409, 422):  # the pod is gone, or another one has its name
                raise

    def report(self, phase, ready=False):
        if (phase, ready) == self.reported:
            return
        self.reported, self.ready = (phase, ready), ready
        condition = {"type": "Ready", "status": str(ready),
                     "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}
        self.update("/status", "PATCH", {"metadata": {"uid": self.uid}, "status": {
            "phase": phase, "podIP": self.ip, "podIPs": [{"ip": self.ip}], "conditions": [condition]}})

    def probe(self):
        """Returns when the container has exited or must be stopped."""
        startup, liveness, readiness = (Probe(self, kind + "Probe") for kind in ("startup", "liveness", "readiness"))
        self.report("Running")
        while self.container.process.poll() is None and not self.deleted.wait(STEP_S):
            if (liveness if startup.has_passed else startup).has_failed():
                return
            self.report("Running", startup.has_passed and not readiness.has_failed() and readiness.has_passed)

    def stop(self):
        deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        if "lifecycle" in self.template and self.container.process.poll() is None:
            containers.spawn(self.name, *containers.PODMAN, "exec", self.name,
                             *self.template["lifecycle"]["preStop"]["exec"]["command"]).wait()
        return self.container.stop(max(int(deadline - time.monotonic()), 1))

    def kill(self):
        """Its machine fails. The pod stays until it is deleted."""
        self.killed = True
        self.container.stop(0)

    def run(self):
        containers.connect(self.ip)
        options, status = self.options(), 0
        while not self.deleted.is_set() and not self.killed:
            self.container = containers.Container(self.name, self.ip, self.environment(), options,
                                                  self.template["image"], self.template.get("args", []))
            self.probe()
            if self.container.process.poll() is not None or not self.deleted.is_set():
                self.exits.append(self.stop())
            status = self.stop()
            if self.spec["restartPolicy"] == "Never":
                break
        self.report("Running" if self.killed else "Failed" if status else "Succeeded")
        containers.disconnect(self.ip)
        self.deleted.wait()
        self.update("", "DELETE", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})


class Kubelet(threading.Thread):
    def __init__(self):
        super().__init__(daemon=True)
        self.dns = containers.DNS()
        self.dns_is_stale = False
        self.pods = {}  # the latest of each name
        self.history = []
        self.next_address = {}  # by name; otherwise a pod gets an address that none has had
        self.pending = set()  # the names of pods that must not start
        self.endpoints = {}  # the addresses behind each Service
        self.volumes = set()

    def provision(self):
        for claim in api(f"{CORE}/persistentvolumeclaims")["items"]:
            uid, spec = claim["metadata"]["uid"], claim["spec"]
            if uid not in self.volumes:
                self.volumes.add(uid)
                api("/api/v1/persistentvolumes", "POST", {"metadata": {"name": uid}, "spec": {
                    "capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"],
                    "hostPath": {"path": os.path.join(HOSTS, uid)},
                    "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}}})

    def sync_pods(self):
        scheduled = [manifest for manifest in api(f"{CORE}/pods")["items"] if "nodeName" in manifest["spec"]]
        for manifest in scheduled:
            name = manifest["metadata"]["name"]
            old = self.pods.get(name)
            if name in self.pending or (old and (old.is_alive() or old.uid == manifest["metadata"]["uid"])):
                continue
            pod = self.pods[name] = Pod(manifest, self.next_address.pop(name, f"192.0.2.{len(self.history) + 1}"))
            self.history.append(pod)
            pod.start()
        wanted = {m["metadata"]["uid"] for m in scheduled if "deletionTimestamp" not in m["metadata"]}
        for pod in self.pods.values():
            if pod.uid not in wanted:
                pod.deleted.set()

    def sync_names(self):
        records, endpoints = [], {}
        for piece in api("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices")["items"]:
            service = piece["metadata"]["labels"]["kubernetes.io/service-name"]
            for endpoint in piece["endpoints"] or []:
                if not endpoint["conditions"]["ready"]:
                    continue
                ip, = endpoint["addresses"]
                endpoints.setdefault(service, []).append(ip)
                records.append((f"{service}.{DOMAIN}", ip))
                if "hostname" in endpoint:
                    records.append((f"{endpoint['hostname']}.{service}.{DOMAIN}", ip))
        self.endpoints = endpoints
        if not self.dns_is_stale:
            self.dns.publish(records)

    def run(self):
        while True:
            self.provision()
            self.sync_pods()
            self.sync_names()
            time.sleep(STEP_S)
