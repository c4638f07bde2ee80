//! Writes the `--auth-audit` log: each line has the method and the remote address.
//!
//! A rejection is logged immediately, because a watch stream may stay open for weeks. A success is logged once,
//! when the call ends, because most administrative calls make several requests to the member.

use detcd_member::audit::Audit;
use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use tracing::{info, warn};

tokio::task_local! {
    /// The call that this task answers; `None` where nothing is written about calls.
    static CALL: Option<Box<Call>>;
}

struct Call {
    remote: Arc<str>,
    method: String,
    /// Who is to be told of when it ends.
    served: RefCell<Option<String>>,
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(user) = self.served.take() {
            info!(remote_addr = &*self.remote, user, method = self.method, "served an administrative call");
        }
    }
}

/// Answers a call, `method` by its path. `remote` is there where calls are written about.
pub fn audited<F: Future>(
    remote: Option<&Arc<str>>,
    method: &str,
    answer: F,
) -> impl Future<Output = F::Output> + use<F> {
    let call = remote.map(|remote| {
        Box::new(Call { remote: Arc::clone(remote), method: method.to_owned(), served: RefCell::default() })
    });
    CALL.scope(call, answer)
}

/// Writes into the process's log.
#[derive(Debug)]
pub struct AuditLog;

impl Audit for AuditLog {
    fn refused(&self, user: &str, refusal: &dyn fmt::Display) {
        let written = CALL.try_with(|call| {
            let Some(call) = call else { return false };
            call.served.take();
            let (remote_addr, method) = (&*call.remote, &call.method);
            warn!(remote_addr, user, method, error = %refusal, "refused a call");
            true
        });
        if !written.unwrap_or(false) {
            warn!(user, error = %refusal, "refused a call");
        }
    }

    fn served(&self, user: &str) {
        // Whatever is not in a call is the process's own.
        _ = CALL.try_with(|call| call.as_ref().map(|call| call.served.replace(Some(user.to_owned()))));
    }
}
