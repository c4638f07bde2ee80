//! The application's side of one run: its nodes and its checks.

use std::fmt::{self, Display};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The result of a node or a check: `()`, or `Result<(), E>` with a displayable error.
pub trait Exit {
    /// Converts the error to its message.
    fn into_result(self) -> Result<(), String>;
}

impl Exit for () {
    fn into_result(self) -> Result<(), String> {
        Ok(())
    }
}

impl<E: Display> Exit for Result<(), E> {
    fn into_result(self) -> Result<(), String> {
        self.map_err(|error| error.to_string())
    }
}

/// What a simulated process knows about its environment.
#[derive(Clone, Debug)]
pub struct Node {
    pub(crate) name: String,
    pub(crate) endpoints: Vec<String>,
    pub(crate) faults_ended: Arc<AtomicBool>,
}

impl Node {
    /// The name that it was added with.
    pub fn name(&self) -> String {
        self.name.clone()
    }

    /// The members' client URLs: `http://m0:2379`, `http://m1:2379`, and so on. They survive restarts.
    pub fn endpoints(&self) -> Vec<String> {
        self.endpoints.clone()
    }

    /// A client of all members with the default options, for this node's tasks.
    #[cfg(feature = "etcd-client")]
    pub async fn client(&self) -> etcd_client::Client {
        self.client_with(&self.endpoints, crate::ConnectOptions::new()).await
    }

    /// A client of some of the [`endpoints`](Node::endpoints). Like any other, it connects when it is used.
    ///
    /// # Panics
    /// If there is no endpoint, or one is not a member's.
    #[cfg(feature = "etcd-client")]
    #[cfg_attr(not(madsim), expect(unused_variables))]
    pub async fn client_with(
        &self,
        endpoints: &[String],
        options: crate::ConnectOptions,
    ) -> etcd_client::Client {
        #[cfg(madsim)]
        return crate::client::Client::connect(endpoints, Some(options))
            .await
            .unwrap_or_else(|error| panic!("{error}"))
            .into();
        #[cfg(not(madsim))]
        unreachable!("nodes exist only in a simulation")
    }

    /// Whether the recovery period has begun. A load generator can stop then, so that final checks see a settled state.
    pub fn faults_ended(&self) -> bool {
        self.faults_ended.load(Ordering::Relaxed)
    }

    /// Adds an event to the timeline, as `tracing::info!` does anywhere in the application.
    pub fn note(&self, event: impl Display) {
        tracing::info!("{event}");
    }
}

pub(crate) type Main =
    Arc<dyn Fn(Node) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> + Send + Sync>;
pub(crate) type Invariant = Box<dyn FnMut() -> Result<(), String> + Send>;

#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) main: Main,
    /// Random faults spare it.
    pub(crate) is_reliable: bool,
}

/// Collects the nodes and checks of one run. State that the setup function creates is shared by the nodes that capture it, and
/// survives their crashes, so it can stand for an external service. A panic in any node fails the run.
#[derive(Default)]
pub struct Scenario {
    pub(crate) nodes: Vec<Process>,
    pub(crate) invariants: Vec<(String, Invariant)>,
    pub(crate) final_checks: Vec<Process>,
}

impl fmt::Debug for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.nodes.iter().map(|node| &node.name)).finish()
    }
}

fn process<F>(name: &str, main: impl Fn(Node) -> F + Send + Sync + 'static, is_reliable: bool) -> Process
where
    F: Future<Output: Exit> + Send + 'static,
{
    let main: Main = Arc::new(move |node| {
        let running = main(node);
        Box::pin(async { running.await.into_result() })
    });
    Process { name: name.to_owned(), main, is_reliable }
}

impl Scenario {
    /// Adds a process of the application. `main` is called again after a crash, and one second after it returns an error.
    /// Returning ends its tasks, as in a process. The run fails if it always returns an error, and its requests are rejected or it
    /// sends none.
    pub fn node<F>(&mut self, name: &str, main: impl Fn(Node) -> F + Send + Sync + 'static)
    where
        F: Future<Output: Exit> + Send + 'static,
    {
        self.nodes.push(process(name, main, false));
    }

    /// Like [`node`](Scenario::node), but random faults do not target it. Its requests still fail when members do.
    pub fn reliable_node<F>(&mut self, name: &str, main: impl Fn(Node) -> F + Send + Sync + 'static)
    where
        F: Future<Output: Exit> + Send + 'static,
    {
        self.nodes.push(process(name, main, true));
    }

    /// Adds a condition that is checked every 50 ms of simulated time. For one that could be violated more briefly, use
    /// `assert!` where the state changes.
    pub fn invariant<R: Exit>(&mut self, name: &str, mut check: impl FnMut() -> R + Send + 'static) {
        self.invariants.push((name.to_owned(), Box::new(move || check().into_result())));
    }

    /// Adds a check that runs once after the recovery period, as a node of its own. It fails by returning an error, by
    /// panicking, or by taking more than a minute.
    pub fn final_check<F>(&mut self, name: &str, check: impl Fn(Node) -> F + Send + Sync + 'static)
    where
        F: Future<Output: Exit> + Send + 'static,
    {
        self.final_checks.push(process(name, check, true));
    }
}
