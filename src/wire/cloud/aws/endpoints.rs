//! The hosts of AWS's APIs. Source: the endpoint rules in botocore.

/// The URL of a service, such as `ec2`. Most usual hosts have only IPv4 addresses; a dual-stack host has IPv6 too.
pub(super) fn url(service: &str, region: &str, is_dual_stack: bool) -> String {
    let partition = region.split('-').next().unwrap_or_default();
    let (usual, dual_stack) = match partition {
        "cn" => ("amazonaws.com.cn", "api.amazonwebservices.com.cn"),
        "eusc" => ("amazonaws.eu", "api.amazonwebservices.eu"),
        _ => ("amazonaws.com", "api.aws"),
    };
    let usual_has_ipv6 = service == "secretsmanager" && partition != "eusc";
    if is_dual_stack && !usual_has_ipv6 {
        return format!("https://{service}.{region}.{dual_stack}/");
    }
    let prefix = if service == "ecr" { "api." } else { "" };
    format!("https://{prefix}{service}.{region}.{usual}/")
}
