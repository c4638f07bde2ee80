//! Runs detcd inside a Rust program or test.
//!
//! The members are the ones that the binary runs, with real sockets and files. They install no logger or signal handler
//! and never exit the process. Any etcd client can connect to them; docs/embedding.md uses the `etcd-client` crate.
//!
//! ```
//! use detcd::embed::Cluster;
//! use detcd::pb::{PutRequest, RangeRequest, kv_client::KvClient};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = Cluster::builder().start().await?;
//! let url = cluster.members()[0].client_url().to_owned();
//! let put = PutRequest { key: "greeting".into(), value: "hello".into(), ..Default::default() };
//! KvClient::connect(url.clone()).await?.put(put).await?;
//!
//! cluster.restart(0).await?;
//!
//! let get = RangeRequest { key: "greeting".into(), ..Default::default() };
//! assert_eq!(KvClient::connect(url).await?.range(get).await?.get_ref().count, 1);
//! cluster.shutdown().await?;
//! # Ok(())
//! # }
//! ```

#[doc(inline)]
pub use detcd_embed::{Builder, Certificates, Cluster, Error, Member};
