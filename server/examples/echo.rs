//! The floor of the CPU benchmarks: a gRPC server on bare `h2` that answers every Put, Range, LeaseGrant and LeaseKeepAlive with a constant.
//!
//! It has detcd's client threads and allocator, so its cost is that of the transport alone. Usage: `echo [ADDRESS]`; the default
//! is 127.0.0.1:2379. It prints "ready" once it listens.

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use std::sync::LazyLock;
use std::{io, net, thread};
use tokio::runtime::{Builder, Handle};

#[cfg(feature = "process")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEEP_ALIVE_PATH: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// Field 1 of every response, with 1 as the cluster ID, member ID, revision and term.
const HEADER: &[u8] = b"\x0a\x08\x08\x01\x10\x01\x18\x01\x20\x01";

static PUT: LazyLock<Vec<u8>> = LazyLock::new(|| framed(HEADER));
/// Lease 1, with a TTL of 100 seconds.
static LEASE: LazyLock<Vec<u8>> = LazyLock::new(|| framed(&[HEADER, b"\x10\x01\x18\x64"].concat()));
/// A key of 32 bytes with a value of 256, and a count of 1.
static RANGE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    framed(
        &[HEADER, b"\x12\xa5\x02\x0a\x20", &[b'k'; 32], b"\x2a\x80\x02", &[b'v'; 256], b"\x20\x01"].concat(),
    )
});

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

async fn answer(request: Request<RecvStream>, mut respond: SendResponse<Bytes>) -> Result<(), h2::Error> {
    let message: Option<&'static [u8]> = match request.uri().path() {
        "/etcdserverpb.KV/Put" => Some(&PUT),
        "/etcdserverpb.KV/Range" => Some(&RANGE),
        "/etcdserverpb.Lease/LeaseGrant" | KEEP_ALIVE_PATH => Some(&LEASE),
        _ => None,
    };
    let is_stream = request.uri().path() == KEEP_ALIVE_PATH;
    let mut head = Response::new(());
    head.headers_mut().insert(http::header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    let Some(message) = message else {
        head.headers_mut().insert(STATUS, HeaderValue::from_static("12"));
        return respond.send_response(head, true).map(drop);
    };
    let mut body = request.into_body();
    while let Some(data) = body.data().await {
        body.flow_control().release_capacity(data?.len())?;
        // The generator sends one renewal per stream, and waits for its response before it closes the stream.
        if is_stream {
            break;
        }
    }
    let mut stream = respond.send_response(head, false)?;
    stream.send_data(Bytes::from_static(message), false)?;
    while is_stream && body.data().await.transpose()?.is_some() {}
    stream.send_trailers(HeaderMap::from_iter([(STATUS, HeaderValue::from_static("0"))]))
}

async fn serve(socket: net::TcpStream) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    socket.set_nodelay(true)?;
    socket.set_nonblocking(true)?;
    let socket = tokio::net::TcpStream::from_std(socket)?;
    let mut connection =
        h2::server::Builder::new().initial_connection_window_size(1 << 30).handshake(socket).await?;
    let mut calls = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = calls.next() => {}
            accepted = connection.accept() => match accepted.transpose()? {
                Some((request, respond)) => calls.push(answer(request, respond)),
                None => return Ok(()),
            },
        }
    }
}

fn start_worker() -> io::Result<Handle> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    Ok(handle)
}

fn main() -> io::Result<()> {
    let listener = net::TcpListener::bind(std::env::args().nth(1).as_deref().unwrap_or("127.0.0.1:2379"))?;
    let workers = (0..thread::available_parallelism()?.get())
        .map(|_| start_worker())
        .collect::<io::Result<Vec<_>>>()?;
    println!("ready");
    for (socket, worker) in listener.incoming().zip(workers.iter().cycle()) {
        worker.spawn(serve(socket?));
    }
    Ok(())
}
