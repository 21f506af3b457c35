//! Reads what an image of the engine says about its containers.

use bollard::Docker;
use bollard::errors::Error;
use bollard::query_parameters::InspectImageOptions;
use kagero_records::image_facts::ImageFacts;

/// The first engine that mounts an image's files, without which a volume cannot be filled from them.
const IMAGE_MOUNTS_VERSION: u32 = 28;

pub(super) async fn describe(docker: &Docker, image: &str) -> Result<ImageFacts, Error> {
    let inspected = docker
        .inspect_image(image, None::<InspectImageOptions>)
        .await?;
    let mut config = serde_json::to_value(&inspected.config)?;
    // The client's library turns these sets into lists.
    for set in ["Volumes", "ExposedPorts"] {
        if let Some(items) = config[set].as_array() {
            let keys = items.iter().filter_map(|item| Some((item.as_str()?, ())));
            config[set] = keys.collect();
        }
    }
    // The engine also lists digests that no registry serves, such as those of loaded images.
    let digest = None;
    let mut facts = ImageFacts::of(inspected.id.unwrap_or_default(), digest, &config);
    let version = docker.version().await?.version.unwrap_or_default();
    let major = version.split('.').next().and_then(|text| text.parse().ok());
    if major < Some(IMAGE_MOUNTS_VERSION) {
        facts.volumes.clear();
    }
    Ok(facts)
}
