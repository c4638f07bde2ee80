//! Serves the web console at `/console/`.
//!
//! The console is static files. It gets its data from the JSON gateway (partly under `API`), `/health` and `/metrics` like any other
//! client, so authentication and TLS apply and it grants no additional access. For the other members, it shows only
//! data that their `/metrics` exposes, relayed by this member (`others`).

use super::{Others, reply};
use bytes::Bytes;
use detcd_member::handle::MemberHandle;
use http::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use http::request::Parts;
use http::{Method, Response, StatusCode};

/// Where the page is, without the slash behind which its files are.
const PATH: &str = "/console";

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Each file by its name, with its type.
const FILES: &[(&str, &str, &str)] = &[
    ("", HTML, include_str!("console/index.html")),
    ("console.css", CSS, include_str!("console/console.css")),
    ("alarms.js", SCRIPT, include_str!("console/alarms.js")),
    ("bytes.js", SCRIPT, include_str!("console/bytes.js")),
    ("chart.js", SCRIPT, include_str!("console/chart.js")),
    ("diff.js", SCRIPT, include_str!("console/diff.js")),
    ("doctor.js", SCRIPT, include_str!("console/doctor.js")),
    ("edit.js", SCRIPT, include_str!("console/edit.js")),
    ("element.js", SCRIPT, include_str!("console/element.js")),
    ("key.js", SCRIPT, include_str!("console/key.js")),
    ("keys.js", SCRIPT, include_str!("console/keys.js")),
    ("kubernetes-types.js", SCRIPT, include_str!("console/kubernetes-types.js")),
    ("kubernetes.js", SCRIPT, include_str!("console/kubernetes.js")),
    ("leases.js", SCRIPT, include_str!("console/leases.js")),
    ("load.js", SCRIPT, include_str!("console/load.js")),
    ("main.js", SCRIPT, include_str!("console/main.js")),
    ("member.js", SCRIPT, include_str!("console/member.js")),
    ("metrics.js", SCRIPT, include_str!("console/metrics.js")),
    ("overview.js", SCRIPT, include_str!("console/overview.js")),
    ("pulse.js", SCRIPT, include_str!("console/pulse.js")),
    ("search.js", SCRIPT, include_str!("console/search.js")),
    ("size.js", SCRIPT, include_str!("console/size.js")),
    ("status.js", SCRIPT, include_str!("console/status.js")),
    ("tree.js", SCRIPT, include_str!("console/tree.js")),
    ("value.js", SCRIPT, include_str!("console/value.js")),
    ("watch.js", SCRIPT, include_str!("console/watch.js")),
];

/// What a browser is told with each file. Values that a cluster holds are shown on the page: if one ever came to be read as a
/// part of it, it could still load nothing, run nothing, and send nothing elsewhere.
const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
         frame-ancestors 'none'; base-uri 'none'; form-action 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    // Another release of the member has other files by these names.
    ("cache-control", "no-cache"),
];

/// Gateway calls that only the page itself may make, whatever `--cors` allows.
pub(super) const API: &str = "/console/api/";

/// Below the page: how the other members are.
const MEMBERS: &str = "/console/members";

/// Answers for the page; `None` for any other path.
pub(super) async fn answer(
    request: &Parts,
    others: &Others,
    member: &MemberHandle,
) -> Option<Response<Bytes>> {
    if request.uri.path() == MEMBERS && request.method == Method::GET {
        return Some(others.answer(member).await);
    }
    file(request)
}

/// One of the page's files.
pub(super) fn file(request: &Parts) -> Option<Response<Bytes>> {
    let below = request.uri.path().strip_prefix(PATH)?;
    let name = match below.strip_prefix('/') {
        Some(name) => name,
        None if below.is_empty() => return Some(redirect()),
        None => return None,
    };
    if let Some(refusal) = reply::only_get(&request.method) {
        return Some(refusal);
    }
    let Some((_, content_type, text)) = FILES.iter().find(|(file, ..)| *file == name) else {
        return Some(reply::not_found());
    };
    let mut response = Response::new(Bytes::from_static(text.as_bytes()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    for (name, value) in HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    Some(response)
}

/// To where the names of the files are the page's neighbours; relative, as a proxy may have put a path before ours.
fn redirect() -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    *response.status_mut() = StatusCode::FOUND;
    response.headers_mut().insert(LOCATION, HeaderValue::from_static("console/"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn ask(method: Method, path: &str) -> Option<Response<Bytes>> {
        let request = http::Request::builder().method(method).uri(path).body(()).unwrap();
        file(&request.into_parts().0)
    }

    fn header<'a>(response: &'a Response<Bytes>, name: &str) -> &'a str {
        response.headers().get(name).map_or("", |value| value.to_str().unwrap())
    }

    #[test]
    fn files_have_content_type_and_security_headers() {
        for (path, content_type) in [
            ("/console/", "text/html; charset=utf-8"),
            ("/console/?from=elsewhere", "text/html; charset=utf-8"),
            ("/console/console.css", "text/css; charset=utf-8"),
            ("/console/main.js", "text/javascript; charset=utf-8"),
        ] {
            let response = ask(Method::GET, path).unwrap();
            assert_eq!(response.status(), 200, "{path}");
            assert_eq!(header(&response, "content-type"), content_type, "{path}");
            assert_eq!(header(&response, "cache-control"), "no-cache", "{path}");
            assert_eq!(header(&response, "x-content-type-options"), "nosniff", "{path}");
            assert_eq!(header(&response, "referrer-policy"), "no-referrer", "{path}");
            let policy = header(&response, "content-security-policy");
            assert!(policy.starts_with("default-src 'none'; ") && !policy.contains("unsafe"), "{policy}");
            assert!(!response.body().is_empty(), "{path}");
        }
    }

    #[test]
    fn other_paths_and_methods_are_refused() {
        let response = ask(Method::GET, "/console").unwrap();
        assert_eq!((response.status().as_u16(), header(&response, "location")), (302, "console/"));
        for path in ["/console/index.html", "/console/../console.rs", "/console//", "/console/main.js/"] {
            assert_eq!(ask(Method::GET, path).unwrap().status(), 404, "{path}");
        }
        assert_eq!(ask(Method::POST, "/console/").unwrap().status(), 405);
        for path in ["/", "/consoles", "/health"] {
            assert!(ask(Method::GET, path).is_none(), "{path}");
        }
    }

    #[test]
    fn every_file_is_served() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/http/console");
        let names = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name());
        let there: BTreeSet<String> = names.map(|name| name.into_string().unwrap()).collect();
        let served = FILES.iter().map(|(name, ..)| if name.is_empty() { "index.html" } else { *name });
        let served: BTreeSet<String> = served.map(str::to_owned).collect();
        assert_eq!(there, served);
    }
}
