//! An HTTP client for S3 whose requests time out when they make no progress, instead of after a fixed time.

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::Method;
use hyper::body::Frame;
use hyper::header::CONTENT_LENGTH;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout};

const STALL_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A service may assemble the parts of an upload before it responds.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const CHUNK_BYTES: usize = 64 << 10;
/// Progress is invisible while the socket's buffer drains. It may hold this much, and gets a second for each chunk.
const BUFFERED_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = build(options).map_err(|error| {
            let remedy =
                "check the system's CA certificates (or SSL_CERT_FILE) and the AWS_PROXY_* variables";
            let text = format!("cannot create an HTTP client: {}; {remedy}", root_cause(&error));
            object_store::Error::Generic { store: "S3", source: text.into() }
        });
        Ok(HttpClient::new(Client { client: client?, stall_timeout: STALL_TIMEOUT }))
    }
}

fn build(options: &ClientOptions) -> reqwest::Result<reqwest::Client> {
    let value = |key| options.get_config_value(&key);
    let is_set =
        |key| value(key).is_some_and(|text| ["1", "true", "on", "yes", "y"].contains(&&*text.to_lowercase()));
    let mut builder = reqwest::Client::builder()
        .user_agent("detcd")
        .http1_only()
        .connect_timeout(CONNECT_TIMEOUT)
        .https_only(!is_set(ClientConfigKey::AllowHttp))
        .danger_accept_invalid_certs(is_set(ClientConfigKey::AllowInvalidCertificates));
    if let Some(url) = value(ClientConfigKey::ProxyUrl) {
        let excludes =
            value(ClientConfigKey::ProxyExcludes).and_then(|text| reqwest::NoProxy::from_string(&text));
        builder = builder.proxy(reqwest::Proxy::all(url)?.no_proxy(excludes));
        if let Some(pem) = value(ClientConfigKey::ProxyCaCertificate) {
            builder = builder.tls_certs_merge([reqwest::Certificate::from_pem(pem.as_bytes())?]);
        }
    }
    builder.build()
}

#[derive(Debug)]
struct Client {
    client: reqwest::Client,
    stall_timeout: Duration,
}

fn stalled() -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, io::Error::other("the request made no progress"))
}

fn failed(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
    HttpError::new(kind, io::Error::other(root_cause(&error)))
}

fn root_cause(error: &reqwest::Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (mut head, body) = request.into_parts();
        let is_completion =
            head.method == Method::POST && head.uri.query().is_some_and(|query| query.contains("uploadId="));
        let patience = if is_completion { COMPLETION_TIMEOUT } else { self.stall_timeout };
        let body = body.collect().await?.to_bytes();
        let deadline = Arc::new(Mutex::new(Instant::now() + patience));
        let body = match body.len() {
            0..=CHUNK_BYTES => body.into(),
            length => {
                // The caller may have set it already, and nginx rejects a repeated header.
                head.headers.insert(CONTENT_LENGTH, length.into());
                paced(body, Arc::clone(&deadline), patience)
            }
        };
        let request = self.client.request(head.method, head.uri.to_string()).headers(head.headers).body(body);
        let (mut response, current) =
            (Box::pin(request.send()), || *deadline.lock().expect("no panic while it is held"));
        let response: hyper::Response<reqwest::Body> = loop {
            tokio::select! {
                biased;
                response = &mut response => break response.map_err(failed)?.into(),
                () = sleep_until(current()) => if current() <= Instant::now() { return Err(stalled()) },
            }
        };
        Ok(response.map(|body| {
            let chunks = stream::try_unfold(body.into_data_stream(), move |mut chunks| async move {
                let chunk =
                    timeout(patience, chunks.try_next()).await.map_err(|_| stalled())?.map_err(failed)?;
                Ok(chunk.map(|chunk| (Frame::data(chunk), chunks)))
            });
            HttpResponseBody::new(StreamBody::new(chunks))
        }))
    }
}

/// A body that moves the deadline whenever the connection takes a chunk.
fn paced(body: Bytes, deadline: Arc<Mutex<Instant>>, patience: Duration) -> reqwest::Body {
    let drain =
        patience * (body.len().min(BUFFERED_BYTES_MAX) / CHUNK_BYTES) as u32 / STALL_TIMEOUT.as_secs() as u32;
    reqwest::Body::wrap_stream(stream::iter((0..body.len()).step_by(CHUNK_BYTES)).map(move |start| {
        let end = body.len().min(start + CHUNK_BYTES);
        let extra = if end == body.len() { drain } else { Duration::ZERO };
        *deadline.lock().expect("no panic while it is held") = Instant::now() + patience + extra;
        Ok::<_, Infallible>(body.slice(start..end))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::sleep;

    const PATIENCE: Duration = Duration::from_secs(1);

    /// The server pauses after each of the first `pauses` megabytes that it reads, and for `delay` before it responds.
    async fn call(
        method: Method,
        query: &str,
        size_bytes: usize,
        pauses: u32,
        delay: Duration,
    ) -> Result<Bytes, HttpError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let uri = format!("http://{}/object?{query}", listener.local_addr().expect("it is bound"));
        let server = tokio::spawn(async move {
            let (mut socket, mut buffer) = (listener.accept().await?.0, vec![0; 1 << 20]);
            for index in 0..size_bytes >> 20 {
                socket.read_exact(&mut buffer).await?;
                if index == 0 {
                    assert_eq!(
                        String::from_utf8_lossy(&buffer[..1024]).matches("content-length:").count(),
                        1
                    );
                }
                if index < pauses as usize {
                    sleep(PATIENCE / 10).await;
                }
            }
            sleep(delay).await;
            socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await?;
            socket.read_to_end(&mut buffer).await
        });
        let client = reqwest::Client::builder().no_proxy().build().expect("it has no settings");
        let request = hyper::Request::builder().method(method).uri(uri).header(CONTENT_LENGTH, size_bytes);
        let request = request.body(vec![0; size_bytes].into());
        let response = Client { client, stall_timeout: PATIENCE }.call(request.expect("it is valid")).await;
        let body = async { response?.into_body().bytes().await }.await;
        server.abort();
        body
    }

    #[test]
    fn client_error_names_its_cause() {
        let error = Connector.connect(&ClientOptions::new().with_proxy_url("http://[")).unwrap_err();
        assert!(error.to_string().contains("cannot create an HTTP client: invalid IPv6 address"), "{error}");
    }

    #[tokio::test]
    async fn only_stalled_transfers_time_out() {
        let (slow_upload, slow_completion, stalled) = tokio::join!(
            call(Method::PUT, "", 64 << 20, 40, Duration::ZERO),
            call(Method::POST, "uploadId=1", 0, 0, 3 * PATIENCE),
            call(Method::PUT, "uploadId=1", 1 << 20, 0, 600 * PATIENCE),
        );
        assert_eq!([slow_upload, slow_completion].map(|body| body.expect("it makes progress")), ["ok", "ok"]);
        assert_eq!(stalled.map_err(|error| error.kind()), Err(HttpErrorKind::Timeout));
    }
}
