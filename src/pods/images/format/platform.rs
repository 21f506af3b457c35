//! Chooses the image for this machine's processor from a multi-platform index.
//!
//! Unlike Docker, this module never chooses an image for another processor, because its programs would not start.

use std::fmt;

use crate::ImageError;
use crate::specification::{Descriptor, Index, TargetPlatform};

/// The kind of image that a node can run, such as `linux/amd64` or `linux/arm/v7`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Platform {
    /// The processor, named as in the image specification and in Go: `amd64`, `arm64`, `arm`, `riscv64`.
    pub architecture: String,
    /// The newest variant that the processor supports, e.g. 3 for `v3`. Images for older variants run too. `None` if the
    /// architecture has no variants.
    pub variant: Option<u8>,
}

impl Platform {
    /// The platform of this machine.
    pub fn of_this_machine() -> Self {
        let (architecture, variant) = match std::env::consts::ARCH {
            "x86_64" => ("amd64", Some(variant_of_amd64())),
            "aarch64" => ("arm64", Some(8)),
            "arm" => ("arm", Some(if cfg!(target_feature = "v7") { 7 } else { 6 })),
            "x86" => ("386", None),
            "powerpc64" if cfg!(target_endian = "little") => ("ppc64le", None),
            other => (other, None), // riscv64 and s390x have the same name in Rust and Go
        };
        let architecture = if architecture == "loongarch64" {
            "loong64"
        } else {
            architecture
        };
        Self {
            architecture: architecture.to_owned(),
            variant,
        }
    }

    /// Rates how well an image's platform fits this one. A higher number is better. `None` means that the image cannot run.
    fn match_score(&self, image: &TargetPlatform) -> Option<u8> {
        let (architecture, variant) = processor_of(image);
        if !is_for_linux(image) || architecture != self.architecture {
            return None;
        }
        if variant.is_empty() {
            return Some(self.default_variant());
        }
        let number = variant
            .trim_start_matches(['v', 'V'])
            .trim_end_matches(".0");
        let required_variant = number.parse().ok()?;
        (required_variant <= self.variant?).then_some(required_variant)
    }

    /// The variant that is assumed for an image that specifies no variant.
    fn default_variant(&self) -> u8 {
        match self.architecture.as_str() {
            "arm64" => 8,
            "arm" => 7.min(self.variant.unwrap_or(7)),
            _ => 1,
        }
    }

    /// The best image of an index for this platform. If several images fit equally well, the first one is chosen.
    fn choose<'a>(&self, descriptors: &'a [Descriptor]) -> Option<&'a Descriptor> {
        let mut best: Option<(u8, &Descriptor)> = None;
        for image in descriptors {
            // An entry without a platform is the last choice. Its configuration decides.
            let score = match &image.platform {
                Some(platform) => self.match_score(platform),
                None => Some(0),
            };
            if let Some(score) = score
                && best.is_none_or(|(best_score, _)| score > best_score)
            {
                best = Some((score, image));
            }
        }
        best.map(|(_, image)| image)
    }

    /// The best image of an index, or an error that lists the available platforms.
    #[doc(hidden)]
    pub fn choose_from_index<'a>(
        &self,
        name: &str,
        index: &'a Index,
    ) -> Result<&'a Descriptor, ImageError> {
        self.choose(&index.manifests).ok_or_else(|| {
            let available_platforms = platform_names(&index.manifests);
            ImageError::NoPlatform(format!(
                "{name} has no image for {self}, only for {available_platforms}"
            ))
        })
    }

    /// Whether an image can run on this platform, judging by the OS and the architecture in its configuration. An empty
    /// value is accepted, because some tools leave these fields empty.
    pub(crate) fn can_run(&self, image: &TargetPlatform) -> bool {
        is_for_linux(image)
            && (image.architecture.is_empty() || processor_of(image).0 == self.architecture)
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "linux/{}", self.architecture)
    }
}

fn is_for_linux(image: &TargetPlatform) -> bool {
    image.os.is_empty() || image.os.eq_ignore_ascii_case("linux")
}

/// An image's architecture as Go names it, and its variant. Some tools write the names of `uname` or of Debian.
fn processor_of(image: &TargetPlatform) -> (String, &str) {
    let (written, variant) = (
        image.architecture.to_ascii_lowercase(),
        image.variant.as_str(),
    );
    let (architecture, variant) = match written.as_str() {
        "x86_64" | "x86-64" => ("amd64", variant),
        "aarch64" => ("arm64", variant),
        "armel" => ("arm", "v6"),
        "armhf" => ("arm", "v7"),
        "i386" => ("386", ""),
        other => (other, variant),
    };
    (architecture.to_owned(), variant)
}

/// Lists the platforms of an index for an error message: `linux/arm64, windows/amd64`. Leaves out `unknown/unknown`,
/// which marks entries that are not images, such as attestations.
fn platform_names(descriptors: &[Descriptor]) -> String {
    const NAMES_MAX: usize = 12;
    let platforms = descriptors
        .iter()
        .filter_map(|image| image.platform.as_ref());
    let name = |platform: &TargetPlatform| {
        let TargetPlatform {
            os,
            architecture,
            variant,
        } = platform;
        let slash = if variant.is_empty() { "" } else { "/" };
        format!("{os}/{architecture}{slash}{variant}")
    };
    let mut names: Vec<String> = platforms
        .map(name)
        .filter(|name| name != "unknown/unknown")
        .collect();
    names.truncate(NAMES_MAX);
    names.join(", ")
}

/// This processor's x86-64 microarchitecture level. Level 4 is not detected, because no known image uses it.
fn variant_of_amd64() -> u8 {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::is_x86_feature_detected as has;
        if !(has!("sse4.2") && has!("popcnt") && has!("ssse3") && has!("cmpxchg16b")) {
            return 1;
        }
        if has!("avx2")
            && has!("bmi1")
            && has!("bmi2")
            && has!("fma")
            && has!("f16c")
            && has!("lzcnt")
            && has!("movbe")
        {
            return 3;
        }
        2
    }
    #[cfg(not(target_arch = "x86_64"))]
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an index with one image for each (os, architecture, variant).
    fn index(platforms: &[(&str, &str, &str)]) -> Vec<Descriptor> {
        let entry = |(position, (os, architecture, variant)): (usize, &(&str, &str, &str))| {
            let digest = format!("sha256:{position:064}");
            let platform =
                serde_json::json!({"os": os, "architecture": architecture, "variant": variant});
            let entry = serde_json::json!({"mediaType": "application/vnd.oci.image.manifest.v1+json", "size": 1,
                "digest": digest, "platform": platform});
            serde_json::from_value(entry).unwrap()
        };
        platforms.iter().enumerate().map(entry).collect()
    }

    /// The position in `platforms` of the image that a machine with this processor chooses.
    fn chosen_position(
        architecture: &str,
        variant: Option<u8>,
        platforms: &[(&str, &str, &str)],
    ) -> Option<usize> {
        let machine_platform = Platform {
            architecture: architecture.to_owned(),
            variant,
        };
        let index = index(platforms);
        let chosen_image = machine_platform.choose(&index)?;
        index.iter().position(|image| image == chosen_image)
    }

    #[test]
    fn the_newest_supported_variant_is_chosen() {
        let mixed_index = [
            ("linux", "arm", "v5"),
            ("linux", "arm", "v7"),
            ("linux", "arm64", "v8"),
            ("linux", "amd64", ""),
        ];
        assert_eq!(chosen_position("arm", Some(7), &mixed_index), Some(1));
        assert_eq!(chosen_position("arm", Some(6), &mixed_index), Some(0));
        assert_eq!(chosen_position("arm64", Some(8), &mixed_index), Some(2));
        assert_eq!(chosen_position("amd64", Some(3), &mixed_index), Some(3));
        let amd64_levels = [
            ("linux", "amd64", ""),
            ("linux", "amd64", "v3"),
            ("linux", "amd64", "v2"),
        ];
        assert_eq!(chosen_position("amd64", Some(3), &amd64_levels), Some(1));
        assert_eq!(chosen_position("amd64", Some(1), &amd64_levels), Some(0));
    }

    #[test]
    fn other_spellings_of_a_platform_are_understood() {
        let index = [
            ("Linux", "X86_64", ""),
            ("", "aarch64", "8"),
            ("linux", "armel", ""),
            ("linux", "armhf", ""),
        ];
        assert_eq!(chosen_position("amd64", Some(1), &index), Some(0));
        assert_eq!(chosen_position("arm64", Some(8), &index), Some(1));
        assert_eq!(chosen_position("arm", Some(6), &index), Some(2));
        assert_eq!(chosen_position("arm", Some(7), &index), Some(3));
    }

    #[test]
    fn an_entry_without_a_platform_is_the_last_choice() {
        let machine = Platform::of_this_machine();
        for (other, expected) in [("m68k", 0), (machine.architecture.as_str(), 1)] {
            let mut index = index(&[("linux", other, ""); 2]);
            index[0].platform = None;
            assert_eq!(machine.choose(&index), Some(&index[expected]));
        }
    }

    #[test]
    fn image_for_another_platform_is_not_chosen() {
        let other_platforms = [
            ("windows", "amd64", ""),
            ("unknown", "unknown", ""),
            ("linux", "386", ""),
            ("linux", "arm", ""),
        ];
        assert_eq!(chosen_position("amd64", Some(3), &other_platforms), None);
        assert_eq!(
            platform_names(&index(&other_platforms)),
            "windows/amd64, linux/386, linux/arm"
        );
    }

    #[test]
    fn an_image_for_this_machines_architecture_is_chosen() {
        let machine_platform = Platform::of_this_machine();
        assert!(
            machine_platform
                .choose(&index(&[("linux", &machine_platform.architecture, "")]))
                .is_some(),
            "{machine_platform}"
        );
    }
}
