//! Opens a store that is reached over HTTP. `object_store::parse_url_opts` does the same, but takes no connector.
#![expect(clippy::disallowed_methods, reason = "each builder gets the connector")]

use std::sync::Arc;

use kagero_http_client::{BucketConnector, ProxyRule};
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::prefix::PrefixStore;
use object_store::{Error, ObjectStore, ObjectStoreScheme};
use url::Url;

use super::BucketError;

/// Options that this kind of store does not know are skipped: they are variables for other programs or clouds.
pub(super) fn open(
    url: &Url,
    options: impl Iterator<Item = (String, String)>,
) -> Result<Arc<dyn ObjectStore>, BucketError> {
    let (scheme, path) = ObjectStoreScheme::parse(url).map_err(Error::from)?;
    let connector = BucketConnector(ProxyRule::from_env());
    // The builders share no trait.
    macro_rules! build {
        ($builder:expr) => {{
            let mut builder = $builder.with_url(url.as_str());
            for (name, value) in options {
                if let Ok(key) = name.to_ascii_lowercase().parse() {
                    builder = builder.with_config(key, value);
                }
            }
            Box::new(builder.with_http_connector(connector).build()?)
        }};
    }
    let store: Box<dyn ObjectStore> = match scheme {
        ObjectStoreScheme::AmazonS3 => build!(AmazonS3Builder::new()),
        ObjectStoreScheme::MicrosoftAzure => build!(MicrosoftAzureBuilder::new()),
        ObjectStoreScheme::GoogleCloudStorage => build!(GoogleCloudStorageBuilder::new()),
        _ => return Err(BucketError::Url(url.to_string())),
    };
    Ok(Arc::new(PrefixStore::new(store, path)))
}
