//! Sends one HTTP/1.1 request to a member on a new connection.

use crate::dial::Connection;
use bytes::Bytes;
use detcd_member::url::Url;
use http::header::HOST;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::client::conn::http1;
use std::error::Error;
use std::pin::pin;

/// The protocol that such a connection is for, as TLS names it.
pub const HTTP1: &[u8] = b"http/1.1";

/// Headers and body of what stands at a path, of so many bytes at most. The caller limits its time.
pub async fn fetch(
    connection: Connection,
    url: &Url,
    path: &str,
    bytes_max: usize,
) -> Result<(HeaderMap, Bytes), Box<dyn Error + Send + Sync>> {
    let host = url.host().map_or_else(|| "localhost".to_owned(), |_| url.address());
    let (mut sender, mut connection) = http1::handshake(connection).await?;
    let question = Request::get(path).header(HOST, host).body(Empty::<Bytes>::new())?;
    let asked = async {
        let answer = sender.send_request(question).await?;
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, bytes_max).collect().await?.to_bytes();
        if head.status != StatusCode::OK {
            return Err(format!("{}: {}", head.status, String::from_utf8_lossy(&body).trim_end()).into());
        }
        Ok((head.headers, body))
    };
    let mut asked = pin!(asked);
    tokio::select! {
        biased;
        answer = &mut asked => answer,
        // What came before the end is there, and the end says more than that nothing did.
        ended = &mut connection => match (asked.await, ended) {
            (Err(_), Err(reason)) => Err(reason.into()),
            (answer, _) => answer,
        },
    }
}
