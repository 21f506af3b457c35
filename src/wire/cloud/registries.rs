//! Recognises the clouds' own image registries.
//!
//! A pod's author can name any registry, including a malicious one. So credentials are only sent to hosts that the
//! cloud itself runs.

/// A user's name and password at a registry.
pub type RegistryLogin = (String, String);

/// Returns the region if `host` is an AWS registry (ECR): `ACCOUNT.dkr.ecr.REGION.amazonaws.com`, or with IPv6
/// `ACCOUNT.dkr-ecr.REGION.on.aws`.
pub(super) fn ecr_region(host: &str) -> Option<&str> {
    let china_host = host.strip_suffix(".cn");
    let (_, region) = match host.strip_suffix(".on.aws") {
        Some(host) => host.split_once(".dkr-ecr.")?,
        None => china_host
            .unwrap_or(host)
            .strip_suffix(".amazonaws.com")?
            .split_once(".dkr.ecr.")?,
    };
    // Accept only region names such as `eu-west-1`, because any AWS customer can create a host that ends in
    // `.s3-eu-west-1.amazonaws.com`.
    let (region_prefix, _) = region.split_once('-')?;
    let is_valid_prefix = region_prefix.len() == 2
        && region_prefix
            .bytes()
            .all(|letter| letter.is_ascii_lowercase());
    // Other companies operate `amazonaws.com.cn`, so that domain is accepted only together with a Chinese region.
    let domain_matches_region = china_host.is_some() == (region_prefix == "cn");
    (is_valid_prefix && domain_matches_region && !region.contains('.')).then_some(region)
}

pub(super) fn is_azure_registry(host: &str) -> bool {
    host.strip_suffix(".azurecr.io").is_some()
}

pub(super) fn is_google_registry(host: &str) -> bool {
    let suffixes = [".gcr.io", "-docker.pkg.dev"];
    host == "gcr.io" || suffixes.iter().any(|suffix| host.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_chinese_regions_have_the_chinese_domain() {
        let china = super::ecr_region("1.dkr.ecr.cn-north-1.amazonaws.com.cn");
        assert_eq!(china, Some("cn-north-1"));
        assert_eq!(
            super::ecr_region("1.dkr.ecr.us-east-1.amazonaws.com.cn"),
            None
        );
    }
}
