"""A real Kubernetes control plane on the loopback address of the test's network namespace."""
import functools
import json
import os
import secrets
import ssl
import urllib.error
import urllib.request

from containers import GATEWAY, spawn, write
from hosts import HOSTS, run
from lib import ROOT, eventually

SERVER = "https://127.0.0.1:6443"
TOKEN = secrets.token_hex()
CERTIFICATES = os.path.join(HOSTS, "certificates")
CORE = "/api/v1/namespaces/default"
CONTROLLERS = "statefulset,job,endpointslice,disruption,garbagecollector,serviceaccount,persistentvolume-binder," \
              "pvc-protection,deployment,replicaset"
ZONE = "topology.kubernetes.io/zone"


@functools.cache
def opener():
    context = ssl.create_default_context(cafile=f"{CERTIFICATES}/ca.crt")
    return urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context))


def api(path, method="GET", body=None):
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    request = urllib.request.Request(SERVER + path, body and json.dumps(body).encode(), method=method,
                                     headers={"Authorization": f"Bearer {TOKEN}", "Content-Type": kind})
    with opener().open(request, timeout=120) as reply:
        return json.load(reply)


def exists(path):
    try:
        return api(path)
    except OSError:
        return None


def add_machine(name, zone):
    room = {"cpu": "64", "memory": "256Gi", "pods": "100"}
    api("/api/v1/nodes", "POST", {
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, ZONE: zone}},
        "status": {"capacity": room, "conditions": [{"type": "Ready", "status": "True"}]}})


def start():
    """Afterwards, helm and kubectl use this cluster and none of the user's settings."""
    run(f"{ROOT}/tests/certificates", CERTIFICATES)
    for name in [name for name in os.environ if name.startswith(("HELM_", "KUBE"))]:
        del os.environ[name]
    os.environ["HOME"] = HOSTS
    config = os.environ["KUBECONFIG"] = write("kubeconfig", json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "test",
        "clusters": [{"name": "test",
                      "cluster": {"server": SERVER, "certificate-authority": f"{CERTIFICATES}/ca.crt"}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "default"}}]}))
    os.chmod(config, 0o600)
    spawn("etcd", "etcd", f"--data-dir={HOSTS}/etcd")
    spawn("kube-apiserver", "kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1",
          f"--advertise-address={GATEWAY}", "--service-cluster-ip-range=198.51.100.0/24",
          f"--tls-cert-file={CERTIFICATES}/node.crt", f"--tls-private-key-file={CERTIFICATES}/node.key",
          f"--service-account-issuer={SERVER}", f"--service-account-key-file={CERTIFICATES}/rsa.key",
          f"--service-account-signing-key-file={CERTIFICATES}/rsa.key",
          "--token-auth-file=" + write("tokens", f"{TOKEN},test,test,system:masters\n"),
          "--disable-admission-plugins=TaintNodesByCondition", "--feature-gates=PodTopologyLabelsAdmission=true")
    eventually("the API server", lambda: exists(CORE), 300)
    common = f"--kubeconfig={config}", "--leader-elect=false", "--secure-port=0"
    spawn("kube-controller-manager", "kube-controller-manager", *common, f"--controllers={CONTROLLERS}",
          "--pvclaimbinder-sync-period=1s")
    spawn("kube-scheduler", "kube-scheduler", *common)
    eventually("the controllers", lambda: exists(f"{CORE}/serviceaccounts/default"), 300)
    api(CORE, "PATCH", {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
    # Most machines are in one zone, so that spreading over machines alone rarely covers all zones.
    for number, zone in enumerate("aaaaaabc"):
        add_machine(f"machine{number}", zone)
