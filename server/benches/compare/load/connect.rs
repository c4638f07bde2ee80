//! Connections to the endpoints, with TLS where a URL says `https`.

use crate::Failure;
use crate::options::Options;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;

/// As many as the options say, spread over the endpoints.
pub(crate) async fn connect(options: &Options) -> Result<Vec<Channel>, Failure> {
    let tls = trusting(&options.cacert)?;
    let mut channels = Vec::with_capacity(options.connections);
    for n in 0..options.connections {
        let url = &options.endpoints[n % options.endpoints.len()];
        let endpoint = Endpoint::from_shared(url.clone())?.tcp_nodelay(true);
        let connecting = match url.strip_prefix("https://") {
            None => endpoint.connect().await,
            Some(address) => {
                // The scheme is the connector's business: tonic has no TLS of its own here.
                let (tls, plain) = (tls.clone(), format!("http://{address}"));
                let connector = service_fn(move |uri: Uri| handshake(uri, tls.clone()));
                Endpoint::from_shared(plain)?.connect_with_connector(connector).await
            }
        };
        channels.push(connecting.map_err(|error| format!("{url}: {error}"))?);
    }
    Ok(channels)
}

fn trusting(cacert: &str) -> Result<TlsConnector, Failure> {
    let mut roots = RootCertStore::empty();
    if !cacert.is_empty() {
        for certificate in CertificateDer::pem_file_iter(cacert)? {
            roots.add(certificate?)?;
        }
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsConnector::from(Arc::new(config)))
}

async fn handshake(uri: Uri, tls: TlsConnector) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
    let authority = uri.authority().ok_or(io::ErrorKind::InvalidInput)?;
    let name = ServerName::try_from(authority.host().to_owned()).map_err(io::Error::other)?;
    let socket = TcpStream::connect(authority.as_str()).await?;
    socket.set_nodelay(true)?;
    Ok(TokioIo::new(tls.connect(name, socket).await?))
}
