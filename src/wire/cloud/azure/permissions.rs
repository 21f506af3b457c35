//! Checks what this machine's identity may do in its resource group.

use serde::Deserialize;

use super::Azure;
use crate::calls::Call;
use crate::{CloudError, Permission};

/// The actions of `Microsoft.Compute` that every pool needs.
const MACHINE_ACTIONS: [&str; 4] = [
    "virtualMachines/read",
    "virtualMachines/instanceView/read",
    "virtualMachines/start/action",
    "virtualMachines/deallocate/action",
];

/// What one role allows.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Role {
    #[serde(default)]
    actions: Vec<String>,
    #[serde(default)]
    not_actions: Vec<String>,
}

impl Role {
    fn allows(&self, action: &str) -> bool {
        let covers = |pattern: &String| matches(&pattern.to_lowercase(), &action.to_lowercase());
        self.actions.iter().any(covers) && !self.not_actions.iter().any(covers)
    }
}

/// Whether an ASCII `action` matches a pattern in which `*` stands for any text.
fn matches(pattern: &str, action: &str) -> bool {
    let Some((prefix, pattern)) = pattern.split_once('*') else {
        return pattern == action;
    };
    let rest = action.strip_prefix(prefix);
    rest.is_some_and(|rest| (0..=rest.len()).any(|skipped| matches(pattern, &rest[skipped..])))
}

impl Azure {
    pub(super) async fn check_permissions(&self) -> Result<Vec<Permission>, CloudError> {
        let url = self.group_url("Microsoft.Authorization/permissions?api-version=2022-04-01");
        let Some(roles) = self.list::<Role>(Call::AzurePermissions, url).await? else {
            let name = "Microsoft.Authorization/permissions/read".to_owned();
            return Ok(vec![Permission {
                name,
                is_granted: false,
            }]);
        };
        let mut actions = Vec::from(MACHINE_ACTIONS);
        let sets = self.scale_sets().await?;
        if !sets.is_empty() {
            actions.push("virtualMachineScaleSets/write");
        }
        if sets.iter().any(|set| !set.is_flexible()) {
            actions.push("virtualMachineScaleSets/virtualMachines/read");
        }
        if sets.iter().any(super::listing::Resource::deletes_machines) {
            actions.push("virtualMachineScaleSets/delete/action");
        }
        let permissions = actions.into_iter().map(|action| {
            let name = format!("Microsoft.Compute/{action}");
            let is_granted = roles.iter().any(|role| role.allows(&name));
            Permission { name, is_granted }
        });
        Ok(permissions.collect())
    }
}
