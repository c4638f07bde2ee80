use super::*;

#[tokio::test]
async fn port_in_use_error_names_the_flag() {
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = Url::parse(&format!("http://{}", taken.local_addr().unwrap())).unwrap();
    let error = bind("listen-client-urls", std::slice::from_ref(&url), false).await.unwrap_err().to_string();
    assert!(
        error.starts_with(&format!("--listen-client-urls: listen tcp {}: bind: ", url.address())),
        "{error}"
    );
}

#[tokio::test]
async fn duplicate_address_is_bound_once() {
    let any = |host: &str| Url::parse(&format!("http://{host}:0")).unwrap();
    // Nobody else is given its port, which those who want that share.
    let holder = bind("listen-client-urls", &[any("127.0.0.1")], true).await.unwrap();
    let url = Url::parse(&format!("http://{}", address(&holder[0]))).unwrap();
    let listeners = bind("listen-client-urls", &[url.clone(), url], true).await.unwrap();
    assert_eq!(listeners.len(), 1);
    assert_eq!(listeners[0].urls.len(), 2);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs loopback addresses other than 127.0.0.1")]
async fn different_loopback_addresses_are_bound_separately() {
    let any = |host: &str| Url::parse(&format!("http://{host}:0")).unwrap();
    let listeners = bind("listen-peer-urls", &[any("127.0.0.2"), any("127.0.0.3")], false).await.unwrap();
    assert_eq!(listeners.len(), 2);
    assert!(listeners.iter().all(Bound::is_loopback));
}

#[tokio::test]
async fn loopback_listener_is_detected() {
    for (address, is_loopback) in [("127.0.0.1", true), ("localhost", true), ("0.0.0.0", false)] {
        let url = Url::parse(&format!("http://{address}:0")).unwrap();
        let listeners = bind("listen-client-urls", &[url], false).await.unwrap();
        assert_eq!(listeners[0].is_loopback(), is_loopback, "{address}");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "macOS limits the backlog to 128")]
async fn backlog_holds_connection_burst() {
    let url = Url::parse("http://127.0.0.1:0").unwrap();
    let listeners = bind("listen-client-urls", &[url], false).await.unwrap();
    let address = address(&listeners[0]);
    // Nobody accepts. What the kernel allows is below what we ask for, but not on a kernel of this decade.
    let connect = |_| tokio::time::timeout(Duration::from_secs(5), TcpStream::connect(address));
    let connected = futures_util::future::join_all((0..600).map(connect)).await;
    assert!(connected.iter().all(|one| matches!(one, Ok(Ok(_)))));
}

#[tokio::test]
async fn stale_socket_file_is_replaced_and_removed_on_drop() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("socket");
    let url = Url::parse(&format!("unix://{}", path.display())).unwrap();
    // As a process leaves it that was killed.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let listeners = bind("listen-client-urls", std::slice::from_ref(&url), false).await.unwrap();
    tokio::net::UnixStream::connect(&path).await.unwrap();
    drop(listeners);
    assert!(!path.exists());
    std::fs::write(&path, "of somebody else").unwrap();
    let error = bind("listen-client-urls", &[url], false).await.unwrap_err().to_string();
    assert!(error.starts_with("--listen-client-urls: listen unix /"), "{error}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "of somebody else");
}

#[tokio::test]
async fn port_sharing_requires_reuse_port_on_all_listeners() {
    let any = Url::parse("http://127.0.0.1:0").unwrap();
    let first = bind("listen-client-urls", std::slice::from_ref(&any), true).await.unwrap();
    let url = [Url::parse(&format!("http://{}", address(&first[0]))).unwrap()];
    let _second = bind("listen-client-urls", &url, true).await.unwrap();
    bind("listen-client-urls", &url, false).await.unwrap_err();
    let alone = bind("listen-client-urls", &[any], false).await.unwrap();
    let url = [Url::parse(&format!("http://{}", address(&alone[0]))).unwrap()];
    bind("listen-client-urls", &url, true).await.unwrap_err();
}

#[tokio::test]
async fn localhost_binds_both_loopbacks_and_requires_ipv4() {
    let holder = bind("flag", &[Url::parse("http://127.0.0.1:0").unwrap()], true).await.unwrap();
    let port = address(&holder[0]).port();
    let urls = ["localhost", "127.0.0.1"].map(|host| Url::parse(&format!("http://{host}:{port}")).unwrap());
    bind("flag", &urls[..1], false).await.unwrap_err();
    let mut expected = vec![format!("127.0.0.1:{port}")];
    expected.extend(TcpListener::bind("[::1]:0").await.map(|_| format!("[::1]:{port}")));
    assert_eq!(
        bind("flag", &urls, true).await.unwrap().iter().map(Bound::address).collect::<Vec<_>>(),
        expected
    );
}

fn address(bound: &Bound) -> std::net::SocketAddr {
    match &bound.listener {
        Listener::Tcp(listener) => listener.local_addr().unwrap(),
        Listener::Unix(..) => unreachable!("a URL of http"),
    }
}
