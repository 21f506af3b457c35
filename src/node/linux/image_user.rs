//! Determines the user and group of a container. The pod may set the user, the group or both. The image provides the
//! defaults.

use kagero_agent::ContainerSpec;
use kagero_interfaces::runtime::StartError;

/// Whether the image's user must be known before this container can start. That is so if the pod forbids root, or if it
/// sets only a group (`:GROUP`).
pub(super) fn needs_image_user(spec: &ContainerSpec) -> bool {
    spec.non_root
        || spec
            .user
            .as_deref()
            .is_some_and(|user| user.starts_with(':'))
}

/// The user as `user[:group]`; `None` if the image's own setting applies unchanged. `image_setting` is the image's
/// `USER` ("" for root).
///
/// # Errors
/// Fails if the pod forbids root, and the user is root or is not given as a number.
pub(super) fn user(
    spec: &ContainerSpec,
    image_setting: &str,
) -> Result<Option<String>, StartError> {
    combine_settings(spec.user.as_deref(), spec.non_root, image_setting)
}

fn combine_settings(
    pod_setting: Option<&str>,
    must_be_non_root: bool,
    image_setting: &str,
) -> Result<Option<String>, StartError> {
    let pod_setting = pod_setting.unwrap_or_default();
    let (pod_user, group) = pod_setting.split_once(':').unwrap_or((pod_setting, ""));
    let (image_user, _) = image_setting.split_once(':').unwrap_or((image_setting, ""));
    let configured_user = [pod_user, image_user]
        .into_iter()
        .find(|user| !user.is_empty());
    let user = configured_user.unwrap_or("0");
    if must_be_non_root {
        // The messages are the same as the kubelet's.
        let reason = match user.parse::<u32>() {
            Ok(0) => Some("image will run as root".to_owned()),
            Ok(_) => None,
            Err(_) => Some(format!(
                "image has non-numeric user ({user}), cannot verify user is non-root: set runAsUser"
            )),
        };
        if let Some(reason) = reason {
            let reason = format!("container has runAsNonRoot and {reason}");
            return Err(StartError::Config(reason));
        }
    }
    Ok(match (pod_setting, group) {
        ("", _) => None,
        (_, "") => Some(user.to_owned()),
        _ => Some(format!("{user}:{group}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_names_only_the_group_keeps_the_images_user() {
        let user = |pod_setting, image| combine_settings(pod_setting, false, image).unwrap();
        assert_eq!(user(None, "5:6"), None);
        assert_eq!(user(Some("7"), "5:6").as_deref(), Some("7"));
        assert_eq!(user(Some("7:8"), "5:6").as_deref(), Some("7:8"));
        assert_eq!(user(Some(":8"), "5:6").as_deref(), Some("5:8"));
        assert_eq!(user(Some(":8"), "web").as_deref(), Some("web:8"));
        assert_eq!(user(Some(":8"), "").as_deref(), Some("0:8"));
    }

    #[test]
    fn an_image_may_not_run_as_root_if_the_pod_forbids_it() {
        let refusal = |pod_setting, image| {
            let refused = combine_settings(pod_setting, true, image);
            refused.err().map(|error| error.to_string())
        };
        assert_eq!(refusal(None, "5"), None);
        assert_eq!(refusal(Some("5"), ""), None);
        let root_error = "container has runAsNonRoot and image will run as root";
        assert_eq!(refusal(None, "").as_deref(), Some(root_error));
        assert_eq!(refusal(Some(":8"), "0:0").as_deref(), Some(root_error));
        let message = refusal(None, "web").unwrap();
        assert!(message.contains("non-numeric user (web)"), "{message}");
    }
}
