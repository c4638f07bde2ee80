//! Serves CPU profiles at `/debug/pprof/` for `go tool pprof`, like Go's net/http/pprof.
//!
//! Go's other profiles describe its heap and goroutines and do not apply.

use super::{query, reply};
use bytes::Bytes;
use detcd_telemetry::profile;
use http::header::CONTENT_DISPOSITION;
use http::request::Parts;
use http::{HeaderValue, Response};
use std::time::Duration;

/// Where all of this is.
pub const PATH: &str = "/debug/pprof/";

/// Where nothing else is asked for, as in Go.
const SECONDS: u64 = 30;
const SECONDS_MAX: u64 = 600;

const THERE_IS: &str = "only the CPU profile is available: /debug/pprof/profile?seconds=30";
const BINARY: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Answers for what follows `PATH`.
pub(super) async fn answer(name: &str, request: &Parts) -> Response<Bytes> {
    if let Some(refusal) = reply::only_get(&request.method) {
        return refusal;
    }
    match name {
        "" => reply::text(200, format!("{THERE_IS}\n")),
        "profile" => profile(request).await,
        _ => reply::error(404, &format!("Unknown profile: {THERE_IS}")),
    }
}

async fn profile(request: &Parts) -> Response<Bytes> {
    let asked = query(request, "seconds").first().and_then(|seconds| seconds.parse().ok());
    let seconds = asked.filter(|seconds| *seconds > 0).unwrap_or(SECONDS);
    if seconds > SECONDS_MAX {
        return reply::error(400, &format!("seconds: expected at most {SECONDS_MAX}"));
    }
    match profile::record(Duration::from_secs(seconds)).await {
        Ok(profile) => {
            let mut response = reply::typed(BINARY, profile);
            let name = HeaderValue::from_static("attachment; filename=\"profile\"");
            response.headers_mut().insert(CONTENT_DISPOSITION, name);
            response
        }
        Err(error) => reply::error(500, &format!("Could not enable CPU profiling: {error}")),
    }
}
