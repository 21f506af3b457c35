//! Builds the message of a 403 response. The message starts with the same sentence as in Kubernetes, because programs
//! search for that sentence. The message ends with a kubectl command that would grant the missing permission.

use std::fmt::Write;

use serde_json::json;

use super::{Access, Policy, SERVICE_ACCOUNT_PREFIX, Target, User};
use crate::Status;

/// The roles that every cluster has, from the fewest permissions to the most. `cluster-admin` is never proposed,
/// because it grants far more than the request needs.
const DEFAULT_ROLES: [&str; 3] = ["view", "edit", "admin"];

impl Policy {
    /// The error for a user who is not allowed this access.
    pub fn refusal(&self, user: &User, access: &Access<'_>) -> Status {
        let (verb, user_name) = (access.verb, &user.name);
        let fix_command = self.fix_command(user, access);
        let (message_head, details) = match access.target {
            Target::Path(path) => (
                format!("forbidden: User {user_name:?} cannot {verb} path {path:?}"),
                json!({}),
            ),
            Target::Resource {
                group,
                resource,
                subresource,
                namespace,
                name,
            } => {
                let group_resource = qualified_resource(resource, group, "");
                let full_resource = qualified_resource(resource, "", subresource);
                let location = match namespace {
                    "" => "at the cluster scope".to_owned(),
                    namespace => format!("in the namespace {namespace:?}"),
                };
                let name_text = if name.is_empty() {
                    String::new()
                } else {
                    format!(" {name:?}")
                };
                let message_head = format!(
                    "{group_resource}{name_text} is forbidden: User {user_name:?} cannot {verb} resource {full_resource:?} in API group {group:?} {location}"
                );
                let mut details = json!({"kind": resource});
                for (field, value) in [("group", group), ("name", name)] {
                    if !value.is_empty() {
                        details[field] = value.into();
                    }
                }
                (message_head, details)
            }
        };
        let mut status = Status::new(
            403,
            "Forbidden",
            format!("{message_head}. To allow it: {fix_command}"),
        );
        status.details = details.to_string();
        status
    }

    /// The first of [`DEFAULT_ROLES`] that allows the access.
    fn first_default_role_allowing(&self, access: &Access<'_>) -> Option<&'static str> {
        DEFAULT_ROLES.into_iter().find(|role| {
            let rules = self.roles.get(&super::ObjectKey::new("", *role));
            rules.is_some_and(|rules| rules.iter().any(|rule| rule.allows(access)))
        })
    }

    /// A command with which an administrator can allow the access. The command binds the first of [`DEFAULT_ROLES`]
    /// that allows the access. If none does, or the access is to Secrets, the command creates and binds a new role for
    /// just this access.
    fn fix_command(&self, user: &User, access: &Access<'_>) -> String {
        let namespace = access.namespace();
        let subject_flag = subject_flag(&user.name);
        let default_role = self.first_default_role_allowing(access);
        // The user's name becomes part of the names of the new objects, which must not contain `/` or `%`.
        let user_name = user.name.strip_prefix(SERVICE_ACCOUNT_PREFIX);
        let user_name = user_name.unwrap_or(&user.name).replace(['/', '%'], "-");
        let namespace_flag = match namespace {
            "" => String::new(),
            namespace => format!(" -n {}", shell_quote(namespace)),
        };
        // A user who may impersonate everyone may also impersonate an administrator. So propose a role that allows only
        // the requested name.
        let is_impersonation = access.verb == "impersonate";
        // The first default role that may read Secrets is `edit`, which may also run pods and change most objects. So
        // propose a new, narrow role instead.
        let is_secret_access = targets_secrets(access);
        if let Some(role) = default_role.filter(|_| !is_impersonation && !is_secret_access) {
            let name = shell_quote(&format!("{user_name}-{role}"));
            return match namespace {
                "" => format!(
                    "kubectl create clusterrolebinding {name} --clusterrole={role} {subject_flag}"
                ),
                _ => format!(
                    "kubectl create rolebinding {name}{namespace_flag} --clusterrole={role} {subject_flag}"
                ),
            };
        }
        let verb = shell_quote(access.verb);
        let (target_flag, target_name) = match access.target {
            Target::Path(path) => {
                let target_flag = format!("--non-resource-url={}", shell_quote(path));
                (target_flag, path.trim_start_matches('/').to_owned())
            }
            Target::Resource {
                group,
                resource,
                subresource,
                name,
                ..
            } => {
                let target_name = qualified_resource(resource, group, subresource);
                let target_flag = format!("--resource={}", shell_quote(&target_name));
                // A rule with `resourceNames` never allows a create request.
                if is_impersonation
                    || is_secret_access && !name.is_empty() && access.verb != "create"
                {
                    let flags = format!("{target_flag} --resource-name={}", shell_quote(name));
                    (flags, format!("{target_name}-{name}"))
                } else {
                    (target_flag, target_name)
                }
            }
        };
        // Each permission gets its own role name. Otherwise a second command for the same user would fail, because the
        // role already exists.
        let name = format!("{user_name}-{}-{target_name}", access.verb);
        let name = shell_quote(&name.replace(['/', '%'], "-"));
        let kind_prefix = if namespace.is_empty() { "cluster" } else { "" };
        let mut fix_command = format!(
            "kubectl create {kind_prefix}role {name}{namespace_flag} --verb={verb} {target_flag}"
        );
        let _ = write!(
            fix_command,
            " && kubectl create {kind_prefix}rolebinding {name}{namespace_flag} --{kind_prefix}role={name} {subject_flag}"
        );
        fix_command
    }
}

fn targets_secrets(access: &Access<'_>) -> bool {
    matches!(
        access.target,
        Target::Resource {
            group: "",
            resource: "secrets",
            ..
        }
    )
}

/// Formats a resource as kubectl expects it, e.g. `deployments.apps/scale`.
fn qualified_resource(resource: &str, group: &str, subresource: &str) -> String {
    let dot = if group.is_empty() { "" } else { "." };
    let slash = if subresource.is_empty() { "" } else { "/" };
    format!("{resource}{dot}{group}{slash}{subresource}")
}

/// The kubectl flag that names the user as the subject of a binding.
fn subject_flag(user: &str) -> String {
    match user.strip_prefix(SERVICE_ACCOUNT_PREFIX) {
        Some(account) => format!("--serviceaccount={}", shell_quote(account)),
        None => format!("--user={}", shell_quote(user)),
    }
}

/// Quotes a word for a shell. An administrator will paste the command into a shell, and the names in the command come
/// from certificates and tokens, which may contain any characters.
fn shell_quote(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:@/,=+".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    let printable: String = word.chars().filter(|c| !c.is_control()).collect();
    format!("'{}'", printable.replace('\'', r"'\''"))
}
