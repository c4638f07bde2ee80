//! A cluster whose members run inside this process.

mod auth;
mod builder;
mod certificates;
mod error;
mod member;
mod ports;
mod thread;

pub use builder::Builder;
pub use certificates::Certificates;
pub use error::Error;
pub use member::Member;

use futures_util::future::try_join_all;
use tempfile::TempDir;

/// One or more members in this process. Each has its own threads and runtime.
///
/// Dropping the cluster aborts its members without draining their connections, waits for their pending disk writes, and
/// removes the temporary directory. [`Cluster::shutdown`] stops them gracefully first.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "dropping a cluster stops it"]
pub struct Cluster {
    // Declared before the directory, so that they are dropped first.
    members: Vec<Member>,
    certificates: Option<Certificates>,
    _temporary: Option<TempDir>,
}

impl Cluster {
    /// Configures a cluster. The default is one member with a temporary directory and free loopback ports.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// All members, running or not. The other methods take an index into this slice.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// The client URL of each member. They do not change when a member restarts.
    pub fn client_urls(&self) -> Vec<String> {
        self.members.iter().map(|member| member.client_url().to_owned()).collect()
    }

    /// What a client needs to connect, if TLS was enabled with [`Builder::tls`] or [`Builder::mutual_tls`].
    pub fn certificates(&self) -> Option<&Certificates> {
        self.certificates.as_ref()
    }

    /// The index of the running member that is leader, or `None` if there is none at the moment.
    pub fn leader(&self) -> Option<usize> {
        // A deposed leader may not know yet, but its term is lower.
        let leaders = self.members.iter().enumerate();
        leaders
            .filter_map(|(index, member)| Some((member.term_as_leader()?, index)))
            .max()
            .map(|(_, index)| index)
    }

    /// Stops a member gracefully, as SIGTERM stops the binary. Its data and ports are kept. A stopped member stays stopped.
    ///
    /// # Errors
    /// There is no such member, or it had failed while running. In the second case it is stopped and can be restarted.
    pub async fn stop(&mut self, index: usize) -> Result<(), Error> {
        self.member(index)?.stop().await
    }

    /// Starts a member again with its data and URLs, after stopping it if it is running.
    ///
    /// If a majority of [`Cluster::members`] is then running, this waits until all running members serve clients. Otherwise it
    /// returns once the member listens, so a stopped cluster can be restarted one member at a time.
    ///
    /// # Errors
    /// As for [`Cluster::stop`], or a member failed to start.
    pub async fn restart(&mut self, index: usize) -> Result<(), Error> {
        let member = self.member(index)?;
        member.stop().await?;
        member.spawn()?;
        self.wait_for(|other| other == index).await
    }

    /// Stops all members gracefully and removes the temporary directory.
    ///
    /// # Errors
    /// The first failure of a member while it was running. All members are stopped regardless.
    pub async fn shutdown(mut self) -> Result<(), Error> {
        // One at a time, so that the leader can always reach its successor.
        let mut result = Ok(());
        for member in &mut self.members {
            result = result.and(member.stop().await);
        }
        result
    }

    fn member(&mut self, index: usize) -> Result<&mut Member, Error> {
        let count = self.members.len();
        self.members.get_mut(index).ok_or_else(|| {
            Error::new(format!("there is no member with index {index}; use an index below {count}"))
        })
    }

    /// Waits for the members that were just spawned, and for a quorum if one is possible.
    async fn wait_for(&mut self, is_new: impl Fn(usize) -> bool) -> Result<(), Error> {
        let count = self.members.len();
        let members = self.members.iter_mut().enumerate();
        let running: Vec<_> =
            members.filter(|(index, member)| is_new(*index) || member.is_running()).collect();
        let has_quorum = running.len() > count / 2;
        try_join_all(running.into_iter().map(|(_, member)| member.wait(has_quorum))).await.map(drop)
    }
}
