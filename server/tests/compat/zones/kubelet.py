"""Stands in for the kubelets of run.sh: reports the status that each scheduled pod would reach.

    kubelet.py URL CA_FILE TOKEN
"""

import json
import ssl
import sys
import time
import urllib.error
import urllib.request

URL, CA_FILE, TOKEN = sys.argv[1:]
TLS = ssl.create_default_context(cafile=CA_FILE)
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=TLS))


def call(method, path, body=None):
    """Returns None for an object that is missing or has been replaced."""
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    request = urllib.request.Request(
        f"{URL}/api/v1/namespaces/default/{path}",
        data=body and json.dumps(body).encode(),
        headers={"Authorization": f"Bearer {TOKEN}", "Content-Type": kind},
        method=method,
    )
    try:
        with OPENER.open(request) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        if error.code in (404, 409):
            return None
        raise


def containers(pod):
    return pod["spec"].get("initContainers", []) + pod["spec"]["containers"]


def mounted_claims(pod):
    mounts = {mount["name"] for container in containers(pod) for mount in container.get("volumeMounts", [])}
    volumes = [volume for volume in pod["spec"].get("volumes", []) if volume["name"] in mounts]
    return {volume["persistentVolumeClaim"]["claimName"] for volume in volumes if "persistentVolumeClaim" in volume}


def has_labels(pod, labels):
    return labels.items() <= pod["metadata"]["labels"].items()


def next_phase(pod, running):
    # A ReadWriteOnce volume is attached to one node at a time.
    for other in running:
        if other["spec"]["nodeName"] != pod["spec"]["nodeName"] and mounted_claims(other) & mounted_claims(pod):
            return "Pending"
    words = [word for container in containers(pod) for word in container.get("command", []) + container.get("args", [])]
    is_job = pod["spec"]["restartPolicy"] == "Never"
    if any(word.endswith("/unreadable") for word in words):
        return "Failed" if is_job else "Pending"
    # A fetch waits for a pod behind its Service.
    for word in words:
        if word.startswith("--endpoints=https://"):
            service = call("GET", "services/" + word.split("/")[2].split(".")[0])
            if not service or not any(has_labels(other, service["spec"]["selector"]) for other in running):
                return "Pending"
    if has_labels(pod, {"job-name": "detcd-restore"}):
        # The restore needs stopped members. run.sh holds it back to interrupt it.
        members = [other for other in running if has_labels(other, {"app.kubernetes.io/component": "member"})]
        if members or call("GET", "configmaps/hold-restore"):
            return "Pending"
    return "Succeeded" if is_job else "Running"


while True:
    pods = [pod for pod in call("GET", "pods")["items"] if "nodeName" in pod["spec"]]
    running = [pod for pod in pods if pod["status"]["phase"] == "Running"]
    for pod in pods:
        path, identity = "pods/" + pod["metadata"]["name"], {"uid": pod["metadata"]["uid"]}
        if "deletionTimestamp" in pod["metadata"]:
            call("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": identity})
        elif pod["status"]["phase"] == "Pending" and (phase := next_phase(pod, running)) != "Pending":
            status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(phase == "Running")}]}
            version = {"resourceVersion": pod["metadata"]["resourceVersion"]}
            call("PATCH", path + "/status", {"metadata": version, "status": status})
            if phase == "Running":
                running.append(pod)
    time.sleep(0.5)
