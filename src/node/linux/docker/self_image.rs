//! Imports "self images" into the Docker engine. A self image is a container image that holds the running `kagero`
//! program. The pause container and the built-in web server use self images.
//!
//! The images are streamed, so no registry is needed and no image is held in memory. The newest image is kept for the
//! next start. Older images are removed when no container uses them. Images without Kagero's label are never touched.

use bollard::errors::Error;
use bollard::models::ImageSummary;
use bollard::query_parameters::{
    CreateImageOptions, InspectImageOptions, ListImagesOptions, RemoveImageOptions, TagImageOptions,
};
use futures::StreamExt;
use kagero_agent::render::fingerprint;
use kagero_interfaces::runtime::PullError;
use tracing::warn;

use super::{DockerRuntime, Program, errors, labels};
use crate::self_image;

impl DockerRuntime {
    /// Imports a self image with this entry point, unless the engine already has that image. Then removes the older
    /// versions of the image. Returns the full name, `<name>:<tag>`. The tag changes when the program changes.
    pub async fn ensure_self_image(
        &self,
        name: &str,
        entrypoint: &[String],
    ) -> Result<String, PullError> {
        self.ensure_image_of(&self.options.program, name, entrypoint)
            .await
    }

    /// Makes the built-in image, and returns its id.
    pub(super) async fn provide_built_in_image(&self) -> Result<String, PullError> {
        let _importing = self_image::IMPORTING.lock().await;
        let program = self.options.program.clone().named(self_image::PROGRAM);
        let entrypoint = [program.path_in_image()];
        let image = self
            .ensure_image_of(&program, self_image::NAME, &entrypoint)
            .await?;
        self.tag_image(&image, self_image::NAME, "latest").await?;
        let inspected = self
            .docker
            .inspect_image(&image, None::<InspectImageOptions>)
            .await;
        Ok(inspected.map_err(to_pull_error)?.id.unwrap_or(image))
    }

    async fn ensure_image_of(
        &self,
        program: &Program,
        name: &str,
        entrypoint: &[String],
    ) -> Result<String, PullError> {
        let read_error = |error: std::io::Error| PullError::Unavailable(error.to_string());
        let tag = program.tag(entrypoint).map_err(read_error)?;
        let full_name = format!("{name}:{tag}");
        if self
            .docker
            .inspect_image(&full_name, None::<InspectImageOptions>)
            .await
            .is_ok()
        {
            return Ok(full_name);
        }
        let content_hash = program.content_hash(entrypoint).map_err(read_error)?;
        let image_label = format!("{name}.{:016x}", fingerprint(&entrypoint));
        let old_images = self
            .self_images(&image_label)
            .await
            .map_err(to_pull_error)?;
        let has_same_content =
            |image: &&ImageSummary| image.labels.get(labels::CONTENT_HASH) == Some(&content_hash);
        if let Some(identical_image) = old_images.iter().find(has_same_content) {
            self.tag_image(&identical_image.id, name, &tag).await?;
            return Ok(full_name);
        }
        let dockerfile_lines = [
            format!("ENTRYPOINT {}", serde_json::json!(entrypoint)),
            format!(
                "LABEL {}={image_label} {}={content_hash}",
                labels::SELF_IMAGE,
                labels::CONTENT_HASH
            ),
        ];
        let options = CreateImageOptions {
            // "-" means that the request's body holds the image.
            from_src: Some("-".to_owned()),
            repo: Some(name.to_owned()),
            tag: Some(tag),
            changes: dockerfile_lines.into(),
            ..CreateImageOptions::default()
        };
        let body = bollard::body_try_stream(futures::stream::iter(program.tar()));
        let mut progress = self.docker.create_image(Some(options), Some(body), None);
        while let Some(step) = progress.next().await {
            step.map_err(to_pull_error)?;
        }
        for old_image in &old_images {
            if let Err(error) = self.remove_if_unused(old_image).await {
                // The old image only wastes disk space. The next import tries to remove it again.
                let error = errors::text(&error);
                warn!(image = old_image.id, error, "cannot remove an old image");
            }
        }
        Ok(full_name)
    }

    /// Adds a tag to an image. If another image has this tag, the tag is moved.
    pub async fn tag_image(&self, image: &str, name: &str, tag: &str) -> Result<(), PullError> {
        let options = TagImageOptions {
            repo: Some(name.to_owned()),
            tag: Some(tag.to_owned()),
        };
        let tagged = self.docker.tag_image(image, Some(options)).await;
        tagged.map_err(to_pull_error)
    }

    /// All self images whose label has this value. They have the same name and entry point, but may contain different
    /// builds of the program.
    async fn self_images(&self, image_label: &str) -> Result<Vec<ImageSummary>, Error> {
        let filters = [(
            "label".to_owned(),
            vec![format!("{}={image_label}", labels::SELF_IMAGE)],
        )];
        let options = ListImagesOptions {
            filters: Some(filters.into_iter().collect()),
            ..ListImagesOptions::default()
        };
        self.docker.list_images(Some(options)).await
    }

    /// Removes an image with all its names, unless a running or stopped container uses the image.
    async fn remove_if_unused(&self, image: &ImageSummary) -> Result<(), Error> {
        let containers = super::list_by(&self.docker, "ancestor", image.id.clone()).await?;
        if !containers.is_empty() {
            return Ok(());
        }
        // Remove the names one by one, because the engine refuses to remove an image by id if it has several names. The
        // image is deleted with its last name. An image without names is listed as `<none>`, and is removed by id.
        let names = image
            .repo_tags
            .iter()
            .filter(|name| !name.contains("<none>"));
        let mut names: Vec<_> = names.collect();
        if names.is_empty() {
            names.push(&image.id);
        }
        for name in names {
            let options = RemoveImageOptions::default();
            match self.docker.remove_image(name, Some(options), None).await {
                // Another process has already removed the image, or a container uses the image now.
                Err(error) if errors::is_missing(&error) || errors::is_conflict(&error) => {}
                removed => drop(removed?),
            }
        }
        Ok(())
    }
}

fn to_pull_error(error: Error) -> PullError {
    PullError::Unavailable(errors::text(&error))
}
