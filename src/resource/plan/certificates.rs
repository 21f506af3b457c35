//! Checks the permissions for certificates, like Kubernetes' certificate admission plug-ins.
//!
//! A CertificateSigningRequest records the user who created it. Three actions each need their own permission: approving
//! a request, signing a request, and publishing a trust bundle.

use serde_json::{Value, json};

use super::super::kinds::certificates::GROUP;
use super::super::request::Status;
use super::super::schema::json::{copy_field, non_empty_str, remove};
use super::Context;
use crate::resource::rbac::{Access, Policy};

/// The types of conditions that an approver sets. The only other type, `Failed`, is set by the signer.
const DECISIONS: [&str; 2] = ["Approved", "Denied"];

/// Records the sender in a new certificate request, and checks the permission to publish a trust bundle.
pub(super) fn admit(ctx: &Context<'_>, object: &mut Value) -> Result<(), Status> {
    match ctx.kind.built_in_kind() {
        "CertificateSigningRequest" => {
            let spec = &mut object["spec"];
            for field in ["extra", "uid"] {
                remove(spec, field);
            }
            spec["username"] = json!(ctx.request.user);
            spec["groups"] = json!(ctx.request.groups);
            Ok(())
        }
        "ClusterTrustBundle" => check_attest_permission(ctx, object),
        // Signers trust what the request says about the pod, so ordinary users may not create such a request.
        "PodCertificateRequest" if ctx.limited_user().is_some() => {
            let name = object["metadata"]["name"].as_str().unwrap_or_default();
            let why = "only a pod's node and administrators may ask for the pod's certificate";
            Err(Status::forbidden(ctx.kind, name, why))
        }
        _ => Ok(()),
    }
}

/// Checks that the user may publish a trust bundle for the bundle's signer. This needs the verb `attest` on the signer.
pub(super) fn check_attest_permission(ctx: &Context<'_>, bundle: &Value) -> Result<(), Status> {
    match non_empty_str(&bundle["spec"]["signerName"]) {
        Some(signer) if ctx.kind.built_in_kind() == "ClusterTrustBundle" => {
            let name = bundle["metadata"]["name"].as_str().unwrap_or_default();
            check_signer_permission(ctx, name, "attest", signer)
        }
        _ => Ok(()),
    }
}

/// Checks a status that a signer writes. The signer cannot change the conditions `Approved` and `Denied`.
pub(super) fn check_signer_status(
    ctx: &Context<'_>,
    stored: &Value,
    object: &mut Value,
) -> Result<(), Status> {
    let certificate_field = match ctx.kind.built_in_kind() {
        "CertificateSigningRequest" => "certificate",
        "PodCertificateRequest" => "certificateChain",
        _ => return Ok(()),
    };
    let signer = stored["spec"]["signerName"].as_str().unwrap_or_default();
    check_signer_permission(ctx, ctx.name()?, "sign", signer)?;
    if object["status"].is_null() {
        object["status"] = json!({});
    }
    let (before, after) = (&stored["status"], &mut object["status"]);
    if certificate_field == "certificate" {
        keep_decisions(before, after);
        check_conditions_kept(
            ctx,
            &before["conditions"],
            &after["conditions"],
            &["Failed"],
        )?;
    }
    // An issued certificate never changes.
    if !before[certificate_field].is_null() {
        copy_field(after, before, certificate_field);
    }
    Ok(())
}

/// Keeps the stored `Approved` and `Denied` conditions, and takes all other conditions from the signer's status.
fn keep_decisions(before: &Value, after: &mut Value) {
    let is_decision = |condition: &&Value| DECISIONS.iter().any(|kind| condition["type"] == *kind);
    let conditions_of =
        |status: &Value| status["conditions"].as_array().cloned().unwrap_or_default();
    let (old, new) = (conditions_of(before), conditions_of(after));
    let decisions = old.iter().filter(is_decision);
    let others = new.iter().filter(|condition| !is_decision(condition));
    let conditions: Vec<Value> = decisions.chain(others).cloned().collect();
    if conditions.is_empty() {
        remove(after, "conditions");
    } else {
        after["conditions"] = conditions.into();
    }
}

/// Rejects a change that removes a condition of one of these types.
pub(super) fn check_conditions_kept(
    ctx: &Context<'_>,
    before: &Value,
    after: &Value,
    types: &[&str],
) -> Result<(), Status> {
    let has_condition = |conditions: &Value, kind: &str| {
        let mut conditions = conditions.as_array().into_iter().flatten();
        conditions.any(|condition| condition["type"] == kind)
    };
    let is_removed = |kind: &&&str| has_condition(before, kind) && !has_condition(after, kind);
    if let Some(kind) = types.iter().find(is_removed) {
        let why = format!("the condition {kind} may not be removed");
        return Err(Status::forbidden(ctx.kind, ctx.name()?, &why));
    }
    Ok(())
}

/// Checks that the user may use `verb` on this signer, or on all signers of its domain.
pub(super) fn check_signer_permission(
    ctx: &Context<'_>,
    name: &str,
    verb: &str,
    signer: &str,
) -> Result<(), Status> {
    let Some(user) = ctx.limited_user() else {
        return Ok(());
    };
    let policy = Policy::in_namespace(ctx.view, "");
    let domain = signer.split('/').next().unwrap_or_default();
    let wildcard = format!("{domain}/*");
    let access = |name| Access::to(verb, GROUP, "signers", "").named(name);
    if [signer, &wildcard]
        .iter()
        .any(|name| policy.allows(&user, &access(name)))
    {
        return Ok(());
    }
    let why = format!("user not permitted to {verb} requests with signerName {signer:?}");
    Err(Status::forbidden(ctx.kind, name, &why))
}
