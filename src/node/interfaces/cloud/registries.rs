//! Builds a pull secret for a cloud's own image registry from the machine's identity.

pub use kagero_cloud::RegistryLogin;
use kagero_cloud::{Cloud, CloudError};
use kagero_images::Reference;
use serde_json::json;

use crate::runtime::credentials_of;

/// Builds a pull secret for an image. `None` if the image is not in a registry of this cloud, or if the pod's own
/// `secrets` already have a password for the image.
pub async fn pull_secret(
    cloud: &dyn Cloud,
    image: &str,
    secrets: &[Vec<u8>],
) -> Result<Option<Vec<u8>>, CloudError> {
    let has_own_password =
        credentials_of(secrets).is_ok_and(|credentials| credentials.password(image).is_some());
    let Some(image) = image
        .parse::<Reference>()
        .ok()
        .filter(|_| !has_own_password)
    else {
        return Ok(None);
    };
    let login = cloud.registry_login(&image.registry).await?;
    Ok(login.map(|(user, password)| {
        let secret = json!({"auths": {image.registry: {"username": user, "password": password}}});
        secret.to_string().into_bytes()
    }))
}

#[cfg(test)]
mod tests;
