//! Makes the clients of `object_store`, for a bucket and for its credentials, follow a [`ProxyRule`].
//!
//! `object_store` applies its own settings, such as `AWS_ALLOW_HTTP`, but gives a client only one proxy. So each proxy
//! gets a client, and the rule chooses one for each request.

use std::collections::BTreeMap;
use std::fmt;

use async_trait::async_trait;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientConfigKey, ClientOptions, Error};

use crate::ProxyRule;
use crate::clients::install_tls_provider;
use crate::proxy::with_remote_names;

/// For `with_http_connector` of a store's builder.
#[derive(Debug)]
pub struct BucketConnector(pub ProxyRule);

impl HttpConnector for BucketConnector {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        install_tls_provider();
        let mut rule = self.0.clone();
        if let Some(url) = options.get_config_value(&ClientConfigKey::ProxyUrl) {
            let exempt_hosts = options.get_config_value(&ClientConfigKey::ProxyExcludes);
            let own_rule = rule.with_proxy(&url, &exempt_hosts.unwrap_or_default());
            rule = own_rule.ok_or_else(|| Error::Generic {
                store: "HTTP client",
                source:
                    "AWS_PROXY_URL, AZURE_PROXY_URL or GOOGLE_PROXY_URL: expected http://HOST:PORT"
                        .into(),
            })?;
        }
        let client = |url: &str, exempt_hosts| {
            let options = options
                .clone()
                .with_proxy_url(with_remote_names(url))
                .with_proxy_excludes(exempt_hosts);
            ReqwestConnector::default().connect(&options)
        };
        // A client without a proxy would take the environment's.
        let direct = client("http://unused.invalid", "*")?;
        let mut by_proxy = BTreeMap::new();
        for url in rule.http.iter().chain(&rule.https) {
            if !by_proxy.contains_key(url) {
                by_proxy.insert(url.clone(), client(url, "")?);
            }
        }
        Ok(HttpClient::new(Clients {
            rule,
            direct,
            by_proxy,
        }))
    }
}

struct Clients {
    rule: ProxyRule,
    direct: HttpClient,
    /// Has each proxy of `rule`.
    by_proxy: BTreeMap<String, HttpClient>,
}

/// Leaves out the proxies, whose URLs may hold passwords.
impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").finish_non_exhaustive()
    }
}

#[async_trait]
impl HttpService for Clients {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let proxy = self.rule.proxy_url(request.uri());
        let client = proxy.map_or(&self.direct, |url| &self.by_proxy[url]);
        client.execute(request).await
    }
}
