//! A proxy's HTTP endpoints: the cluster's health and metrics, and the proxy's own under `/proxy/`.

use super::{PROFILES, profiles, reply};
use crate::forward::Forward;
use bytes::Bytes;
use detcd_member::pb::kv_client::KvClient;
use detcd_member::pb::watch_client::WatchClient;
use detcd_member::pb::watch_request::RequestUnion;
use detcd_member::pb::{RangeRequest, WatchCreateRequest, WatchRequest};
use detcd_telemetry::metrics;
use http::request::Parts;
use http::{HeaderValue, Response};
use prometheus::Registry;
use std::time::Duration;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tonic::{Code, Status};

/// For an answer of the cluster, as etcd has both.
const READ_MAX: Duration = Duration::from_secs(1);
const WATCH_MAX: Duration = Duration::from_secs(3);
/// For a page of one of its members.
const PAGE_MAX: Duration = Duration::from_secs(10);

/// Any key: what counts is that there is an answer.
const KEY: &[u8] = b"a";

/// See the module.
#[derive(Debug)]
pub struct ProxyPages {
    pub cluster: Forward,
    /// What the proxy counts.
    pub counted: Registry,
    /// `--enable-pprof`.
    pub has_profiles: bool,
}

impl ProxyPages {
    pub(super) async fn answer(&self, request: &Parts) -> Response<Bytes> {
        let path = request.uri.path();
        if let Some(name) = path.strip_prefix(PROFILES).filter(|_| self.has_profiles) {
            return profiles::answer(name, request).await;
        }
        match path {
            "/health" | "/proxy/health" => {
                if let Some(refusal) = reply::only_get(&request.method) {
                    return refusal;
                }
                health(self.ask(path == "/proxy/health").await)
            }
            "/metrics" => match timeout(PAGE_MAX, self.cluster.fetch(path)).await {
                Ok(Ok(page)) => metrics_page(page),
                Ok(Err(_)) | Err(_) => reply::error(500, "Internal server error"),
            },
            "/proxy/metrics" => metrics_page(metrics::encoded(self.counted.gather())),
            _ => reply::not_found(),
        }
    }

    /// Whether a read is answered, and a watch begins if that is asked, too; or why not.
    async fn ask(&self, watches: bool) -> Result<(), String> {
        let read = RangeRequest { key: KEY.into(), keys_only: true, ..RangeRequest::default() };
        match timeout(READ_MAX, KvClient::new(self.cluster.clone()).range(read)).await {
            Ok(Ok(_)) => {}
            // The cluster answers those whom it knows.
            Ok(Err(status)) if matches!(status.code(), Code::PermissionDenied | Code::InvalidArgument) => {}
            Ok(Err(status)) => return Err(format!("GET ERROR:{}", status.message())),
            Err(_) => return Err("GET ERROR:context deadline exceeded".to_owned()),
        }
        if !watches {
            return Ok(());
        }
        match timeout(WATCH_MAX, self.watch()).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(status)) => Err(format!("WATCH ERROR:{}", status.message())),
            Err(_) => Err("WATCH TIMEOUT".to_owned()),
        }
    }

    async fn watch(&self) -> Result<(), Status> {
        let create = WatchCreateRequest { key: KEY.into(), ..WatchCreateRequest::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // The end of the requests would be that of the watch.
        let requests = tokio_stream::once(create).chain(tokio_stream::pending());
        let answers = WatchClient::new(self.cluster.clone()).watch(requests).await?;
        answers.into_inner().message().await.map(drop)
    }
}

fn metrics_page(page: impl Into<Bytes>) -> Response<Bytes> {
    reply::typed(HeaderValue::from_static(metrics::CONTENT_TYPE), page)
}

fn health(found: Result<(), String>) -> Response<Bytes> {
    match found {
        Ok(()) => reply::text(200, "{\"health\":\"true\",\"reason\":\"\"}"),
        Err(reason) => {
            let told = serde_json::json!({ "health": "false", "reason": reason });
            reply::error(503, &told.to_string())
        }
    }
}
