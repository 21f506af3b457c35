//! [`Admission`] calls every admission webhook that is registered for a write, and then submits the write.
//!
//! Planning a write means computing its changes to the store. Planning also yields the *questions*: the requests that
//! must be sent to webhooks (`kubernetes/resource/external_calls.rs`). The write is planned again after the webhooks have
//! answered, so no lock is held and no queue is blocked while a webhook is slow. If the object changes in the meantime,
//! the webhooks are called again with the new object.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Message, Recipient};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use futures::stream::{self, StreamExt};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::memory::{Class, Memory, Reservation};
use kagero_protocol::errors::stopping;
use kagero_protocol::messages::{
    Consistency, GetQuestions, GetWebhookCalls, Submit, SubmitAuthenticated,
};
use kagero_resource::external_calls::{Answers, Question};
use kagero_resource::grounds::Ground;
use kagero_resource::schema::json::memory_bytes;
use kagero_resource::{AuthenticatedRequest, Reply, Request, Status};
use rand::RngCore;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout_at};

use super::webhooks::Webhooks;

/// The time limit for all webhook calls of one write together. Kubernetes has the same limit for a request.
const WEBHOOKS_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of concurrent webhook calls for one write.
const CONCURRENT_CALLS_MAX: usize = 16;
/// About how much memory the connection of one call can take, for TLS and for the head of the response.
const CONNECTION_BYTES: usize = 64 << 10;
/// The maximum number of attempts to submit a write whose objects change while the webhooks are called.
const SUBMIT_ATTEMPTS_MAX: usize = 8;

fn question_bytes(question: &Question) -> usize {
    memory_bytes(&question.body) + question.server.ca_bundle.len()
}

/// Sends a message, and returns the answer. Unlike a `Recipient`, it can lead to an actor that takes bare requests.
type Sender<M> = Rc<dyn Fn(M) -> LocalBoxFuture<'static, <M as Message>::Result>>;

fn sender_to<M, T>(recipient: Recipient<M>) -> Sender<M>
where
    M: Message<Result = Result<T, Status>> + Send + 'static,
    T: Send + 'static,
{
    Rc::new(move |message| {
        Box::pin(
            recipient
                .send(message)
                .map(|it| it.map_err(|_| stopping())?),
        )
    })
}

fn bare_planner(planner: Recipient<GetWebhookCalls>) -> Sender<GetQuestions> {
    let send = sender_to(planner);
    Rc::new(move |GetQuestions(write, consistency)| {
        send(GetWebhookCalls(
            Arc::new(write.request.clone()),
            consistency,
        ))
    })
}

fn bare_submit(submit: Recipient<Submit>) -> Sender<SubmitAuthenticated> {
    Rc::new(move |SubmitAuthenticated(write)| {
        let replies = Submit(vec![write.request]).to(&submit);
        Box::pin(async { replies.await.pop().ok_or_else(stopping)? })
    })
}

/// Runs writes through the admission webhooks. Cheap to clone.
#[derive(Clone)]
pub struct Admission {
    planner: Sender<GetQuestions>,
    submit: Sender<SubmitAuthenticated>,
    webhooks: Webhooks,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
}

/// One write, and its webhook calls.
struct Calls {
    request: Arc<AuthenticatedRequest>,
    /// The state on which the request is planned.
    consistency: Consistency,
    deadline: Instant,
    webhooks: Webhooks,
    answers: Arc<Answers>,
    /// The memory of `answers`.
    reservation: Reservation,
}

impl Admission {
    /// Creates the service. It asks `planner` which webhooks a write needs, and sends the admitted write to `submit`.
    /// These messages have no room for a sender's `uid` and `extra`.
    pub fn new(
        planner: Recipient<GetWebhookCalls>,
        submit: Recipient<Submit>,
        webhooks: Webhooks,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
    ) -> Self {
        Self {
            planner: bare_planner(planner),
            submit: bare_submit(submit),
            webhooks,
            clock,
            entropy,
        }
    }

    /// Like [`Self::new`], with messages that keep all that is known of a sender.
    #[doc(hidden)]
    pub fn authenticated(
        planner: Recipient<GetQuestions>,
        submit: Recipient<SubmitAuthenticated>,
        webhooks: Webhooks,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
    ) -> Self {
        Self {
            planner: sender_to(planner),
            submit: sender_to(submit),
            webhooks,
            clock,
            entropy,
        }
    }

    /// Sets the accountant for the questions and answers. Call it before the service is cloned.
    #[must_use]
    pub fn with_shortage(mut self, memory: Memory) -> Self {
        self.webhooks.memory = memory;
        self
    }

    fn begin_calls(&self, request: AuthenticatedRequest) -> Calls {
        let webhooks = self.webhooks.for_flow(&request.queue_name());
        let answers = Answers::new(self.clock.wall_time(), self.entropy.clone().next_u64());
        Calls {
            request: Arc::new(request),
            consistency: Consistency::AtLeast(0),
            deadline: Instant::now() + WEBHOOKS_TIMEOUT,
            answers: Arc::new(answers),
            reservation: webhooks.memory.empty_reservation(Class::Webhooks),
            webhooks,
        }
    }

    /// The client that calls the webhooks.
    pub fn webhooks(&self) -> &Webhooks {
        &self.webhooks
    }

    /// Returns this service with another recipient for its writes.
    #[must_use]
    pub fn with_submit(self, submit: Recipient<Submit>) -> Self {
        let submit = bare_submit(submit);
        Self { submit, ..self }
    }

    /// Submits a write, and calls no webhook.
    #[doc(hidden)]
    pub async fn submit(&self, request: AuthenticatedRequest) -> Result<Reply, Status> {
        (self.submit)(SubmitAuthenticated(request)).await
    }

    /// Calls the webhooks for a write, and then submits the write. `acquire_permit` limits how many writes are
    /// processed at once. The permit is held while the write is planned or submitted, but not during webhook calls.
    pub async fn write<T>(
        &self,
        request: Request,
        acquire_permit: impl AsyncFn() -> Result<T, Status>,
    ) -> Result<Reply, Status> {
        self.write_authenticated(request.into(), acquire_permit)
            .await
    }

    /// Like [`Self::write`].
    #[doc(hidden)]
    pub async fn write_authenticated<T>(
        &self,
        request: AuthenticatedRequest,
        acquire_permit: impl AsyncFn() -> Result<T, Status>,
    ) -> Result<Reply, Status> {
        let mut calls = self.begin_calls(request);
        for _ in 0..SUBMIT_ATTEMPTS_MAX {
            self.call_webhooks(&mut calls, &acquire_permit).await?;
            let _permit = acquire_permit().await?;
            let request = AuthenticatedRequest::clone(&calls.request);
            match self.submit(request).await {
                // The object has changed since the webhooks were called. Call them again, with the newest state.
                Err(status) if status.is_awaiting_webhook() => {
                    calls.consistency = Consistency::Linearizable;
                }
                reply => return reply,
            }
        }
        let reason = "the object changes faster than its admission webhooks answer; try again";
        Err(Status::new(409, "Conflict", reason))
    }

    /// Asks the webhooks whether a client may connect to a pod, as `kubectl exec` does. Nothing is written.
    pub async fn check_connect(&self, request: Request) -> Result<(), Status> {
        self.check_authenticated_connect(request.into()).await
    }

    /// Like [`Self::check_connect`].
    #[doc(hidden)]
    pub async fn check_authenticated_connect(
        &self,
        request: AuthenticatedRequest,
    ) -> Result<(), Status> {
        let mut calls = self.begin_calls(request);
        self.call_webhooks(&mut calls, &async || Ok(())).await
    }

    /// Calls webhooks until the request has all the answers that it needs. The answers are added to `calls`,
    /// which `request.options.webhook_answers` then refers to.
    async fn call_webhooks<T>(
        &self,
        calls: &mut Calls,
        acquire_permit: &impl AsyncFn() -> Result<T, Status>,
    ) -> Result<(), Status> {
        loop {
            Arc::make_mut(&mut calls.request)
                .request
                .options
                .webhook_answers = Some(calls.answers.clone());
            let questions = {
                let _permit = acquire_permit().await?;
                (self.planner)(GetQuestions(calls.request.clone(), calls.consistency)).await?
            };
            if questions.is_empty() {
                return Ok(());
            }
            // Without the request's reference, the answers can be changed in place.
            Arc::make_mut(&mut calls.request)
                .request
                .options
                .webhook_answers = None;
            let Ok(result) = timeout_at(calls.deadline, calls.ask_all(questions)).await else {
                let seconds = WEBHOOKS_TIMEOUT.as_secs();
                let reason = format!("the admission webhooks did not answer within {seconds} s");
                return Err(Status::timeout(reason).because(Ground::WebhookFailed));
            };
            result?;
        }
    }
}

impl Calls {
    /// Sends one or more questions, and keeps their answers.
    async fn ask_all(&mut self, questions: Vec<Question>) -> Result<(), Status> {
        let bytes: usize = questions.iter().map(question_bytes).sum();
        // The first call is not counted, so that a small write with one call at a time is always allowed.
        let further_calls = questions.len().min(CONCURRENT_CALLS_MAX) - 1;
        let _reservation = self
            .webhooks
            .memory
            .reserve(Class::Webhooks, bytes + further_calls * CONNECTION_BYTES)?;
        let parse_lock = Mutex::new(());
        let calls = stream::iter(&questions).map(async |question| {
            let answer = self.webhooks.ask(question, &parse_lock).await;
            (question.id, answer)
        });
        let mut calls = pin!(calls.buffer_unordered(CONCURRENT_CALLS_MAX));
        while let Some((question_id, answer)) = calls.next().await {
            let bytes = answer.as_ref().map_or(0, memory_bytes);
            Arc::make_mut(&mut self.answers).add(question_id, answer);
            self.reservation.grow(bytes)?;
        }
        Ok(())
    }
}
