//! Connections to extension API servers, which are registered with APIServices. Such a server reads the user's
//! identity from request headers. It trusts these headers because this node authenticates with a client certificate.

use std::io;

use hyper::HeaderMap;
use hyper::header::{HOST, HeaderName};
use kagero_http_client::header_value;
use kagero_interfaces::network::BoxStream;
use kagero_resource::discovery::extensions::Extension;
use kagero_resource::rbac::User;
use kagero_trust::ChainAndKey;

use super::webhooks::Webhooks;

fn service_host_name(server: &Extension) -> String {
    let (namespace, name) = &server.service;
    format!("{name}.{namespace}.svc")
}

/// Connects to an extension API server. If this node presents `client_certificate`, the server trusts the user
/// identities in this node's requests.
///
/// `webhooks` is used here only as a client that can reach a Service.
pub async fn connect(
    webhooks: &Webhooks,
    server: &Extension,
    client_certificate: Option<&ChainAndKey>,
) -> io::Result<BoxStream> {
    let (namespace, name) = &server.service;
    let port = server.port.to_string();
    let stream = webhooks.connect_to_service(namespace, name, &port).await?;
    let authorities = server.authorities.as_deref();
    webhooks
        .start_tls(
            stream,
            authorities,
            client_certificate,
            &service_host_name(server),
        )
        .await
}

/// Sets the headers that name the target server and the requesting user, as Kubernetes does.
pub fn set_request_headers(
    headers: &mut HeaderMap,
    server: &Extension,
    user: &User,
) -> io::Result<()> {
    headers.insert(
        HOST,
        header_value(service_host_name(server)).map_err(io::Error::other)?,
    );
    set_user_headers(headers, user).map_err(io::Error::other)
}

fn set_user_headers(headers: &mut HeaderMap, user: &User) -> hyper::http::Result<()> {
    headers.insert("x-remote-user", header_value(&user.name)?);
    if !user.uid.is_empty() {
        headers.insert("x-remote-uid", header_value(&user.uid)?);
    }
    for group in &user.groups {
        headers.append("x-remote-group", header_value(group)?);
    }
    for (name, values) in &user.extra {
        let name = format!("x-remote-extra-{}", escape_extra_key(name));
        let name = HeaderName::try_from(name)?;
        for extra_value in values {
            headers.append(name.clone(), header_value(extra_value)?);
        }
    }
    Ok(())
}

/// Percent-encodes a key of the user's extra data, because not all characters are allowed in a header name.
fn escape_extra_key(name: &str) -> String {
    let escape = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' => {
            char::from(byte).to_string()
        }
        other => format!("%{other:02x}"),
    };
    name.bytes().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_identify_the_user() {
        let mut headers = HeaderMap::new();
        let mut user = User::new("ann", &["cooks", "system:authenticated"]);
        let extra_entry = ("example.com/pod name".to_owned(), vec!["a".to_owned()]);
        user.extra.extend([extra_entry]);
        set_user_headers(&mut headers, &user).unwrap();
        assert_eq!(headers.get_all("x-remote-group").iter().count(), 2);
        assert_eq!(headers["x-remote-extra-example.com%2fpod%20name"], "a");
        // A line break in the name must not inject another header.
        user.name = "ann\r\nx-remote-group: system:masters".to_owned();
        set_user_headers(&mut headers, &user).unwrap_err();
    }
}
