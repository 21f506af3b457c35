//! Replaces nginx's variables, such as `$host` and `$1`, in rewrites, redirects and the settings of authentication.

use std::borrow::Cow;
use std::net::Ipv4Addr;

use hyper::{Method, Uri};
use regex_lite::Captures;

use super::{Client, normalize_host, without_port};
use crate::path::{encode, encode_all_but};

/// The maximum length of a text after its variables are replaced, in bytes. The longest path of a request fits even if
/// it is escaped. A text may repeat a variable hundreds of times.
const EXPANDED_BYTES_MAX: usize = 32 << 10;
/// The punctuation that a group keeps in a query. With `&`, a visitor's path could add parameters.
const GROUP_IN_QUERY: &[u8] = b"-._~!$'()*,=:@/";
/// The punctuation that the query of a rewrite target keeps.
const TEXT_IN_QUERY: &[u8] = b"-._~!$&'()*+,;=:@/?%[]";

/// A request, as the source of the variables' values.
#[derive(Clone, Copy)]
pub(super) struct Variables<'a> {
    /// With its port.
    pub(super) host: &'a str,
    pub(super) uri: &'a Uri,
    pub(super) method: &'a Method,
    pub(super) client: Client,
    /// The groups of the rule's pattern.
    pub(super) groups: Option<&'a Captures<'a>>,
}

/// Whether a rewrite target is a whole URL, to which the client is redirected.
pub fn is_redirect_target(target: &str) -> bool {
    let starts = ["http://", "https://", "$scheme"];
    starts.iter().any(|start| target.starts_with(start))
}

/// Whether each variable in `template` has a value for every request.
pub(super) fn has_only_known_variables(template: &str) -> bool {
    let address = Ipv4Addr::UNSPECIFIED.into();
    let any_request = Variables {
        host: "",
        uri: &Uri::default(),
        method: &Method::GET,
        client: Client {
            address,
            local: address,
            is_tls: false,
            port: 0,
        },
        groups: None,
    };
    let mut pieces = template.split('$').skip(1);
    pieces.all(|piece| any_request.value(split_name(piece).0).is_some())
}

impl Variables<'_> {
    pub(super) fn scheme(&self) -> &'static str {
        if self.client.is_tls { "https" } else { "http" }
    }

    pub(super) fn path_and_query(&self) -> &str {
        self.uri.path_and_query().map_or("/", |path| path.as_str())
    }

    pub(super) fn url(&self) -> String {
        format!("{}://{}{}", self.scheme(), self.host, self.path_and_query())
    }

    /// Replaces the variables in a URL or in a header's value. An unknown one is empty. `None` if the result is longer
    /// than [`EXPANDED_BYTES_MAX`].
    pub(super) fn expand(&self, template: &str) -> Option<String> {
        self.expand_with(template, str::to_owned)
    }

    /// The path and query, or the URL, for a rewrite target. The request's query is appended, unless the target ends
    /// with `?` or has it already. `None` if the result is too long.
    pub(super) fn rewrite(&self, target: &str) -> Option<String> {
        let keeps_query = !target.ends_with('?') && !target.contains("$request_uri");
        let target = target.strip_suffix('?').unwrap_or(target);
        let mut result = if is_redirect_target(target) {
            self.expand(target)?
        } else {
            let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
            let path = self.expand_with(path, encode)?;
            let query = self.expand_with(query, |text| encode_all_but(text, TEXT_IN_QUERY))?;
            format!("/{}{query}", path.strip_prefix('/').unwrap_or(&path))
        };
        if let Some(query) = self.uri.query().filter(|_| keeps_query) {
            result.push(if result.contains('?') { '&' } else { '?' });
            result.push_str(query);
        }
        Some(result)
    }

    /// `encode_text` converts the text between the variables.
    fn expand_with(&self, template: &str, encode_text: fn(&str) -> String) -> Option<String> {
        let (mut result, mut rest, mut is_in_query) = (String::new(), template, false);
        while let Some((text, after)) = rest.split_once('$') {
            result += &encode_text(text);
            is_in_query |= text.contains('?');
            let name;
            (name, rest) = split_name(after);
            match self.group(name) {
                Some(group) if is_in_query => result += &encode_all_but(group, GROUP_IN_QUERY),
                Some(group) => result += &encode(group),
                None if name.is_empty() => result.push('$'),
                None => result += &self.value(name).unwrap_or_default(),
            }
            if result.len() + rest.len() > EXPANDED_BYTES_MAX {
                return None;
            }
        }
        Some(result + &encode_text(rest))
    }

    fn group(&self, name: &str) -> Option<&str> {
        let group = match name.parse() {
            Ok(number) => self.groups?.get(number),
            Err(_) => self.groups?.name(name),
        };
        Some(group?.as_str())
    }

    fn value(&self, name: &str) -> Option<Cow<'_, str>> {
        let port = self.host[without_port(self.host).len()..].strip_prefix(':');
        Some(match name {
            "args" | "query_string" => self.uri.query().unwrap_or_default().into(),
            "best_http_host" | "http_host" => self.host.into(),
            "escaped_request_uri" => escape(self.path_and_query()).into(),
            "host" => normalize_host(self.host),
            "is_args" => self.uri.query().map_or("", |_| "?").into(),
            "is_request_port" => port.map_or("", |_| ":").into(),
            "pass_access_scheme" | "scheme" => self.scheme().into(),
            "remote_addr" => self.client.address.to_canonical().to_string().into(),
            "request_method" => self.method.as_str().into(),
            "request_port" => port.unwrap_or_default().into(),
            "request_uri" => self.path_and_query().into(),
            "uri" => self.uri.path().into(),
            _ => return None,
        })
    }
}

/// Percent-encodes a text as the value of a query parameter.
pub(super) fn escape(text: &str) -> String {
    encode_all_but(text, b"-._~")
}

/// Splits the text after a `$` into the variable's name and the rest. `$1a` is group 1 and `a`; `$$` has no name.
fn split_name(text: &str) -> (&str, &str) {
    match text.as_bytes().first() {
        Some(b'{') => text[1..].split_once('}').unwrap_or(("", text)),
        Some(b'$') => ("", &text[1..]),
        Some(b'0'..=b'9') => text.split_at(1),
        _ => {
            let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            text.split_at(end.unwrap_or(text.len()))
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use regex_lite::Regex;

    use super::*;
    use crate::path::normalize;

    /// A GET request over TLS.
    pub(in crate::forward) fn request_for(uri: &Uri) -> Variables<'_> {
        let address = Ipv4Addr::LOCALHOST.into();
        Variables {
            host: "App.example.com:8443",
            uri,
            method: &Method::GET,
            client: Client {
                address,
                local: address,
                is_tls: true,
                port: 443,
            },
            groups: None,
        }
    }

    fn rewrite(target: &str, uri: &str) -> Option<String> {
        let uri: Uri = uri.parse().unwrap();
        let path = normalize(uri.path()).unwrap();
        let groups = Regex::new("(?s)/a/(?<rest>.*)").unwrap().captures(&path);
        Variables {
            groups: groups.as_ref(),
            ..request_for(&uri)
        }
        .rewrite(target)
    }

    #[test]
    fn targets_are_rewritten_as_in_nginx() {
        for (target, uri, expected) in [
            ("/$1", "/a/", "/"),
            ("/$1", "/a/new%20x%3F?b", "/new%20x%3F?b"),
            ("/b$1c$2", "/a/x", "/bxc"),
            ("/${1}0/$rest", "/a/x", "/x0/x"),
            ("/$$b c", "/a/", "/$b%20c"),
            ("$1", "/a/@127.0.0.1/b", "/@127.0.0.1/b"),
            ("/i.php?page=$1", "/a/x?b=1", "/i.php?page=x&b=1"),
            (
                "/i.php?page=$1?",
                "/a/x&admin=1?b=1",
                "/i.php?page=x%26admin=1",
            ),
            ("/$host$uri", "/a/%20", "/app.example.com/a/%20"),
            ("https://new/$1", "/a/x%0D%0A?b", "https://new/x%0D%0A?b"),
            ("$scheme://new$request_uri", "/a/?b", "https://new/a/?b"),
        ] {
            assert_eq!(rewrite(target, uri).unwrap(), expected, "{target} {uri}");
        }
    }

    /// Without the limit, a rewrite that repeats `$1` turns one request into 12 MB.
    #[test]
    fn a_rewrite_has_a_limited_length() {
        let (target, longest) = ("$1".repeat(512), "x".repeat(EXPANDED_BYTES_MAX / 512));
        assert!(rewrite(&target, &format!("/a/{longest}")).is_some());
        assert_eq!(rewrite(&target, &format!("/a/{longest}x")), None);
    }

    #[test]
    fn variables_have_the_values_of_the_request() {
        let uri = Uri::from_static("/a?b=c");
        for (template, expected) in [
            (
                "https://$host/?rd=$escaped_request_uri",
                "https://app.example.com/?rd=%2Fa%3Fb%3Dc",
            ),
            (
                "$scheme://$http_host$request_uri",
                "https://App.example.com:8443/a?b=c",
            ),
            (
                "$is_request_port$request_port$uri$is_args$args",
                ":8443/a?b=c",
            ),
            ("${request_method}s $remote_addr", "GETs 127.0.0.1"),
        ] {
            assert_eq!(request_for(&uri).expand(template).unwrap(), expected);
        }
    }
}
