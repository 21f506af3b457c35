//! Plans all writes of the API. The planner takes a request and a view (a snapshot) of the store. It returns the
//! transactions to commit, and the reply to send after the commit.
//!
//! A transaction commits only if each object that it changes still has the revision that the planner read. A
//! transaction that creates an object also requires that the Namespace object is unchanged. So an object never appears
//! in a namespace that is absent or terminating.

use std::cell::{Cell, OnceCell, RefCell};

use bytes::Bytes;
use kagero_store::{Compare, Operation, Revision, Transaction, View};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::Value;

use super::custom;
use super::external_calls::Question;
use super::kinds::registry::{AnyKind, KindInfo};
use super::rbac::{Authorizer, MASTERS, User};
use super::request::{
    Annotations, AuthenticatedRequest, Plan, PlanInputs, PlannedReply, Reply, ReplyRevision,
    Request, Status, Verb,
};
use super::schema::always;
use super::validate::{self, Causes};
use super::webhook::conditions::StepBudget;
use super::webhook::notes::Notes;

mod account;
mod admission;
mod alias_places;
mod allocation;
mod apply;
mod batch;
mod certificates;
mod change;
mod claims;
pub mod codec;
mod conditions;
mod conversion;
mod create;
mod crossings;
mod decode;
mod definitions;
mod delete;
mod deleted_list;
mod drain;
mod escalation;
mod eviction;
mod host_places;
pub mod kind_limits;
mod managed_fields;
mod namespace;
mod node_resources;
mod patch;
mod pod_range;
mod policies;
mod priority;
mod reach;
mod registration;
mod resize;
mod runtime_class;
mod service_endpoints;
mod status_metadata;
mod status_patch;
mod strangers;
mod subresource_steps;
mod subresources;
mod tenant_namespaces;
#[cfg(test)]
mod tests;
mod tolerations;
mod unsupported_fields;
mod update;
mod webhooks;

pub use account::{ROOT_CA_CONFIG_MAP, TOKENS_ANNOTATION};
pub use admission::charged_namespace;
pub use allocation::{SERVICE_RANGE, first_service_address};
pub use batch::Batch;
pub use definitions::CLEANUP_FINALIZER;
pub use delete::{FOREGROUND_FINALIZER, ORPHAN_FINALIZER};
#[doc(hidden)]
pub use service_endpoints::ENDPOINTS_WRITER;
pub use subresources::scale_of;
pub use webhooks::may_need_webhooks;

/// The result of [`work_bytes`].
#[deprecated(note = "the cost of a plan is not predicted")]
pub const EXPENSIVE_WORK_BYTES: usize = 1 << 20;

/// Counts every request as expensive.
#[deprecated(
    note = "the cost of a plan is not predicted; plan each client's write on a worker thread"
)]
#[expect(deprecated, reason = "the two belong together")]
pub fn work_bytes(_: &View, _: &Request) -> usize {
    EXPENSIVE_WORK_BYTES
}

/// The maximum size of an object that a client stores, in bytes. It equals etcd's limit, which Kubernetes' clients
/// expect.
const OBJECT_BYTES_MAX: usize = 1_536 * 1024;
/// How many bytes the control plane may add to an object beyond [`OBJECT_BYTES_MAX`]. Without these bytes, the status
/// of a large object could never be stored. The status of a pod with the most containers and the longest image names
/// takes 900 KB, and no status is larger.
const STATUS_RESERVE_BYTES: usize = 1 << 20;

/// Plans a write against a view.
///
/// # Errors
/// The same as in Kubernetes: 400 (invalid request), 404, 405, 409 (name in use, or outdated revision), 413 (request
/// too large), 415 (a kind of patch that is not served), 422 (validation error).
pub fn plan(view: &View, request: &Request, inputs: &mut PlanInputs<'_>) -> Result<Plan, Status> {
    plan_again(view, request, inputs, view.revision())
}

/// Plans a write again because another write changed an object in between. `first_revision` is the revision of the first plan.
///
/// A request that deletes a collection skips the objects created after `first_revision`. Otherwise the retry could
/// delete an object that a client has created again in the meantime.
///
/// # Errors
/// As [`plan`].
pub fn plan_again(
    view: &View,
    request: &Request,
    inputs: &mut PlanInputs<'_>,
    first_revision: Revision,
) -> Result<Plan, Status> {
    plan_for_sender(view, (request, None), inputs, first_revision)
}

/// The parts of an [`AuthenticatedRequest`]. They are borrowed, so that a bare request needs no copy.
type RequestAndSender<'a> = (&'a Request, Option<&'a User>);

fn plan_for_sender(
    view: &View,
    write: RequestAndSender<'_>,
    inputs: &mut PlanInputs<'_>,
    first_revision: Revision,
) -> Result<Plan, Status> {
    let (plan, questions) = plan_with_questions(view, write, inputs, first_revision);
    if questions.is_empty() {
        return plan;
    }
    Err(Status::awaiting_webhook())
}

/// Returns the questions of a write. A question is a call to a webhook, whose answer is needed to plan the write. The
/// list is empty if the write can be planned now.
///
/// # Errors
/// As [`plan`], if the write fails regardless of the answers.
pub fn questions(
    view: &View,
    request: &Request,
    inputs: &mut PlanInputs<'_>,
) -> Result<Vec<Question>, Status> {
    questions_for_sender(view, (request, None), inputs)
}

impl AuthenticatedRequest {
    /// Like [`questions`].
    pub fn questions(
        &self,
        view: &View,
        inputs: &mut PlanInputs<'_>,
    ) -> Result<Vec<Question>, Status> {
        questions_for_sender(view, (self, self.sender.as_ref()), inputs)
    }
}

fn questions_for_sender(
    view: &View,
    write: RequestAndSender<'_>,
    inputs: &mut PlanInputs<'_>,
) -> Result<Vec<Question>, Status> {
    let (plan, questions) = plan_with_questions(view, write, inputs, view.revision());
    if questions.is_empty() {
        plan?;
    }
    Ok(questions)
}

fn plan_with_questions(
    view: &View,
    write @ (request, _): RequestAndSender<'_>,
    inputs: &mut PlanInputs<'_>,
    first_revision: Revision,
) -> (Result<Plan, Status>, Vec<Question>) {
    let questions = RefCell::default();
    let plan = match &request.options.webhook_answers {
        // The write is planned again after webhooks have answered. Use the same time and random numbers in each
        // attempt, so that the questions stay the same and the answers still match them.
        Some(answers) => {
            let mut entropy = StdRng::seed_from_u64(answers.seed);
            let mut inputs = PlanInputs {
                now: answers.now,
                entropy: &mut entropy,
                pod_security: inputs.pod_security,
            };
            plan_once(view, write, &mut inputs, first_revision, &questions)
        }
        None => plan_once(view, write, inputs, first_revision, &questions),
    };
    (plan, questions.into_inner())
}

fn plan_once(
    view: &View,
    (request, sender): RequestAndSender<'_>,
    inputs: &mut PlanInputs<'_>,
    first_revision: Revision,
    questions: &RefCell<Vec<Question>>,
) -> Result<Plan, Status> {
    let resource = &request.resource;
    let kind = AnyKind::find(view, &resource.group, &resource.version, &resource.plural);
    let kind = kind.ok_or_else(|| Status::not_served(&resource.group, &resource.plural, None))?;
    let kind = conversion::in_stored_version(view, request, kind);
    let ctx = Context {
        view,
        request,
        sender,
        kind: &kind.info(),
        first_revision,
        questions,
        needs_webhook_call: Cell::new(false),
        webhook_copies: webhooks::CopiedBytes::default(),
        cel_budget: StepBudget::for_objects(match &request.verb {
            // The deletion of a collection gets the CEL budget of 30 objects, whatever the size of the collection.
            Verb::DeleteCollection { .. } => 30,
            _ => 1,
        }),
        warnings: RefCell::default(),
        audit_notes: RefCell::default(),
        authorizer: OnceCell::new(),
        namespace_cache: namespace::NamespaceCache::default(),
    };
    ctx.check_verb_and_scope()?;
    let planned = plan_verb(&ctx, inputs);
    let annotations = ctx.audit_notes.take().finish();
    let mut plan = match planned {
        Ok(plan) => plan,
        Err(status) => {
            return Err(Status {
                annotations,
                ..status
            });
        }
    };
    plan.reply.annotations = annotations;
    if ctx.needs_webhook_call.get() {
        return Err(Status::awaiting_webhook());
    }
    // This warning comes first, because a response has room for only a few.
    plan.reply.warnings.splice(..0, ctx.cel_budget.warning());
    plan.reply.warnings.extend(ctx.warnings.take());
    let deprecation = |custom: &custom::Resource| custom.version().deprecation.clone();
    plan.reply
        .warnings
        .extend(ctx.kind.rules.custom.and_then(deprecation));
    Ok(plan)
}

fn plan_verb(ctx: &Context<'_>, inputs: &mut PlanInputs<'_>) -> Result<Plan, Status> {
    let request = ctx.request;
    match (&request.verb, request.subresource.as_deref()) {
        (Verb::Create(body), None) => create::plan(ctx, body, inputs),
        (Verb::Update(body), None) => update::plan(ctx, body, inputs),
        (Verb::Patch(patch_type, body), None) => patch::plan(ctx, *patch_type, body, inputs),
        (Verb::Delete(deletion), None) => delete::plan(ctx, deletion, inputs.now),
        (Verb::DeleteCollection { .. }, None) => delete::plan_collection(ctx, inputs.now),
        (Verb::Connect(options), _) => {
            webhooks::admit_connect(ctx, options)?;
            let (empty_reply, retry_on_conflict) = (reply(200, Bytes::new(), None), true);
            Ok(ctx.build_plan(Vec::new(), empty_reply, None, retry_on_conflict))
        }
        (_, Some(name)) => subresources::plan(ctx, name, inputs),
    }
}

impl PlannedReply {
    /// The reply after the transaction has committed. If nothing was written, `committed` is the view's revision.
    pub fn finish(self, committed: Revision) -> Reply {
        let body = match self.revision_source {
            None => self.object,
            Some(ReplyRevision::Committed) => codec::with_revision(&self.object, committed),
            Some(ReplyRevision::Known(revision)) => codec::with_revision(&self.object, revision),
        };
        Reply {
            code: self.code,
            body,
            warnings: self.warnings,
            annotations: self.annotations,
            revision: committed,
        }
    }
}

/// A request that is being planned, with the state that the planning steps share.
struct Context<'a> {
    view: &'a View,
    request: &'a Request,
    /// See [`AuthenticatedRequest::sender`].
    sender: Option<&'a User>,
    kind: &'a KindInfo<'a>,
    /// The revision at which the request was first planned.
    first_revision: Revision,
    /// The webhook calls that must be answered before the request can be planned.
    questions: &'a RefCell<Vec<Question>>,
    /// Whether a webhook must be called, but the request has no `options.webhook_answers` to hold the webhook's answer.
    needs_webhook_call: Cell<bool>,
    /// Counts the bytes of the object copies that are made for webhooks.
    webhook_copies: webhooks::CopiedBytes,
    /// How many steps the CEL expressions of admission policies and match conditions may still take.
    cel_budget: StepBudget,
    /// The webhooks' warnings for the client.
    warnings: RefCell<Vec<String>>,
    /// The webhooks' annotations for the audit log.
    audit_notes: RefCell<Notes>,
    /// See [`Context::authorizer`].
    authorizer: OnceCell<Authorizer<'a>>,
    namespace_cache: namespace::NamespaceCache,
}

/// Adds changes of other objects to the plan's first transaction, so that all are written or none.
fn add_changes(
    transactions: &mut [Transaction],
    changes: impl IntoIterator<Item = (Compare, Operation)>,
) {
    let Some(transaction) = transactions.first_mut() else {
        return;
    };
    for (compare, operation) in changes {
        transaction.compare.push(compare);
        transaction.operations.push(operation);
    }
}

/// An object as it was read from the store.
struct StoredObject {
    key: String,
    /// The object, without its resourceVersion.
    object: Value,
    revision: Revision,
}

impl StoredObject {
    fn compare_unchanged(&self) -> Compare {
        Compare {
            key: self.key.clone(),
            mod_revision: self.revision,
        }
    }
}

impl<'a> Context<'a> {
    /// The sender's permissions, for CEL rules that use `authorizer`.
    fn authorizer(&self) -> &Authorizer<'a> {
        self.authorizer.get_or_init(|| {
            let superuser = || User::new(&self.request.user, &[MASTERS]);
            Authorizer::new(
                self.view,
                self.unprivileged_user().unwrap_or_else(superuser),
            )
        })
    }

    /// The user who sent the request, or `None` if that user may do everything. Administrators may do everything, and
    /// so may Kagero's own components, which are recognized by having no groups.
    fn unprivileged_user(&self) -> Option<User> {
        let user = User {
            name: self.request.user.clone(),
            groups: self.request.groups.clone(),
            ..User::default()
        };
        (!user.groups.is_empty() && !user.is_superuser()).then_some(user)
    }

    /// Checks that the resource supports the verb, and that the request has a namespace exactly if the resource is
    /// namespaced.
    fn check_verb_and_scope(&self) -> Result<(), Status> {
        let request = self.request;
        let verbs = match &request.subresource {
            None => self.kind.verbs,
            Some(name) => {
                let subresource = self.kind.subresource(name);
                let (group, plural) = (self.kind.group, self.kind.plural);
                subresource
                    .ok_or_else(|| Status::not_served(group, plural, Some(name)))?
                    .verbs
            }
        };
        let is_connect = matches!(request.verb, Verb::Connect(_));
        if !is_connect && !verbs.contains(&verb_name(&request.verb)) {
            return Err(Status::method_not_allowed());
        }
        if self.kind.namespaced != request.namespace.is_some() {
            return Err(Status::bad_request(if self.kind.namespaced {
                "an empty namespace may not be set when a resource is namespaced"
            } else {
                "namespace may not be set for a resource that is not namespaced"
            }));
        }
        Ok(())
    }

    fn namespace(&self) -> Option<&str> {
        self.request.namespace.as_deref()
    }

    /// The object's name, from the request's URL path.
    fn name(&self) -> Result<&str, Status> {
        let name = self.request.name.as_deref();
        name.ok_or_else(|| Status::bad_request("name must be provided"))
    }

    fn load_stored(&self) -> Result<StoredObject, Status> {
        let name = self.name()?;
        let key = self.kind.key(self.namespace(), name);
        let record = self.view.get(&key);
        let record = record.ok_or_else(|| Status::not_found(self.kind, name))?;
        let mut object = parse(&record.value)?;
        match self.kind.rules.custom {
            Some(resource) => object = conversion::to_request_version(self, resource, object)?,
            None => always::undo_for_store(&mut object),
        }
        Ok(StoredObject {
            object,
            revision: record.mod_revision,
            key,
        })
    }

    /// A plan that replaces `stored` with `object`, or writes nothing if they are equal. `is_conditional` means that
    /// the client requires the current version of the object, so a conflict is not retried.
    fn plan_put(
        &self,
        stored: StoredObject,
        object: &Value,
        is_conditional: bool,
    ) -> Result<Plan, Status> {
        let value = codec::encode(object);
        check_size(value.len(), self.object_bytes_max(&stored))?;
        let (is_changed, stored_value) = match self.kind.rules.custom {
            // Compare the bytes of a custom resource. They can change even if the client changed nothing, because the
            // definition may have a new storage version or a new default value.
            Some(_) => {
                let value = conversion::encode_for_store(self, object, &value)?;
                let before = self.view.get(&stored.key);
                (before.is_none_or(|before| before.value != value), value)
            }
            None => (*object != stored.object, value.clone()),
        };
        let changed = is_changed.then_some(stored_value);
        Ok(self.plan_encoded_put(stored, changed, value, is_conditional))
    }

    /// A plan that replaces `stored` with the `changed` value, if there is one, and replies with `served`.
    fn plan_encoded_put(
        &self,
        stored: StoredObject,
        changed: Option<Bytes>,
        served: Bytes,
        is_conditional: bool,
    ) -> Plan {
        let revision = stored.revision;
        let transaction = changed.map(|value| Transaction {
            compare: vec![stored.compare_unchanged()],
            operations: vec![Operation::Put {
                key: stored.key,
                value,
            }],
        });
        let reply = reply(200, served, Some(ReplyRevision::Committed));
        let transactions = transaction.into_iter().collect();
        self.build_plan(transactions, reply, Some(revision), !is_conditional)
    }

    /// Adds the object's validation errors to `causes`. `before` is the stored object, if there is one.
    fn check_object(&self, object: &Value, before: Option<&Value>, causes: &mut Causes) {
        let rules = &self.kind.rules;
        validate::check_metadata(object, rules.name_format, causes);
        match rules.custom {
            Some(resource) => {
                validate::check_metadata_lengths(object, causes);
                resource.validate(object, before, causes);
            }
            None => validate::check_lengths(object, causes),
        }
        if kind_limits::check_expressions_fit(self, object, before, causes) {
            (rules.validate)(object, causes);
        }
        kind_limits::check(self, object, before, causes);
    }

    /// The maximum size of an object that replaces `stored`, in bytes. If `stored` is already larger than
    /// [`OBJECT_BYTES_MAX`], a client may still update it, but may not make it larger. Deletions and evictions get the
    /// control plane's higher limit, because they add a deletion timestamp.
    fn object_bytes_max(&self, stored: &StoredObject) -> usize {
        let is_delete = matches!(
            self.request.verb,
            Verb::Delete(_) | Verb::DeleteCollection { .. }
        );
        if self.request.is_internal()
            || is_delete
            || self.request.subresource.as_deref() == Some("eviction")
        {
            return OBJECT_BYTES_MAX + STATUS_RESERVE_BYTES;
        }
        let before = self.view.get(&stored.key);
        before
            .map_or(0, |record| record.value.len())
            .max(OBJECT_BYTES_MAX)
    }

    /// A plan that removes `stored`.
    fn plan_remove(
        &self,
        stored: StoredObject,
        mut reply: PlannedReply,
        is_conditional: bool,
    ) -> Plan {
        let revision = stored.revision;
        let mut operations: Vec<_> = allocation::release(self.kind, &stored.object).collect();
        operations.extend(service_endpoints::removal(self, &stored.object));
        let compare = vec![stored.compare_unchanged()];
        operations.push(Operation::Delete { key: stored.key });
        let transaction = Transaction {
            compare,
            operations,
        };
        reply.warnings.clear();
        self.build_plan(vec![transaction], reply, Some(revision), !is_conditional)
    }

    /// Builds the plan. A dry run gets no transactions. If nothing is written, the object in the reply gets
    /// `current_revision` as its resourceVersion.
    fn build_plan(
        &self,
        mut transactions: Vec<Transaction>,
        mut reply: PlannedReply,
        current_revision: Option<Revision>,
        retry_on_conflict: bool,
    ) -> Plan {
        if self.request.options.dry_run {
            transactions.clear();
        }
        for operation in transactions.iter_mut().flat_map(|it| &mut it.operations) {
            if let Operation::Put { value, .. } = operation {
                *value = always::for_store(value);
            }
        }
        if transactions.is_empty() && reply.revision_source == Some(ReplyRevision::Committed) {
            reply.revision_source = current_revision.map(ReplyRevision::Known);
        }
        Plan {
            transactions,
            reply,
            retry_on_conflict,
        }
    }
}

/// The verb's name, as listed in [`KindInfo::verbs`].
fn verb_name(verb: &Verb) -> &'static str {
    match verb {
        Verb::Create(_) => "create",
        Verb::Update(_) => "update",
        Verb::Patch(..) => "patch",
        Verb::Delete(_) => "delete",
        Verb::DeleteCollection { .. } => "deletecollection",
        Verb::Connect(_) => "connect",
    }
}

fn parse(value: &[u8]) -> Result<Value, Status> {
    serde_json::from_slice(value).map_err(|error| unreadable(&error))
}

fn unreadable(error: &serde_json::Error) -> Status {
    Status::internal(format!("a stored object cannot be read: {error}"))
}

fn check_size(bytes: usize, object_bytes_max: usize) -> Result<(), Status> {
    if bytes > object_bytes_max {
        return Err(Status::too_large(format!(
            "the object would take at least {bytes} bytes; the limit is {object_bytes_max}"
        )));
    }
    Ok(())
}

fn reply(code: u16, object: Bytes, revision_source: Option<ReplyRevision>) -> PlannedReply {
    PlannedReply {
        code,
        object,
        revision_source,
        warnings: Vec::new(),
        annotations: Annotations::new(),
    }
}
