//! Checks and converts the settings of Ingresses.

use std::path::Path;

use kagero_local_pods::ingress::acme::AcmeOptions;
use kagero_local_pods::ingress::{AccessLog, AccessLogFormat, AddressRanges, IngressOptions};
use kagero_settings::choices::AccessLogChoice;

use super::Run;

impl Run {
    /// The node's options for serving Ingresses; `None` with `--ingress off`.
    pub(super) fn ingress_options(&self) -> Option<IngressOptions> {
        let [http, https] = self.ingress.0.clone()?;
        let acme = self.acme_email.clone().map(|email| AcmeOptions {
            email,
            server: self.acme_server.clone(),
        });
        Some(IngressOptions { http, https, acme })
    }

    /// `None` without `--ingress-access-log`, and with `--ingress off`.
    pub(super) fn open_access_log(&self) -> anyhow::Result<Option<AccessLog>> {
        let path = self.ingress_access_log.as_deref();
        let Some(path) = path.filter(|_| self.ingress.0.is_some()) else {
            return Ok(None);
        };
        let format = match self.ingress_access_log_format {
            AccessLogChoice::Combined => AccessLogFormat::Combined,
            AccessLogChoice::Json => AccessLogFormat::Json,
        };
        let log = if path == Path::new("-") {
            AccessLog::to_stdout(format)
        } else {
            AccessLog::to_file(path, format)
        };
        let explain = |error| anyhow::anyhow!("--ingress-access-log {}: {error}", path.display());
        log.map(Some).map_err(explain)
    }

    pub(super) fn trusted_proxies(&self) -> AddressRanges {
        let ranges = self.ingress_trusted_proxies.iter();
        ranges
            .filter_map(|range| AddressRanges::parse(range))
            .collect()
    }
}

/// Checks an item of `--ingress-trusted-proxies`. An empty one stands for no proxy.
pub(in crate::cli) fn parse_proxy_range(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_valid = text.is_empty() || AddressRanges::parse(text).is_some();
    let invalid = || format!("`{text}` is neither an address nor a range, e.g. 10.0.0.0/8");
    is_valid.then(|| text.to_owned()).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trusted_proxy_is_an_address_or_a_range() {
        for (text, is_valid) in [
            (" 10.0.0.0/8\r\n", true),
            ("::1", true),
            ("10.0.0.0/33", false),
            ("proxy", false),
        ] {
            assert_eq!(parse_proxy_range(text).is_ok(), is_valid, "{text}");
        }
    }
}
