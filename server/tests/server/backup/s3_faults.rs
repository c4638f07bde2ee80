//! A mock of an S3 service that lacks optional operations and fails requests.

use super::{Archive, value};
use crate::on_call::ctl;
use bytes::Bytes;
use detcd_testkit::Cluster;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;

const MODIFIED: &str = "Thu, 01 Jan 2026 00:00:00 GMT";

#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Bytes>,
    /// Snapshots have one part here. `None` until it has been rejected once.
    parts: BTreeMap<String, Option<Bytes>>,
    uploads: usize,
    lacks_multipart: bool,
    body_bytes_max: Option<usize>,
}

impl Bucket {
    /// Returns the status and the body.
    fn respond(&mut self, request: &hyper::http::request::Parts, body: Bytes) -> (u16, Bytes) {
        let query: BTreeMap<_, _> =
            form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes()).collect();
        let key = request.uri.path().trim_start_matches("/bucket/").to_owned();
        match request.method.as_str() {
            _ if query.contains_key("delete") || request.headers.contains_key("if-none-match") => {
                (400, "unsupported".into())
            }
            _ if self.body_bytes_max.is_some_and(|limit| body.len() > limit) => (413, Bytes::new()),
            "POST" if self.lacks_multipart => (501, Bytes::new()),
            "GET" if query.contains_key("list-type") => {
                (200, self.list(&query["prefix"], query.contains_key("delimiter")).into())
            }
            "GET" | "HEAD" => {
                self.objects.get(&key).map_or((404, Bytes::new()), |bytes| (200, bytes.clone()))
            }
            "POST" if query.contains_key("uploads") => {
                self.uploads += 1;
                (
                    200,
                    "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>"
                        .into(),
                )
            }
            "PUT" if query.contains_key("partNumber") => {
                let is_retry = self.parts.contains_key(&key);
                self.parts.insert(key, is_retry.then_some(body));
                (if is_retry { 200 } else { 400 }, Bytes::new())
            }
            "POST" => {
                self.objects.insert(key.clone(), self.parts.remove(&key).flatten().unwrap());
                (200, "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>".into())
            }
            "PUT" => {
                self.objects.insert(key, body);
                (200, Bytes::new())
            }
            _ => {
                self.objects.remove(&key);
                (204, Bytes::new())
            }
        }
    }

    /// Ignores `start-after`.
    fn list(&self, prefix: &str, lists_dirs: bool) -> String {
        let entry = |(key, bytes): (&String, &Bytes)| {
            let (name, size) = (key.strip_prefix(prefix)?.split('/').next()?, bytes.len());
            Some(match lists_dirs {
                true => format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"),
                false => format!(
                    "<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
                ),
            })
        };
        let mut entries: Vec<String> = self.objects.iter().filter_map(entry).collect();
        entries.dedup();
        format!("<ListBucketResult>{}</ListBucketResult>", entries.concat())
    }
}

async fn serve(
    bucket: Arc<Mutex<Bucket>>,
    request: Request<Incoming>,
) -> hyper::Result<Response<Full<Bytes>>> {
    let (request, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let (status, body) = bucket.lock().unwrap().respond(&request, body);
    let mut response =
        Response::builder().status(status).header("etag", "1").header("last-modified", MODIFIED);
    if status == 200 && request.headers.contains_key("range") {
        // The range is always the whole object here.
        response = response
            .status(206)
            .header("content-range", format!("bytes 0-{}/{}", body.len() - 1, body.len()));
    }
    Ok(response.header("content-length", body.len()).body(body.into()).unwrap())
}

async fn archive_in(bucket: Bucket) -> (Archive, Arc<Mutex<Bucket>>) {
    let (listener, bucket) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), Arc::new(Mutex::new(bucket)));
    let (mut archive, endpoint) = (Archive::local(), format!("http://{}", listener.local_addr().unwrap()));
    archive.location = "s3://bucket/prefix".to_owned();
    archive.environment =
        [("AWS_ACCESS_KEY_ID", "test"), ("AWS_SECRET_ACCESS_KEY", "test"), ("NO_PROXY", "127.0.0.1")]
            .into_iter()
            .chain(["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"].map(|name| (name, endpoint.as_str())))
            .map(|(name, value)| (name, value.to_owned()))
            .collect();
    let served = Arc::clone(&bucket);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let bucket = Arc::clone(&served);
            let service = service_fn(move |request| serve(Arc::clone(&bucket), request));
            tokio::spawn(
                hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(socket), service),
            );
        }
    });
    (archive, bucket)
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_upload_works_without_multipart_support() {
    let source = Cluster::alone(&[]).await;
    let (mut archive, _) = archive_in(Bucket { lacks_multipart: true, ..Bucket::default() }).await;
    ctl(&source, "put key kept").unwrap();
    archive.start(&source, &[]);
    archive.reaches(2).await;
    assert_eq!(value(&archive.restored(&[]).await, "key"), "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn archiver_exits_if_large_uploads_fail() {
    let source = Cluster::alone(&[]).await;
    let (mut archive, _) = archive_in(Bucket { body_bytes_max: Some(10_000), ..Bucket::default() }).await;
    archive.start(&source, &[]);
    archive.fails_with("the storage does not take a snapshot");
    assert!(archive.log().contains("413"));
}

#[tokio::test(flavor = "multi_thread")]
async fn archiver_exits_if_revision_cannot_be_written() {
    let source = Cluster::alone(&[]).await;
    let (mut archive, _) = archive_in(Bucket { body_bytes_max: Some(100_000), ..Bucket::default() }).await;
    archive.start(&source, &[]);
    archive.reaches(1).await;
    let mut random = detcd_engine::random::Random::new(1);
    let incompressible = Vec::from_iter((0..200_000).map(|_| random.below(256) as u8));
    source.members[0].kv().put(detcd_testkit::put("key", incompressible)).await.unwrap();
    archive.fails_with("the storage does not take a segment");
}

#[tokio::test(flavor = "multi_thread")]
async fn archiver_adapts_to_limited_service_and_retries_parts() {
    let (source, (mut archive, bucket)) = (Cluster::alone(&[]).await, archive_in(Bucket::default()).await);
    ctl(&source, "put key kept").unwrap();
    archive.start(&source, &["--snapshot-interval=10ms", "--retention-count=2"]);
    archive.has_logged("archived a snapshot", 5).await;
    archive.stop();
    for text in ["no conditional writes", "no bulk delete", "expired objects"] {
        assert!(archive.log().contains(text), "{text}");
    }
    assert!(bucket.lock().unwrap().uploads <= archive.log().matches("archived a snapshot").count() + 1);
    assert!(bucket.lock().unwrap().objects.keys().all(|key| key.starts_with("prefix/chains/")));
    assert!(archive.ranges()[0]["snapshots"].as_array().unwrap().len() <= 4);
    assert_eq!(value(&archive.restored(&[]).await, "key"), "kept");
}
