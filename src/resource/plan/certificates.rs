//! Checks the permissions for certificates, like Kubernetes' certificate admission plug-ins. A request records its
//! sender. Approving a request, signing it, and publishing a trust bundle each need their own permission.

use serde_json::{Value, json};

use super::super::kinds::certificates::GROUP;
use super::super::request::Status;
use super::super::schema::json::{carry, filled_text, remove};
use super::Job;
use crate::resource::rbac::{Access, Policy};

/// The conditions that an approver sets. The third one, `Failed`, is set by the signer.
const DECISIONS: [&str; 2] = ["Approved", "Denied"];

/// Records the sender in a new certificate request, and checks the permission to publish a trust bundle.
pub(super) fn admit(job: &Job<'_>, object: &mut Value) -> Result<(), Status> {
    match job.kind.kind {
        "CertificateSigningRequest" => {
            let spec = &mut object["spec"];
            for field in ["extra", "uid"] {
                remove(spec, field);
            }
            spec["username"] = json!(job.request.user);
            spec["groups"] = json!(job.request.groups);
            Ok(())
        }
        "ClusterTrustBundle" => attests(job, object),
        // Signers trust the request's statements about the pod.
        "PodCertificateRequest" if job.limited_user().is_some() => {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let why = "only a pod's node and administrators may ask for the pod's certificate";
            Err(Status::forbidden(job.kind, name, why))
        }
        _ => Ok(()),
    }
}

/// Checks that the user may attest for the signer of a trust bundle.
pub(super) fn attests(job: &Job<'_>, bundle: &Value) -> Result<(), Status> {
    match filled_text(&bundle["spec"]["signerName"]) {
        Some(signer) if job.kind.kind == "ClusterTrustBundle" => {
            let name = bundle["metadata"]["name"].as_str().unwrap_or_default();
            may(job, name, "attest", signer)
        }
        _ => Ok(()),
    }
}

/// Checks a status that a signer writes. It must leave the approvers' decisions as they are.
pub(super) fn signs(job: &Job<'_>, stored: &Value, object: &mut Value) -> Result<(), Status> {
    let chain = match job.kind.kind {
        "CertificateSigningRequest" => "certificate",
        "PodCertificateRequest" => "certificateChain",
        _ => return Ok(()),
    };
    let signer = stored["spec"]["signerName"].as_str().unwrap_or_default();
    may(job, job.name()?, "sign", signer)?;
    if object["status"].is_null() {
        object["status"] = json!({});
    }
    let (before, now) = (&stored["status"], &mut object["status"]);
    if chain == "certificate" {
        keep_decisions(before, now);
        keeps(job, &before["conditions"], &now["conditions"], &["Failed"])?;
    }
    // An issued certificate never changes.
    if !before[chain].is_null() {
        carry(now, before, chain);
    }
    Ok(())
}

/// Keeps the stored `Approved` and `Denied` conditions, and takes all other conditions from the signer's status.
fn keep_decisions(before: &Value, now: &mut Value) {
    let is_decision = |one: &&Value| DECISIONS.iter().any(|kind| one["type"] == *kind);
    let all = |status: &Value| status["conditions"].as_array().cloned().unwrap_or_default();
    let (before, after) = (all(before), all(now));
    let decisions = before.iter().filter(is_decision);
    let others = after.iter().filter(|one| !is_decision(one));
    let conditions: Vec<Value> = decisions.chain(others).cloned().collect();
    if conditions.is_empty() {
        remove(now, "conditions");
    } else {
        now["conditions"] = conditions.into();
    }
}

/// Rejects a change that removes a condition of one of these types.
pub(super) fn keeps(
    job: &Job<'_>,
    before: &Value,
    now: &Value,
    types: &[&str],
) -> Result<(), Status> {
    let has = |conditions: &Value, kind: &str| {
        let mut conditions = conditions.as_array().into_iter().flatten();
        conditions.any(|one| one["type"] == kind)
    };
    let removed = |kind: &&&str| has(before, kind) && !has(now, kind);
    if let Some(kind) = types.iter().find(removed) {
        let why = format!("the condition {kind} may not be removed");
        return Err(Status::forbidden(job.kind, job.name()?, &why));
    }
    Ok(())
}

/// Checks that the user may use `verb` on this signer, or on all signers of its domain.
pub(super) fn may(job: &Job<'_>, name: &str, verb: &str, signer: &str) -> Result<(), Status> {
    let Some(user) = job.limited_user() else {
        return Ok(());
    };
    let policy = Policy::of(job.view);
    let domain = signer.split('/').next().unwrap_or_default();
    let all = format!("{domain}/*");
    let access = |name| Access::to(verb, GROUP, "signers", "").named(name);
    if [signer, &all]
        .iter()
        .any(|name| policy.allows(&user, &access(name)))
    {
        return Ok(());
    }
    let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
    Err(Status::forbidden(job.kind, name, &why))
}
