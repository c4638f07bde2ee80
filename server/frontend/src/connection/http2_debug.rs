//! `GODEBUG=http2debug=2`: prints each request header to stderr in Go's format. Operators use this with etcd to see
//! how a proxy or load balancer changes a request.

use http::request::Parts;
use std::sync::LazyLock;

static ARE_TOLD: LazyLock<bool> = LazyLock::new(|| {
    let settings = std::env::var("GODEBUG").unwrap_or_default();
    settings.split(',').any(|setting| setting == "http2debug=2")
});

/// What other members call: etcd's do that in another way, which is not told of.
const OF_PEERS: &str = "/detcd.peer.";

/// Tells them where that is asked for.
pub(super) fn tell(parts: &Parts) {
    if *ARE_TOLD && !parts.uri.path().starts_with(OF_PEERS) {
        for line in lines(parts) {
            eprintln!("{line}");
        }
    }
}

fn lines(parts: &Parts) -> Vec<String> {
    let uri = &parts.uri;
    let before = [
        (":method", Some(parts.method.as_str())),
        (":scheme", uri.scheme_str()),
        (":path", uri.path_and_query().map(|path| path.as_str())),
        (":authority", uri.authority().map(|authority| authority.as_str())),
    ];
    let line =
        |name: &str, value: &str| format!("http2: decoded hpack field header field {name:?} = {value:?}");
    let before = before.into_iter().filter_map(|(name, value)| Some(line(name, value?)));
    let headers = parts.headers.iter().map(|(name, value)| match name.as_str() {
        // Whoever reads them could log in.
        "token" | "authorization" => line(name.as_str(), "(not shown)"),
        _ => line(name.as_str(), &String::from_utf8_lossy(value.as_bytes())),
    });
    before.chain(headers).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_logged_with_secrets_redacted() {
        let request = http::Request::post("http://localhost:2379/etcdserverpb.KV/Put")
            .header("te", "trailers")
            .header("token", "abc.1");
        let (parts, ()) = request.body(()).expect("a good request").into_parts();
        let expected = [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", "/etcdserverpb.KV/Put"),
            (":authority", "localhost:2379"),
            ("te", "trailers"),
            ("token", "(not shown)"),
        ];
        let expected = expected
            .map(|(name, value)| format!("http2: decoded hpack field header field \"{name}\" = \"{value}\""));
        assert_eq!(lines(&parts), expected);
    }
}
