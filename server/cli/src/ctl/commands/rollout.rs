//! `rollout`: restarts the outdated pods of a StatefulSet in an order that keeps the quorum. It is the Helm chart's upgrade hook.
//!
//! Kubernetes always goes from the highest ordinal down. With a lower pod broken, that order either loses the quorum or never
//! reaches the broken pod.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::output;
use reqwest::{Certificate, Client, Method, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "rollout",
    takes: "[flags] STATEFULSET",
    about: "Restart the outdated pods of a Kubernetes StatefulSet without losing the quorum",
    details: "The Helm chart runs this after each upgrade. The StatefulSet must have the OnDelete update strategy.",
    flags: &[
        Flag::switch("prepare", "Only set the OnDelete update strategy"),
        Flag::text("release-gate", "", "Only wait for a ready pod, and then scale this Deployment to 0"),
        Flag::text("api-server", "https://kubernetes.default.svc", "URL of the Kubernetes API"),
        Flag::text(
            "service-account-dir",
            "/var/run/secrets/kubernetes.io/serviceaccount",
            "Directory with the files ca.crt, namespace and token",
        ),
    ],
    is_extension: true,
    does: Does::Work(|call| Box::pin(rollout(call))),
    ..PLAIN
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    /// Missing, terminating, or without a started container.
    Down,
    /// It may still vote.
    Unready,
    Ready,
}

#[derive(Clone, Copy, Debug)]
struct Pod {
    health: Health,
    is_outdated: bool,
    /// At some time during this rollout.
    was_ready: bool,
}

impl Pod {
    /// `object` is null for a missing pod.
    fn of(object: &Value, revision: &Value) -> Pod {
        let (metadata, status) = (&object["metadata"], &object["status"]);
        let items = |list: &str| status[list].as_array().into_iter().flatten();
        let exists = !object.is_null() && metadata["deletionTimestamp"].is_null();
        let is_ready = items("conditions")
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        let has_started = items("containerStatuses").any(|container| container["started"] == true);
        let health = match (exists, is_ready, has_started) {
            (true, true, _) => Health::Ready,
            (true, false, true) => Health::Unready,
            _ => Health::Down,
        };
        let is_outdated = exists && metadata["labels"]["controller-revision-hash"] != *revision;
        Pod { health, is_outdated, was_ready: health == Health::Ready }
    }
}

/// The ordinal of an outdated pod that the cluster does not need now.
fn next_restart(pods: &[Pod]) -> Option<usize> {
    let ready = pods.iter().filter(|pod| pod.health == Health::Ready).count();
    // A pod that looks broken may only be restarting, or have lost its quorum to a bad template, which must not spread to it.
    let best_updated = pods.iter().filter(|pod| !pod.is_outdated).map(|pod| pod.health).max();
    pods.iter().rposition(|pod| {
        pod.is_outdated
            && match pod.health {
                // Stopping at the first unready pod confines a bad upgrade to one member.
                Health::Ready => ready == pods.len(),
                _ if pod.was_ready && best_updated != Some(Health::Ready) => false,
                _ if best_updated == Some(Health::Down) => false,
                Health::Down => true,
                // A ready minority shows that an unready member completes its quorum.
                Health::Unready => ready == 0 || ready > pods.len() / 2,
            }
    })
}

/// The ordinals that must become ready before the rollout is complete.
fn awaited(pods: &[Pod], restarted: &BTreeSet<usize>) -> impl Iterator<Item = usize> {
    // The last pod may be a new learner, which is promoted only after the upgrade.
    let may_be_learner = move |ordinal: usize| {
        ordinal > 0
            && ordinal + 1 == pods.len()
            && !restarted.contains(&ordinal)
            && pods.iter().all(|pod| !pod.is_outdated)
    };
    (0..pods.len()).filter(move |ordinal| pods[*ordinal].health != Health::Ready && !may_be_learner(*ordinal))
}

/// The ordinals that this process has seen ready, and those that it has restarted.
#[derive(Default)]
struct History {
    ready: BTreeSet<usize>,
    restarted: BTreeSet<usize>,
}

struct Api {
    client: Client,
    server: String,
    account: PathBuf,
    namespace: String,
}

fn read(dir: &Path, name: &str) -> Result<String, Failure> {
    let path = dir.join(name);
    let text = std::fs::read_to_string(&path).map(|text| text.trim().to_owned());
    text.map_err(|error| {
        Failure::error(format!("{}: {error}", path.display()))
            .hint("run this in a pod, or set --service-account-dir")
    })
}

fn failed(error: reqwest::Error) -> Failure {
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
    Failure::error(causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}

impl Api {
    fn new(server: String, account: PathBuf) -> Result<Api, Failure> {
        let roots = Certificate::from_pem_bundle(read(&account, "ca.crt")?.as_bytes()).map_err(failed)?;
        let client =
            Client::builder().tls_certs_only(roots).https_only(true).no_proxy().timeout(REQUEST_TIMEOUT);
        Ok(Api {
            client: client.build().map_err(failed)?,
            server,
            namespace: read(&account, "namespace")?,
            account,
        })
    }

    /// Returns null if the object is missing or has changed, or if a disruption budget forbids an eviction.
    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, Failure> {
        let group = if path.starts_with("pods") { "api/v1" } else { "apis/apps/v1" };
        let url = format!("{}/{group}/namespaces/{}/{path}", self.server, self.namespace);
        let is_write = body.is_some();
        let content_type =
            if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        // The token is rotated.
        let request = self.client.request(method, &url).bearer_auth(read(&self.account, "token")?);
        let request = request
            .header("content-type", content_type)
            .body(body.map(|body| body.to_string()).unwrap_or_default());
        let response = request.send().await.map_err(failed)?;
        let (status, text) = (response.status(), response.text().await.map_err(failed)?);
        match (status, serde_json::from_str(&text)) {
            (StatusCode::NOT_FOUND, _) => Ok(Value::Null),
            (StatusCode::CONFLICT | StatusCode::TOO_MANY_REQUESTS, _) if is_write => Ok(Value::Null),
            (_, Ok(object)) if status.is_success() => Ok(object),
            _ => Err(Failure::error(format!("{url}: {status}: {}", text.trim()))),
        }
    }

    /// Returns whether the pod is terminating. A ready one is evicted, so that the disruption budget orders this with node drains.
    async fn restart(&self, name: &str, object: &Value, health: Health) -> Result<bool, Failure> {
        let options =
            json!({ "preconditions": { "resourceVersion": object["metadata"]["resourceVersion"] } });
        let response = if health == Health::Ready {
            let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name }, "deleteOptions": options });
            self.call(Method::POST, &format!("pods/{name}/eviction"), Some(eviction)).await
        } else {
            self.call(Method::DELETE, &format!("pods/{name}"), Some(options)).await
        };
        Ok(!response?.is_null())
    }

    /// Helm's `--wait` takes a StatefulSet with the OnDelete strategy for ready, so it waits for the Deployment `gate` instead.
    async fn release_gate(&self, name: &str, gate: &str) -> Result<(), Failure> {
        output::line(format!("Waiting for a pod of {name} to become ready"))?;
        loop {
            let set = self.call(Method::GET, &format!("statefulsets/{name}"), None).await?;
            let patch = Some(json!({ "spec": { "replicas": 0 } }));
            if set["status"]["readyReplicas"].as_u64() > Some(0)
                && !self.call(Method::PATCH, &format!("deployments/{gate}/scale"), patch).await?.is_null()
            {
                return output::line("The cluster is ready");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Restarts at most one pod. Returns a line of progress, or `None` when the rollout is complete.
    async fn step(&self, name: &str, history: &mut History) -> Result<Option<String>, Failure> {
        let set = self.call(Method::GET, &format!("statefulsets/{name}"), None).await?;
        if set["spec"]["updateStrategy"]["type"] != "OnDelete" {
            return Err(Failure::error(format!(
                "namespace {} has no StatefulSet {name} with the OnDelete update strategy",
                self.namespace
            )));
        }
        if set["status"]["observedGeneration"] != set["metadata"]["generation"] {
            return Ok(Some("Waiting for the StatefulSet controller".to_owned()));
        }
        let mut objects = Vec::new();
        for ordinal in 0..set["spec"]["replicas"].as_u64().unwrap_or(0) {
            objects.push(self.call(Method::GET, &format!("pods/{name}-{ordinal}"), None).await?);
        }
        let mut pods: Vec<Pod> =
            objects.iter().map(|object| Pod::of(object, &set["status"]["updateRevision"])).collect();
        for (ordinal, pod) in pods.iter_mut().enumerate() {
            history.ready.extend(pod.was_ready.then_some(ordinal));
            pod.was_ready = history.ready.contains(&ordinal);
        }
        if let Some(ordinal) = next_restart(&pods) {
            let pod = format!("{name}-{ordinal}");
            if !self.restart(&pod, &objects[ordinal], pods[ordinal].health).await? {
                return Ok(Some(format!("Waiting for the disruption budget to allow a restart of {pod}")));
            }
            history.restarted.insert(ordinal);
            return Ok(Some(format!("Restarting {pod}")));
        }
        let awaited: Vec<String> =
            awaited(&pods, &history.restarted).map(|ordinal| format!("{name}-{ordinal}")).collect();
        Ok((!awaited.is_empty()).then(|| format!("Waiting for {} to become ready", awaited.join(", "))))
    }
}

async fn rollout(call: Call) -> Result<(), Failure> {
    let is_name = |word: &[u8]| word.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(byte));
    let name = match call.given.plain.as_slice() {
        [name] if is_name(name) => String::from_utf8_lossy(name),
        _ => return Err(Failure::bad_arguments("rollout takes the name of one StatefulSet")),
    };
    let api = Api::new(call.given.text("api-server"), call.given.text("service-account-dir").into())?;
    match call.given.text("release-gate") {
        gate if gate.is_empty() => {}
        gate if is_name(gate.as_bytes()) => return api.release_gate(&name, &gate).await,
        _ => return Err(Failure::bad_arguments("--release-gate takes the name of a Deployment")),
    }
    if call.given.is_on("prepare") {
        let patch = json!({ "spec": { "updateStrategy": { "type": "OnDelete", "rollingUpdate": null } } });
        return match api.call(Method::PATCH, &format!("statefulsets/{name}"), Some(patch)).await? {
            Value::Null => {
                Err(Failure::error(format!("StatefulSet {name} is missing, or the API server is busy")))
            }
            _ => output::line("The update strategy is OnDelete"),
        };
    }
    let (mut history, mut last_line) = (History::default(), String::new());
    while let Some(line) = api.step(&name, &mut history).await? {
        if line != last_line {
            output::line(&line)?;
        }
        last_line = line;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    output::line("All pods are up to date")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_preserves_quorum_and_prefers_broken_pod() {
        let states = [Health::Down, Health::Unready, Health::Ready];
        for (size, number) in
            [3, 4, 5].into_iter().flat_map(|size| (0..6_usize.pow(size)).map(move |number| (size, number)))
        {
            let digits = (0..size).map(|place| number / 6_usize.pow(place) % 6);
            let pods: Vec<Pod> = digits
                .map(|digit| Pod { health: states[digit / 2], is_outdated: digit % 2 == 1, was_ready: false })
                .collect();
            let (ready, broken): (Vec<usize>, Vec<usize>) =
                (0..pods.len()).partition(|at| pods[*at].health == Health::Ready);
            let next = next_restart(&pods);
            if let Some(next) = next.filter(|next| !ready.is_empty() && pods[*next].health != Health::Down) {
                assert!(ready.iter().filter(|at| **at != next).count() > pods.len() / 2, "{pods:?}");
            }
            match broken[..] {
                [] => assert_eq!(next, pods.iter().rposition(|pod| pod.is_outdated), "{pods:?}"),
                [only] => assert_eq!(next, pods[only].is_outdated.then_some(only), "{pods:?}"),
                _ => {}
            }
        }
    }

    #[test]
    fn broken_template_stops_rollout() {
        let states = [Health::Down, Health::Unready, Health::Ready];
        for number in 0..18 {
            let [first, second, updated] = [1, 3, 9].map(|place| states[number / place % 3]);
            let outdated = |health, was_ready| Pod { health, is_outdated: true, was_ready };
            let pods = |was_ready| {
                [
                    outdated(first, was_ready),
                    outdated(second, was_ready),
                    Pod { health: updated, is_outdated: false, was_ready },
                ]
            };
            assert_eq!(next_restart(&pods(true)), None, "{:?}", pods(true));
            // A hook that was restarted itself has not seen them ready.
            assert!(updated != Health::Down || next_restart(&pods(false)).is_none(), "{:?}", pods(false));
        }
    }

    #[test]
    fn only_new_last_pod_may_stay_unready() {
        for (size, unready, restarted, expected) in
            [(3, 0, None, vec![0]), (3, 2, None, vec![]), (3, 2, Some(2), vec![2]), (1, 0, None, vec![0])]
        {
            let mut pods = vec![Pod { health: Health::Ready, is_outdated: false, was_ready: true }; size];
            pods[unready].health = Health::Unready;
            assert_eq!(Vec::from_iter(awaited(&pods, &BTreeSet::from_iter(restarted))), expected, "{pods:?}");
        }
    }

    #[test]
    fn upgrade_proceeds_when_all_pods_are_broken() {
        let mut pods = [Pod { health: Health::Down, is_outdated: true, was_ready: false }; 3];
        for expected in [2, 1, 0] {
            assert_eq!(next_restart(&pods), Some(expected));
            pods[expected] = Pod { health: Health::Unready, is_outdated: false, was_ready: false };
        }
    }
}
