//! Checks the permissions for certificates, like Kubernetes' certificate admission plug-ins.
//!
//! A CertificateSigningRequest records the user who created it. Three actions each need their own permission: approving
//! a request, signing a request, and publishing a trust bundle.

use serde_json::{Value, json};

use super::super::kinds::certificates::GROUP;
use super::super::request::Status;
use super::super::schema::json::{copy_field, non_empty_str, remove};
use super::Context;
use crate::rbac::{Access, Policy};

/// The conditions that the approver of a CertificateSigningRequest sets. The signer sets the only other one, `Failed`.
const APPROVAL_CONDITIONS: [&str; 2] = ["Approved", "Denied"];

/// Handles a new object. In a CertificateSigningRequest, records the user who creates it. For a ClusterTrustBundle or a
/// PodCertificateRequest, checks that the user may create it.
pub(super) fn admit(ctx: &Context<'_>, object: &mut Value) -> Result<(), Status> {
    match ctx.kind.built_in_kind() {
        "CertificateSigningRequest" => {
            let sender = ctx.sender().info();
            for field in ["username", "uid", "groups", "extra"] {
                copy_field(&mut object["spec"], &sender, field);
            }
            Ok(())
        }
        "ClusterTrustBundle" => check_attest_permission(ctx, object),
        // Signers trust the pod details in a PodCertificateRequest, so ordinary users may not create one.
        "PodCertificateRequest" if ctx.unprivileged_user().is_some() => {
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
    if ctx.kind.built_in_kind() == "CertificateSigningRequest" {
        refuse_new_approval(ctx, &before["conditions"], &after["conditions"])?;
        keep_approval_conditions(before, after);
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

/// Rejects a signer's status that adds `Approved` or `Denied`.
fn refuse_new_approval(ctx: &Context<'_>, before: &Value, after: &Value) -> Result<(), Status> {
    let is_added = |name: &&str| has_condition(after, name) && !has_condition(before, name);
    let Some(name) = APPROVAL_CONDITIONS.into_iter().find(is_added) else {
        return Ok(());
    };
    let mut causes = crate::validate::Causes::default();
    let detail = format!("updates may not add a condition of type {name:?}; write it to /approval");
    causes.forbidden("status.conditions", &detail);
    Err(Status::invalid(ctx.kind, ctx.name()?, &causes))
}

/// Keeps the stored `Approved` and `Denied` conditions, and takes all other conditions from the signer's status.
fn keep_approval_conditions(before: &Value, after: &mut Value) {
    let is_approval = |condition: &&Value| {
        APPROVAL_CONDITIONS
            .iter()
            .any(|name| condition["type"] == *name)
    };
    let conditions_of =
        |status: &Value| status["conditions"].as_array().cloned().unwrap_or_default();
    let (old, new) = (conditions_of(before), conditions_of(after));
    let approval_conditions = old.iter().filter(is_approval);
    let other_conditions = new.iter().filter(|condition| !is_approval(condition));
    let conditions: Vec<Value> = approval_conditions
        .chain(other_conditions)
        .cloned()
        .collect();
    if conditions.is_empty() {
        remove(after, "conditions");
    } else {
        after["conditions"] = conditions.into();
    }
}

fn has_condition(conditions: &Value, type_name: &str) -> bool {
    let mut conditions = conditions.as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == type_name)
}

/// Rejects a change that removes a condition of one of these types.
pub(super) fn check_conditions_kept(
    ctx: &Context<'_>,
    before: &Value,
    after: &Value,
    types: &[&str],
) -> Result<(), Status> {
    let is_removed =
        |type_name: &&&str| has_condition(before, type_name) && !has_condition(after, type_name);
    if let Some(type_name) = types.iter().find(is_removed) {
        let mut causes = crate::validate::Causes::default();
        let detail = format!("updates may not remove a condition of type {type_name:?}");
        causes.forbidden("status.conditions", &detail);
        return Err(Status::invalid(ctx.kind, ctx.name()?, &causes));
    }
    Ok(())
}

/// Checks that the user has the RBAC permission `verb` for this signer, or for all signers of its domain
/// (`example.com/*`). `object_name` is only used in the error.
pub(super) fn check_signer_permission(
    ctx: &Context<'_>,
    object_name: &str,
    verb: &str,
    signer: &str,
) -> Result<(), Status> {
    let Some(user) = ctx.unprivileged_user() else {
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
    Err(Status::forbidden(ctx.kind, object_name, &why))
}
