//! Writes one object: of a set by server-side apply, of a plain folder by a merge.

use std::time::Duration;

use kagero_resource::request::MANIFESTS_USER;
use kagero_resource::{PatchType, Reply, Request, ResourceName, Status, Verb, Writer};
use kagero_trust::ClusterSecret;
use serde_json::Value;

use crate::annotations::Hook;
use crate::api::{Api, Written, delete, deletion_by_uid, take, text};
use crate::report::Action;
use crate::set::account_uid;
use crate::target::Target;

/// The pauses outlast an election, and another member's delay in serving a new kind.
const IN_A_PASS: Patience = Patience {
    delays_ms: &[50, 200, 750, 2_000],
    may_pass: |status| matches!(status.code, 429 | 503) || status.is_not_served(),
};
/// No later pass makes up for a failure, and a new cluster may still lack its default namespaces.
const ONCE: Patience = Patience {
    delays_ms: &[500; 19],
    may_pass: |status| matches!(status.code, 404 | 409 | 429 | 500 | 503 | 504),
};

/// What [`merge`] has done.
#[derive(Debug, PartialEq, Eq)]
pub enum Merged {
    /// The object is written, with these warnings.
    Written(Vec<String>),
    /// The object is a hook that must not run, for this reason.
    Skipped(String),
}

/// Creates an object, or merges it into the existing one (RFC 7386). It joins no set, so it is neither checked first nor
/// ever pruned. `submit` must be a member's, because the writer is one of Kagero's own users.
pub async fn merge(
    submit: impl AsyncFn(Request) -> Result<Reply, Status>,
    resource: &ResourceName,
    namespace: &str,
    object: &Value,
    secret: Option<&ClusterSecret>,
) -> Result<Merged, Status> {
    let mut warnings = match Hook::of(object) {
        Some(Hook::Skipped(why)) => return Ok(Merged::Skipped(why)),
        Some(Hook::Applied(warning)) => vec![warning],
        None => Vec::new(),
    };
    let creation = creation(resource, namespace, object.clone(), secret);
    let attempt = async || match submit(creation.clone()).await {
        Err(status) if status.reason == "AlreadyExists" => {
            let patch = Request {
                name: Some(text(&object["metadata"]["name"]).to_owned()),
                verb: Verb::Patch(PatchType::Merge, object.clone()),
                ..creation.clone()
            };
            submit(patch).await
        }
        result => result,
    };
    warnings.extend(ONCE.repeat(attempt).await?.warnings);
    Ok(Merged::Written(warnings))
}

pub(crate) async fn write(
    api: &dyn Api,
    target: &Target<'_>,
    action: Action,
) -> Result<Written, Status> {
    let send = async |request: Request| {
        IN_A_PASS
            .repeat(async || api.write(request.clone()).await)
            .await
    };
    if let (Action::Replaced, Some(uid)) = (action, &target.live_uid) {
        delete(api, target.request(deletion_by_uid(uid))).await?;
    }
    // A controller may be faster with the account `default`.
    if let Some(creation) = target.account_creation()
        && let Err(status) = send(creation).await
        && status.reason != "AlreadyExists"
    {
        return Err(status);
    }
    if let Some(switch) = target.strategy_switch() {
        send(switch).await?;
    }
    let written = send(target.application()).await?;
    if let Some(takeover) = target.takeover(&written.object) {
        send(takeover).await?;
    }
    Ok(written)
}

/// A creation by the only user who may choose UIDs. A ServiceAccount gets its [`account_uid`].
pub(crate) fn creation(
    resource: &ResourceName,
    namespace: &str,
    mut object: Value,
    secret: Option<&ClusterSecret>,
) -> Request {
    let metadata = &mut object["metadata"];
    take(metadata, "uid");
    let is_account = resource.group.is_empty() && resource.plural == "serviceaccounts";
    if let Some(secret) = secret.filter(|_| is_account) {
        metadata["uid"] = account_uid(secret, namespace, text(&metadata["name"])).into();
    }
    let user = MANIFESTS_USER;
    Writer { user }.create(resource.clone(), namespace, object)
}

/// After which errors and pauses a write is repeated.
struct Patience {
    delays_ms: &'static [u64],
    may_pass: fn(&Status) -> bool,
}

impl Patience {
    async fn repeat<T>(&self, attempt: impl AsyncFn() -> Result<T, Status>) -> Result<T, Status> {
        for delay_ms in self.delays_ms {
            match attempt().await {
                Err(status) if (self.may_pass)(&status) => {
                    tokio::time::sleep(Duration::from_millis(*delay_ms)).await;
                }
                result => return result,
            }
        }
        attempt().await
    }
}
