//! Calls admission webhooks in the write path. Mutating webhooks run before validation. Validating webhooks run last,
//! when all other checks have passed.
//!
//! Planning does not wait for the network. It records each needed webhook call as a [`Question`]. The caller makes the
//! calls, and then plans the request again with the answers.
//!
//! Webhooks see the writes of every client, and the writes that controllers make for users
//! (`node/leader/controllers/writing.rs`). They do not see Kagero's internal writes, such as the status of pods and
//! nodes. Otherwise a webhook that hangs could block the status updates of all pods.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use kagero_store::{Revision, View};
use serde_json::{Value, json};

use super::change::Change;
use super::{Context, conversion, policies};
use crate::external_calls::Question;
use crate::grounds::Ground;
use crate::kinds::registry::{AnyKind, KindInfo};
use crate::limits::shorten_message;
use crate::patch;
use crate::rbac::User;
use crate::request::{INTERNAL_USER_PREFIX, PatchType, Request, Status, Verb};
use crate::schema::json::{memory_bytes, non_empty_str, remove};
use crate::webhook::matching::Target;
use crate::webhook::{
    GROUP as ADMISSION_GROUP, Hook, HookKind, Verdict, all_hooks, any_hook_matches, conditions,
    policy,
};

/// The error message for a write that was planned without the webhook responses that it needs.
const NOT_CALLED_YET: &str = "an admission webhook must be asked about this first; try again";
/// The maximum number of warnings that policies and webhooks add to one request. An HTTP response cannot carry more.
const WARNINGS_MAX: usize = 32;
/// The user names of Kubernetes' own controllers start with this prefix. Kagero's controllers appear to admission under
/// such names, because admission policies often exempt these users.
const CONTROLLER_USER_PREFIX: &str = "system:serviceaccount:kube-system:";
/// The groups of Kubernetes' own controllers.
const CONTROLLER_GROUPS: [&str; 3] = [
    "system:serviceaccounts",
    "system:serviceaccounts:kube-system",
    "system:authenticated",
];

/// The maximum memory of all copies that one plan makes for webhooks, in bytes. Each webhook gets its own copy of each
/// object. Copying this many bytes takes a few seconds.
const COPIED_BYTES_MAX: usize = 1 << 30;
/// The maximum memory of a plan's unanswered questions, in bytes. When the limit is reached, the remaining webhooks are
/// called only after these questions have been answered.
const PENDING_BYTES_MAX: usize = 64 << 20;
/// The estimated memory of a question without its objects and its CA bundle, in bytes.
const QUESTION_BYTES: usize = 8 << 10;

/// Counts the memory of the copies that one plan makes for webhooks, in bytes.
#[derive(Default)]
pub(super) struct CopiedBytes {
    total: Cell<usize>,
    /// The part of `total` that is in questions without an answer.
    pending: Cell<usize>,
}

impl Status {
    /// 429: the write needs webhook responses that it does not have yet. Nothing was written.
    pub(super) fn awaiting_webhook() -> Self {
        Self::too_many_requests(NOT_CALLED_YET, 1).because(Ground::AwaitingWebhook)
    }

    /// Whether a write was planned without the webhook responses that it needs.
    pub fn is_awaiting_webhook(&self) -> bool {
        self.ground() == Some(Ground::AwaitingWebhook)
    }
}

/// Whether a request may need webhook calls. The webhooks' label selectors and the object's name are not checked
/// here, so the request may need no call in the end.
pub fn may_need_webhooks(view: &View, request: &Request) -> bool {
    let resource = &request.resource;
    let kind = AnyKind::find(view, &resource.group, &resource.version, &resource.plural);
    let Some(kind) = kind else { return false };
    if let AnyKind::Custom(custom) = &kind
        && custom.has_conversion_webhook()
        && !request.is_internal()
    {
        return true;
    }
    if resource.group == ADMISSION_GROUP {
        return false;
    }
    let kind = kind.info();
    // A controller's request or a connection goes through admission only if this function returns true. So also return
    // true if admission policies apply to it. For a client's write, planning always applies the policies.
    if request.is_internal() || matches!(request.verb, Verb::Connect(_)) {
        return matches_any_rule(view, request, &kind);
    }
    targets(request, &kind).any(|target| has_matching_hook(view, &target))
}

/// Whether the rules of any webhook or admission policy match a request.
fn matches_any_rule(view: &View, request: &Request, kind: &KindInfo<'_>) -> bool {
    targets(request, kind).any(|target| {
        let has_policy = |is_mutating| policy::any_policy_matches(view, is_mutating, &target);
        [true, false].into_iter().any(has_policy) || has_matching_hook(view, &target)
    })
}

fn has_matching_hook(view: &View, target: &Target<'_>) -> bool {
    let mut hook_kinds = [HookKind::Mutating, HookKind::Validating].into_iter();
    hook_kinds.any(|hook_kind| any_hook_matches(view, hook_kind, target))
}

/// A target for each operation that a request may turn out to be.
fn targets<'a>(request: &'a Request, kind: &'a KindInfo<'a>) -> impl Iterator<Item = Target<'a>> {
    operations(request, kind)
        .iter()
        .map(move |operation| Target {
            operation,
            kind,
            subresource: request.subresource.as_deref().unwrap_or_default(),
            name: None,
        })
}

/// The admission operations that a request may turn out to be. A patch or a PUT may also create the object.
fn operations(request: &Request, kind: &KindInfo<'_>) -> &'static [&'static str] {
    match &request.verb {
        Verb::Create(_) => &["CREATE"],
        Verb::Update(_) if !kind.rules.creates_on_update => &["UPDATE"],
        Verb::Update(_) | Verb::Patch(..) => &["UPDATE", "CREATE"],
        Verb::Delete(_) | Verb::DeleteCollection { .. } => &["DELETE"],
        Verb::Connect(_) => &["CONNECT"],
    }
}

/// Lets the mutating policies and then the mutating webhooks change an object, one after the other. `normalize` is
/// called on the result of each patch; callers use it to decode the result and apply defaults.
pub(super) fn mutate(
    ctx: &Context<'_>,
    object: Value,
    before: &Value,
    normalize: &mut dyn FnMut(Value) -> Result<Value, Status>,
) -> Result<Value, Status> {
    if !may_mutate(ctx, &object, before) {
        return Ok(object);
    }
    let Some(revision) = ctx.stored_revision(Change::of(&object, before)) else {
        return run_mutations(ctx, object, before, normalize);
    };
    let [object, before] = [object, before.clone()].map(|it| with_revision(it, revision));
    let mut object = run_mutations(ctx, object, &before, &mut |patched| {
        Ok(with_revision(normalize(patched)?, revision))
    })?;
    remove(&mut object["metadata"], "resourceVersion");
    Ok(object)
}

/// Whether a mutating webhook or policy has a rule for this change. `before` is null for a new object.
pub(super) fn may_mutate(ctx: &Context<'_>, object: &Value, before: &Value) -> bool {
    ctx.has_matching_rule(HookKind::Mutating, Change::of(object, before))
}

/// The planner keeps an object apart from its revision, but admission sees both as a client does. Null stays null.
fn with_revision(mut object: Value, revision: Revision) -> Value {
    if !object.is_null() {
        object["metadata"]["resourceVersion"] = revision.to_string().into();
    }
    object
}

fn run_mutations(
    ctx: &Context<'_>,
    mut object: Value,
    before: &Value,
    normalize: &mut dyn FnMut(Value) -> Result<Value, Status>,
) -> Result<Value, Status> {
    let is_reinvocation = false;
    object = policies::mutate(ctx, object, before, is_reinvocation, normalize)?;
    let hooks = ctx.hooks(HookKind::Mutating, Change::of(&object, before));
    if hooks.is_empty() {
        return Ok(object);
    }
    // The object as it was before the first change by a webhook.
    let mut original = None;
    // `reinvocable` has the indexes of the called webhooks that want a second call if a later one changes the object.
    let (mut reinvocable, mut to_reinvoke) = (Vec::new(), BTreeSet::<usize>::new());
    // Calls one webhook. Returns whether it was called, and whether it changed the object.
    let mut call_webhook = |hook: &Hook| {
        let (patch, version) = match ctx.call_state(hook, Change::of(&object, before))? {
            CallState::NotMatched => return Ok((false, false)),
            CallState::Pending => return Err(Status::awaiting_webhook()),
            CallState::Responded(Verdict::Denied(status), _) => return Err(status),
            CallState::Responded(Verdict::Allowed { patch: None, .. }, _) => {
                return Ok((true, false));
            }
            CallState::Responded(
                Verdict::Allowed {
                    patch: Some(patch), ..
                },
                version,
            ) => (patch, version),
        };
        let converted = ctx.convert_to(&object, &version)?;
        let patched = patch::apply(None, &converted, PatchType::Json, &patch).map_err(|why| {
            let name = &hook.name;
            Status::internal(format!(
                "admission webhook {name:?} sent a bad patch: {why}"
            ))
            .because(Ground::WebhookFailed)
        })?;
        let normalized = normalize(ctx.convert_to(&patched, ctx.kind.version)?)?;
        let has_changed = normalized != object;
        if has_changed {
            let replaced = std::mem::replace(&mut object, normalized);
            original.get_or_insert(replaced);
        }
        Ok((true, has_changed))
    };
    for (index, hook) in hooks.iter().enumerate() {
        let (was_called, has_changed) = call_webhook(hook)?;
        if has_changed {
            to_reinvoke.extend(&reinvocable);
        }
        if was_called && hook.is_reinvocable {
            reinvocable.push(index);
        }
    }
    for index in to_reinvoke {
        call_webhook(&hooks[index])?;
    }
    // If the webhooks have changed the object, rerun those policies that ask for reinvocation.
    if original.is_some_and(|original| original != object) {
        let is_reinvocation = true;
        object = policies::mutate(ctx, object, before, is_reinvocation, normalize)?;
    }
    Ok(object)
}

/// Runs the validating webhooks on an object in its final form.
pub(super) fn validate(ctx: &Context<'_>, object: &Value, before: &Value) -> Result<(), Status> {
    run_webhooks(ctx, HookKind::Validating, Change::of(object, before))
}

/// Runs all webhooks on a deletion.
pub(super) fn admit_delete(ctx: &Context<'_>, object: &Value) -> Result<(), Status> {
    let change = Change::of(&Value::Null, object);
    run_webhooks(ctx, HookKind::Mutating, change)?;
    run_webhooks(ctx, HookKind::Validating, change)
}

/// Runs all webhooks on a CONNECT request, such as `exec`. `options` are the request's options.
pub(super) fn admit_connect(ctx: &Context<'_>, options: &Value) -> Result<(), Status> {
    let change = Change {
        operation: "CONNECT",
        name: ctx.name()?,
        object: options,
        before: &Value::Null,
    };
    run_webhooks(ctx, HookKind::Mutating, change)?;
    run_webhooks(ctx, HookKind::Validating, change)
}

/// Runs the mutating and validating webhooks on an object that is sent to a subresource.
pub(super) fn admit_subresource(
    ctx: &Context<'_>,
    object: Value,
    before: &Value,
    normalize: &mut dyn FnMut(Value) -> Result<Value, Status>,
) -> Result<Value, Status> {
    let object = mutate(ctx, object, before, normalize)?;
    validate(ctx, &object, before)?;
    Ok(object)
}

/// Runs either the mutating or the validating webhooks, without applying patches. All calls are made in parallel, so
/// the slowest webhook determines the duration.
fn run_webhooks(ctx: &Context<'_>, hook_kind: HookKind, change: Change<'_>) -> Result<(), Status> {
    if !ctx.has_matching_rule(hook_kind, change) {
        return Ok(());
    }
    let revised = ctx.stored_revision(change).map(|revision| {
        [change.object, change.before].map(|it| with_revision(it.clone(), revision))
    });
    let change = match &revised {
        Some([object, before]) => Change::of(object, before),
        None => change,
    };
    if hook_kind == HookKind::Validating {
        policies::validate(ctx, change)?;
    }
    for hook in ctx.hooks(hook_kind, change) {
        if let CallState::Responded(Verdict::Denied(status), _) = ctx.call_state(&hook, change)? {
            ctx.questions.borrow_mut().clear();
            return Err(status);
        }
    }
    Ok(())
}

/// The state of a webhook call.
enum CallState {
    /// The webhook does not match the request.
    NotMatched,
    /// The webhook must be called, and its response is not available yet.
    Pending,
    /// The webhook has responded or timed out. The string is the API version of the object sent to the webhook.
    Responded(Verdict, String),
}

impl Context<'_> {
    /// Whether webhooks and policies see the request.
    pub(super) fn is_subject_to_admission(&self) -> bool {
        !self.request.is_internal() || self.request.options.webhook_answers.is_some()
    }

    /// Adds a warning for the client, unless the request already has [`WARNINGS_MAX`] warnings.
    pub(super) fn warn(&self, text: String) {
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < WARNINGS_MAX {
            warnings.push(shorten_message(text));
        }
    }

    /// The subresource that webhook rules are matched against. Internal writes to a CustomResourceDefinition count as
    /// writes to `status`, as in Kubernetes. So a webhook for CustomResourceDefinitions cannot stop Kagero from
    /// removing their finalizer.
    fn subresource(&self) -> &str {
        let counts_as_status =
            self.request.is_internal() && self.kind.built_in_kind() == "CustomResourceDefinition";
        let requested = self.request.subresource.as_deref();
        requested.unwrap_or(if counts_as_status { "status" } else { "" })
    }

    /// The properties of a change that webhook rules are matched against.
    pub(super) fn target<'a>(&'a self, change: Change<'a>) -> Target<'a> {
        Target {
            operation: change.operation,
            kind: self.kind,
            subresource: self.subresource(),
            name: Some(change.name),
        }
    }

    /// Whether the request is subject to admission, and a rule of a policy or webhook of this kind matches the change.
    fn has_matching_rule(&self, hook_kind: HookKind, change: Change<'_>) -> bool {
        let (target, is_mutating) = (self.target(change), hook_kind == HookKind::Mutating);
        self.is_subject_to_admission()
            && self.kind.group != ADMISSION_GROUP
            && (policy::any_policy_matches(self.view, is_mutating, &target)
                || any_hook_matches(self.view, hook_kind, &target))
    }

    /// The revision of the object that the change replaces or deletes.
    fn stored_revision(&self, change: Change<'_>) -> Option<Revision> {
        let name = change.before["metadata"]["name"].as_str()?;
        let record = self.view.get(&self.kind.key(self.namespace(), name))?;
        Some(record.mod_revision)
    }

    /// All mutating or all validating webhooks. Empty if no rule matches the change.
    fn hooks(&self, hook_kind: HookKind, change: Change<'_>) -> Vec<Arc<Hook>> {
        if !any_hook_matches(self.view, hook_kind, &self.target(change)) {
            return Vec::new();
        }
        all_hooks(self.view, hook_kind)
    }

    /// Checks whether the webhook matches the change. If it does, returns its response or records that it must be
    /// called.
    fn call_state(&self, hook: &Hook, change: Change<'_>) -> Result<CallState, Status> {
        let target = self.target(change);
        let Some(version) = hook.matching.matched_version(&target) else {
            return Ok(CallState::NotMatched);
        };
        let labels = self.namespace_labels(change)?;
        let is_selected = hook.matching.selects_namespace(labels)
            && hook.matching.selects_object([change.object, change.before]);
        if !is_selected {
            return Ok(CallState::NotMatched);
        }
        let bytes = self.add_copied_bytes(hook, change)?;
        if self.webhook_copies.pending.get() >= PENDING_BYTES_MAX {
            return Ok(CallState::Pending);
        }
        let version = if self.kind.rules.custom.is_some() {
            version
        } else {
            self.kind.version
        };
        let mut admission_request = self.attributes(change, version);
        let object = self.convert_to(change.object, version)?;
        let before = self.convert_to(change.before, version)?;
        let variables =
            conditions::variables(&object, &before, &admission_request, self.authorizer());
        match conditions::all_hold(&hook.conditions, &variables, &self.cel_budget) {
            Ok(true) => {}
            Ok(false) => return Ok(CallState::NotMatched),
            Err(why) => {
                let failed = Verdict::for_failed_call(hook, &why);
                return Ok(CallState::Responded(failed, version.to_owned()));
            }
        }
        drop(variables);
        if self.request.options.dry_run && !hook.supports_dry_run {
            let name = &hook.name;
            let why = format!("admission webhook {name:?} does not support dry run");
            return Err(Status::bad_request(why));
        }
        admission_request["object"] = object;
        admission_request["oldObject"] = before;
        let state = self.lookup_response(hook, admission_request, version);
        if matches!(state, CallState::Pending) {
            self.webhook_copies
                .pending
                .set(self.webhook_copies.pending.get() + bytes);
        }
        Ok(state)
    }

    /// Adds the memory of one webhook's copy of the change to the total, and returns that memory in bytes. Fails if the
    /// total exceeds [`COPIED_BYTES_MAX`].
    fn add_copied_bytes(&self, hook: &Hook, change: Change<'_>) -> Result<usize, Status> {
        let object_bytes = memory_bytes(change.object) + memory_bytes(change.before);
        let bytes =
            QUESTION_BYTES + object_bytes + hook.server.ca_bundle.len() + hook.server.url().len();
        let total = self.webhook_copies.total.get() + bytes;
        self.webhook_copies.total.set(total);
        if total > COPIED_BYTES_MAX {
            self.questions.borrow_mut().clear();
            return Err(Status::too_large(format!(
                "the copies of this request's objects for all admission webhooks would take more than \
                 {COPIED_BYTES_MAX} bytes; use fewer webhooks, or write fewer or smaller objects"
            )));
        }
        Ok(bytes)
    }

    /// Returns the webhook's response if it has already arrived. Otherwise records in `self.questions` that the webhook
    /// must be called, and returns `Pending`.
    fn lookup_response(
        &self,
        hook: &Hook,
        mut admission_request: Value,
        version: &str,
    ) -> CallState {
        let Some(answers) = &self.request.options.webhook_answers else {
            self.needs_webhook_call.set(true);
            return CallState::Pending;
        };
        let (id, uid) = answers.question_id_and_uid(&hook.id, &admission_request);
        if let Some(answer) = answers.answer(id) {
            let review = answer.as_ref().as_ref().ok();
            let annotations =
                review.and_then(|review| review["response"]["auditAnnotations"].as_object());
            for (key, text) in annotations.into_iter().flatten() {
                let key = format!("{}/{key}", hook.name);
                let mut notes = self.audit_notes.borrow_mut();
                notes.add(key, text.as_str().unwrap_or_default());
            }
            let verdict = Verdict::read(hook, &uid, &answer);
            if let Verdict::Allowed { warnings, .. } = &verdict {
                for warning in warnings {
                    self.warn(warning.clone());
                }
            }
            return CallState::Responded(verdict, version.to_owned());
        }
        admission_request["uid"] = uid.into();
        self.questions.borrow_mut().push(Question {
            id,
            server: hook.server.clone(),
            body: json!({
                "apiVersion": format!("admission.k8s.io/{}", hook.review_version),
                "kind": "AdmissionReview",
                "request": admission_request,
            }),
            timeout_seconds: hook.timeout_seconds,
        });
        CallState::Pending
    }

    /// Converts a custom object to the given API version. Built-in kinds are not converted.
    fn convert_to(&self, object: &Value, version: &str) -> Result<Value, Status> {
        if self.kind.rules.custom.is_none() || object["kind"] != self.kind.kind {
            return Ok(object.clone());
        }
        let api_version = format!("{}/{version}", self.kind.group);
        conversion::convert(self, object.clone(), &api_version)
    }

    /// The attributes of a request, without the new and the old object. Webhooks get the attributes as the fields of
    /// `AdmissionRequest`. CEL expressions get them as the variable `request`.
    pub(super) fn attributes(&self, change: Change<'_>, version: &str) -> Value {
        let (kind_info, request) = (self.kind, self.request);
        let object = if change.object.is_null() {
            change.before
        } else {
            change.object
        };
        let api_version = non_empty_str(&object["apiVersion"]).unwrap_or_default();
        let (group, object_version) = api_version.split_once('/').unwrap_or(("", api_version));
        let is_main_resource = (group, object_version) == (kind_info.group, kind_info.version);
        let kind =
            |version: &str| json!({"group": group, "version": version, "kind": object["kind"]});
        let resource = |version: &str| json!({"group": kind_info.group, "version": version, "resource": kind_info.plural});
        let mut attributes = json!({
            "kind": kind(if is_main_resource { version } else { object_version }),
            "resource": resource(version),
            "requestKind": kind(object_version),
            "requestResource": resource(kind_info.version),
            "name": change.name,
            "operation": change.operation,
            "userInfo": self.user_info(),
            "dryRun": request.options.dry_run,
        });
        if let Some(namespace) = &request.namespace {
            attributes["namespace"] = json!(namespace);
        } else if kind_info.built_in_kind() == "Namespace" {
            attributes["namespace"] = json!(change.name);
        }
        if let Some(subresource) = &request.subresource {
            attributes["subResource"] = json!(subresource);
            attributes["requestSubResource"] = json!(subresource);
        }
        let options_kind = match &request.verb {
            Verb::Create(_) => "CreateOptions",
            Verb::Update(_) if change.before.is_null() => "CreateOptions",
            Verb::Update(_) => "UpdateOptions",
            Verb::Patch(..) => "PatchOptions",
            Verb::Delete(_) | Verb::DeleteCollection { .. } => "DeleteOptions",
            Verb::Connect(_) => return attributes,
        };
        attributes["options"] = json!({"apiVersion": "meta.k8s.io/v1", "kind": options_kind});
        let manager = &request.options.field_manager;
        if !manager.is_empty() && options_kind != "DeleteOptions" {
            attributes["options"]["fieldManager"] = json!(manager);
        }
        attributes
    }

    /// The user who sent the request.
    pub(super) fn sender(&self) -> User {
        let request = self.request;
        self.sender.cloned().unwrap_or_else(|| User {
            name: request.user.clone(),
            groups: request.groups.clone(),
            ..User::default()
        })
    }

    /// The sender as admission sees it. Kagero's controllers appear under the names of Kubernetes' controllers.
    fn user_info(&self) -> Value {
        match self.request.user.strip_prefix(INTERNAL_USER_PREFIX) {
            Some(name) => {
                json!({"username": format!("{CONTROLLER_USER_PREFIX}{name}"), "groups": CONTROLLER_GROUPS})
            }
            None => self.sender().info(),
        }
    }
}
