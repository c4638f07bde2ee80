//! A watch that resumes on another member after a failure, without missing or repeating events.

use super::failure::{BAD_CONNECTION, Failure};
use super::session::{Session, is_passing};
use detcd_member::pb::watch_request::RequestUnion;
use detcd_member::pb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

/// What a member says that has lost the others.
const NO_LEADER: &str = "etcdserver: no leader";

/// See the module.
pub(super) struct Watching {
    /// Whether it ends where no member has had a leader for the time of a command.
    pub(super) needs_leader: bool,
    /// Since when none had.
    without_leader: Option<Instant>,
    session: Session,
    /// As it is to be made next.
    create: WatchCreateRequest,
    open: Option<Open>,
    /// Each wish to know how far the member is.
    questions: mpsc::UnboundedReceiver<()>,
}

struct Open {
    requests: mpsc::Sender<WatchRequest>,
    answers: Streaming<WatchResponse>,
}

fn request(union: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(union) }
}

impl Watching {
    /// With a sender of such wishes.
    pub(super) fn new(session: Session, create: WatchCreateRequest) -> (Watching, mpsc::UnboundedSender<()>) {
        let (ask, questions) = mpsc::unbounded_channel();
        let (needs_leader, without_leader) = (false, None);
        (Watching { needs_leader, without_leader, session, create, open: None, questions }, ask)
    }

    /// The next events, or how far the member is, or that it has ended the watch.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, Failure> {
        loop {
            let Some(open) = &mut self.open else {
                self.connect().await?;
                continue;
            };
            let answer = tokio::select! {
                biased;
                Some(()) = self.questions.recv() => {
                    let question = request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
                    // Where it cannot be sent, there is no answer to come either.
                    drop(open.requests.send(question).await);
                    continue;
                }
                answer = open.answers.message() => answer,
            };
            match answer
                .transpose()
                .unwrap_or_else(|| Err(Status::unavailable("the server closed the stream")))
            {
                Ok(answer) => {
                    self.without_leader = None;
                    let is_news = !answer.created || answer.canceled;
                    self.note(&answer);
                    if is_news {
                        return Ok(answer);
                    }
                }
                Err(status) => self.leave(status).await?,
            }
        }
    }

    /// Goes on at another member, where that can help.
    async fn leave(&mut self, status: Status) -> Result<(), Failure> {
        self.open = None;
        if status.message() == NO_LEADER {
            let since = self.without_leader.get_or_insert_with(Instant::now);
            if self.needs_leader && since.elapsed() >= self.session.settings.answer_max {
                return Err(status.into());
            }
        }
        if !is_passing(&status) {
            return Err(status.into());
        }
        self.session.leave(&status).await;
        Ok(())
    }

    /// What comes next.
    fn note(&mut self, answer: &WatchResponse) {
        let revision = answer.header.unwrap_or_default().revision;
        let last = answer.events.last().and_then(|event| event.decoded().kv);
        match last {
            Some(last) => self.create.start_revision = last.mod_revision() + 1,
            None if answer.created && self.create.start_revision > 0 => {}
            None => self.create.start_revision = self.create.start_revision.max(revision + 1),
        }
    }

    async fn connect(&mut self) -> Result<(), Failure> {
        let answer_max = self.session.settings.answer_max;
        let reached = match timeout(answer_max, self.session.member()).await {
            Ok(reached) => reached,
            Err(_) if self.session.has_wrong_tls() => Err(self.session.too_late()),
            Err(_) => {
                eprintln!("Hint: no member is reachable, still retrying: {}", self.session.too_late().hint);
                self.session.member().await
            }
        };
        // No member has ended a watch.
        let mut member = reached.map_err(|failure| failure.code(BAD_CONNECTION))?;
        // One for the watch, and one for a question.
        let (requests, to_send) = mpsc::channel(2);
        let create = request(RequestUnion::CreateRequest(self.create.clone()));
        requests.try_send(create).expect("there is room for it");
        let mut asked = Request::new(ReceiverStream::new(to_send));
        // A member that has lost the others ends it, and another one is asked.
        asked.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        match member.watch.watch(asked).await {
            Ok(answers) => self.open = Some(Open { requests, answers: answers.into_inner() }),
            Err(status) => self.leave(status).await?,
        }
        Ok(())
    }
}
