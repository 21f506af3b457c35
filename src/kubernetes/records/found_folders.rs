//! [`Rank`]: what a folder that belongs to no volume is to its claim.

use k8s_openapi::api::core::v1::PersistentVolume;
use kagero_resource::cache::storage::annotation;
use kagero_resource::{Request, Verb};
use serde_json::Value;

/// Annotation of the volume that announces a found folder, by its node: the folder is [`Rank::GivenUp`].
pub const GIVEN_UP: &str = "kagero.dev/given-up";

/// How a found folder compares with the other copies of its claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rank {
    /// It may have the newest data, so it counts more than a backup, and holds up a new claim of its name.
    MayBeNewest,
    /// Its claim has gone on without it. It may have writes that are nowhere else, but counts only if somebody chooses it.
    GivenUp,
}

impl Rank {
    /// The rank of the folder that this volume announces.
    pub fn of(announcement: &PersistentVolume) -> Self {
        annotation(&announcement.metadata, GIVEN_UP).map_or(Self::MayBeNewest, |_| Self::GivenUp)
    }

    /// The value of [`GIVEN_UP`] in a merge patch.
    pub fn value(self) -> Value {
        (self == Self::GivenUp).then_some("true").into()
    }

    /// Adds this rank to the request that creates an announcement.
    pub fn added_to(self, mut request: Request) -> Request {
        if let (Self::GivenUp, Verb::Create(object)) = (self, &mut request.verb) {
            object["metadata"]["annotations"][GIVEN_UP] = self.value();
        }
        request
    }
}
