//! What the API says about itself: discovery and OpenAPI.

pub(crate) mod descriptions;
pub(crate) mod discovery;
pub(crate) mod discovery_cache;
pub(crate) mod documents;
pub(crate) mod openapi;
