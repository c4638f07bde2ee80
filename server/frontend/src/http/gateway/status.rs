//! Maps gRPC codes to HTTP statuses and errors to JSON.

use super::JSON;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Response, StatusCode};
use http_body_util::Full;
use tonic::body::Body;
use tonic::{Code, Status};

/// An error that is the whole answer.
pub(super) fn response(status: &Status) -> Response<Body> {
    whole(status, body(status))
}

/// An error that is the whole answer of a method that answers in a stream.
pub(super) fn stream_response(status: &Status) -> Response<Body> {
    whole(status, line(status))
}

fn whole(status: &Status, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(Bytes::from(text))));
    *response.status_mut() = http_status(status.code());
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// An error as a stream's last line.
pub(super) fn line(status: &Status) -> String {
    format!("{{\"error\":{}}}\n", body(status))
}

/// An error as JSON.
fn body(status: &Status) -> String {
    let message = serde_json::Value::from(status.message());
    format!("{{\"code\":{},\"message\":{message}}}", i32::from(status.code()))
}

fn http_status(code: Code) -> StatusCode {
    let status = match code {
        Code::Ok => 200,
        Code::Cancelled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::DeadlineExceeded => 504,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(status).expect("statuses of HTTP")
}
