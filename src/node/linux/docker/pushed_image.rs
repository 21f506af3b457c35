//! Brings the images of `kagero image push` into the engine, which knows no registry by their names.

use bollard::query_parameters::RemoveImageOptions;
use kagero_interfaces::runtime::{ContainerRuntime, PullError};
use tokio::sync::Mutex;

use super::{DockerRuntime, errors};

impl DockerRuntime {
    /// Pulls `source`, renames it to `image`, and returns its id.
    pub(super) async fn pull_and_rename(
        &self,
        source: &str,
        image: &str,
    ) -> Result<String, PullError> {
        // Otherwise one pod could remove the name that another has just pulled.
        static RENAMING: Mutex<()> = Mutex::const_new(());
        let Some((name, tag)) = image.split_once(':').filter(|_| !image.contains('@')) else {
            return Err(PullError::Name(format!(
                "{image}: use the name that `kagero image push` prints"
            )));
        };
        let _renaming = RENAMING.lock().await;
        let id = self.pull_image(source, &[]).await?;
        self.tag_image(source, name, tag).await?;
        let options = Some(RemoveImageOptions::default());
        let removed = self.docker.remove_image(source, options, None).await;
        removed.map_err(|error| errors::to_pull_error(&error))?;
        Ok(id)
    }
}
