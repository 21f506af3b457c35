//! The annotations that the built-in Ingress serves. These tables drive the warnings at `kubectl apply`, the Events,
//! what `node/local_pods/ingress` reads, and the page deploy/docs/reference/ingress-annotations.md.

use Syntax::{
    Attribute, Flag, Line, Location, Names, Number, OneOf, Origins, Path, Pattern, Ranges, Seconds,
    SetHeaders, Size, Template, Token, Url,
};

use super::NGINX_PREFIX;
use super::syntax::{Syntax, parse_flag, trimmed};

/// The longest value, in bytes. Some values are copied for each path or request, and a variable in them may expand to
/// kilobytes.
const VALUE_BYTES_MAX: usize = 1_024;
/// The longest list for CORS, in bytes. All paths share it.
const LIST_BYTES_MAX: usize = 16_384;
const ANY_NUMBER: Syntax = Number(0, i32::MAX as i64);
const SAME_SITE: Syntax = OneOf(&["None", "Lax", "Strict"]);

/// The annotations of ingress-nginx, on an Ingress.
#[rustfmt::skip]
pub const NGINX: Dialect = Dialect { prefix: NGINX_PREFIX, annotations: &[
    served("affinity", OneOf(&["cookie"]), "", "a cookie keeps each browser with one pod, through every node"),
    served("affinity-canary-behavior", OneOf(&["sticky", "legacy"]), "sticky", "on a canary: with `legacy` it does not inherit the affinity"),
    served("affinity-mode", OneOf(&["balanced", "persistent"]), "balanced", "with `balanced`, a new pod takes over its share of the sessions"),
    vital("allowlist-source-range", Ranges, "", "all other visitors get 403").up_to(usize::MAX),
    served("app-root", Path, "", "redirects `/` of each host to this path, with 302"),
    served("auth-always-set-cookie", Flag, "", "none: the cookies from `auth-url` always reach the browser"),
    served("auth-method", OneOf(&["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]), "GET", "the method of the request to `auth-url`"),
    vital("auth-realm", Line, "Authentication Required", "the title of the password dialog"),
    served("auth-request-redirect", Template, "", "replaces the visitor's path in `X-Auth-Request-Redirect`"),
    vital("auth-response-headers", Names, "", "headers from `auth-url` for the backend; a visitor cannot set them"),
    vital("auth-secret", Line, "", "the Secret with the users and passwords"),
    served("auth-secret-type", OneOf(&["auth-file", "auth-map"]), "auth-file", "an `htpasswd` file in the key `auth`, or a key for each user"),
    vital("auth-signin", Template, "", "the page for visitors whom `auth-url` answers with 401"),
    served("auth-signin-redirect-param", Token, "rd", "the parameter that tells that page the visitor's URL"),
    served("auth-snippet", SetHeaders, "", "headers for `auth-url`. Other directives count as in any snippet"),
    vital("auth-type", OneOf(&["basic"]), "", "asks for a password"),
    vital("auth-url", Url, "", "a request passes only if this server answers with 2xx"),
    vital("backend-protocol", OneOf(&["HTTP", "HTTPS", "GRPC", "GRPCS", "AUTO_HTTP"]), "", "what the pods speak; any certificate is accepted. `AUTO_HTTP` is `HTTP`"),
    vital("canary", Flag, "false", "takes some requests of the Ingress with the same host and path"),
    served("canary-by-cookie", Token, "", "a cookie that says `always` or `never`; it precedes the weight"),
    served("canary-by-header", Token, "", "a header that says `always` or `never`; it precedes the cookie"),
    served("canary-by-header-pattern", Pattern, "", "selects requests in whose header it is found, instead"),
    served("canary-by-header-value", Line, "", "selects requests whose header has this value, instead of both"),
    served("canary-weight", ANY_NUMBER, "0", "the canary's share of the requests"),
    served("canary-weight-total", Number(100, i32::MAX as i64), "100", "the weight that means all requests"),
    served("cors-allow-credentials", Flag, "true", "`Access-Control-Allow-Credentials`"),
    served("cors-allow-headers", Names, "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization", "`Access-Control-Allow-Headers`").up_to(LIST_BYTES_MAX),
    served("cors-allow-methods", Names, "GET, PUT, POST, DELETE, PATCH, OPTIONS", "`Access-Control-Allow-Methods`"),
    served("cors-allow-origin", Origins, "*", "the sites that get CORS headers. Of an invalid list, the valid items count").up_to(LIST_BYTES_MAX),
    served("cors-expose-headers", Names, "", "`Access-Control-Expose-Headers`").up_to(LIST_BYTES_MAX),
    served("cors-max-age", Number(-1, i32::MAX as i64), "1728000", "`Access-Control-Max-Age`"),
    vital("denylist-source-range", Ranges, "", "these visitors get 403").up_to(usize::MAX),
    served("enable-cors", Flag, "false", "adds CORS headers, and answers `OPTIONS` with 204, without a login"),
    served("force-ssl-redirect", Flag, "false", "redirects HTTP to HTTPS for all hosts, with 308"),
    served("from-to-www-redirect", Flag, "false", "redirects the name with or without `www.` to the host, with 308, unless an Ingress has that name. For HTTPS, list both in `tls`"),
    served("permanent-redirect", Location, "", "redirects all requests to this URL; `$request_uri` keeps their path"),
    served("permanent-redirect-code", Number(300, 308), "301", "its status"),
    served("preserve-trailing-slash", Flag, "", "none: the redirect to HTTPS always keeps the path"),
    served("proxy-body-size", Size, "0", "a larger request gets 413; 0 means no limit"),
    served("proxy-read-timeout", Seconds, "300", "how long the backend may be silent; at most a day"),
    served("proxy-request-buffering", OneOf(&["on", "off"]), "on", "with `off`, a request's body of unknown length is not awaited"),
    vital("rewrite-target", Line, "", "the path and query for the backend, or a URL to redirect to with 302. The visitor's query is appended unless it ends with `?`. Implies `use-regex`"),
    served("session-cookie-change-on-failure", Flag, "false", "a session whose pod fails a request does not return to it"),
    served("session-cookie-domain", Attribute, "", "the cookie's `Domain`"),
    served("session-cookie-expires", ANY_NUMBER, "", "seconds until it `Expires`"),
    served("session-cookie-max-age", ANY_NUMBER, "", "its `Max-Age`"),
    served("session-cookie-name", Token, "INGRESSCOOKIE", "its name"),
    served("session-cookie-path", Attribute, "", "its `Path`; otherwise the rule's path, or `/` for a regular expression"),
    served("session-cookie-samesite", SAME_SITE, "", "its `SameSite`"),
    served("session-cookie-secure", Flag, "false", "it is `Secure` even for HTTP"),
    served("ssl-redirect", Flag, "", "redirects HTTP to HTTPS for the hosts in `tls`, with 308. It is the default for the class `nginx`"),
    served("temporal-redirect", Location, "", "like `permanent-redirect`, which it precedes"),
    served("temporal-redirect-code", Number(300, 307), "302", "its status"),
    vital("upstream-vhost", Line, "", "the `Host` for the backend"),
    served("use-regex", Flag, "false", "this Ingress' paths are regular expressions, except `Exact` ones"),
    vital("whitelist-source-range", Ranges, "", "the older name of `allowlist-source-range`").up_to(usize::MAX),
    served("x-forwarded-prefix", Template, "", "the `X-Forwarded-Prefix` for the backend, on paths that `rewrite-target` changes"),
] };

/// The annotations of ingress-nginx that begin with the first text have no effect without the second. The first row
/// that fits counts.
pub(super) const PREREQUISITES: [(&str, &str); 9] = [
    ("affinity-canary-", "canary"),
    ("affinity-", "affinity"),
    ("auth-response-", "auth-url"),
    ("auth-signin", "auth-url"),
    ("canary-by-header-", "canary-by-header"),
    ("canary-", "canary"),
    ("cors-", "enable-cors"),
    ("session-cookie-", "affinity"),
    ("x-forwarded-prefix", "rewrite-target"),
];

/// The annotations of Traefik, on a Service.
#[rustfmt::skip]
pub const TRAEFIK_SERVICE: Dialect = Dialect { prefix: "traefik.ingress.kubernetes.io/service.", annotations: &[
    served("serversscheme", OneOf(&["http", "https", "h2c"]), "", "what the pods speak; any certificate is accepted"),
    served("sticky.cookie", Flag, "", "a cookie keeps each browser with one pod, through every node. Each of the next annotations implies it"),
    served("sticky.cookie.domain", Attribute, "", "the cookie's `Domain`"),
    served("sticky.cookie.httponly", Flag, "false", "it is `HttpOnly`"),
    served("sticky.cookie.maxage", Number(-1, i32::MAX as i64), "0", "its `Max-Age`, unless 0"),
    served("sticky.cookie.name", Token, "", "its name; otherwise one for each port of the Service"),
    served("sticky.cookie.path", Attribute, "/", "its `Path`"),
    served("sticky.cookie.samesite", SAME_SITE, "", "its `SameSite`"),
    served("sticky.cookie.secure", Flag, "false", "it is `Secure`"),
] };

/// The served annotations of one controller.
pub struct Dialect {
    /// What their keys begin with.
    pub prefix: &'static str,
    /// Sorted by name.
    pub annotations: &'static [Served],
}

/// An annotation that is served.
pub struct Served {
    /// The key without its prefix.
    pub name: &'static str,
    /// The valid values.
    pub syntax: Syntax,
    /// The value that applies without a valid one, or "".
    pub default: &'static str,
    /// What it does, in Markdown.
    pub effect: &'static str,
    /// Whether an invalid value closes the Ingress, because the default could expose something.
    pub is_vital: bool,
    bytes_max: usize,
}

const fn served(
    name: &'static str,
    syntax: Syntax,
    default: &'static str,
    effect: &'static str,
) -> Served {
    Served {
        name,
        syntax,
        default,
        effect,
        is_vital: false,
        bytes_max: VALUE_BYTES_MAX,
    }
}

const fn vital(
    name: &'static str,
    syntax: Syntax,
    default: &'static str,
    effect: &'static str,
) -> Served {
    Served {
        is_vital: true,
        ..served(name, syntax, default, effect)
    }
}

impl Served {
    const fn up_to(self, bytes_max: usize) -> Self {
        Self { bytes_max, ..self }
    }
}

/// An annotation with a value that is not served as written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadValue {
    /// With its prefix.
    pub key: String,
    /// What is wrong, such as `must be true or false`.
    pub cause: String,
    /// Whether all requests are refused.
    pub closes: bool,
    /// What happens instead.
    pub consequence: &'static str,
}

/// The served annotations of one object.
pub struct Values<'a> {
    dialect: &'static Dialect,
    /// By name.
    valid: Vec<(&'static str, &'a str)>,
    /// The others.
    pub bad: Vec<BadValue>,
}

impl Dialect {
    /// The annotation with a name.
    pub fn find(&self, name: &str) -> Option<&'static Served> {
        let index = self
            .annotations
            .binary_search_by_key(&name, |served| served.name);
        Some(&self.annotations[index.ok()?])
    }

    /// Checks an object's annotations. An empty value counts as none.
    pub fn read<'a>(
        &'static self,
        annotations: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Values<'a> {
        let mut values = Values {
            dialect: self,
            valid: Vec::new(),
            bad: Vec::new(),
        };
        for (key, value) in annotations {
            let (served, value) = (
                key.strip_prefix(self.prefix)
                    .and_then(|name| self.find(name)),
                trimmed(value),
            );
            if let Some(served) = served.filter(|_| !value.is_empty()) {
                values.add(key, served, value);
            }
        }
        values.check_weight();
        values
    }
}

impl<'a> Values<'a> {
    /// The valid value, or the default. Panics if the table lacks `name`.
    pub fn text(&self, name: &str) -> Option<&'a str> {
        let served = self
            .dialect
            .find(name)
            .expect("only annotations of the table are read");
        self.given(name)
            .or((!served.default.is_empty()).then_some(served.default))
    }

    /// [`Self::text`] as a Boolean.
    pub fn flag(&self, name: &str) -> Option<bool> {
        parse_flag(self.text(name)?)
    }

    /// Whether [`Self::flag`] is true.
    pub fn is_true(&self, name: &str) -> bool {
        self.flag(name) == Some(true)
    }

    /// [`Self::text`] as a number or the like.
    pub fn parsed<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.text(name)?.parse().ok()
    }

    /// Whether the name of a valid annotation begins with `start`.
    pub fn has_any(&self, start: &str) -> bool {
        self.valid.iter().any(|(name, _)| name.starts_with(start))
    }

    fn given(&self, name: &str) -> Option<&'a str> {
        Some(self.valid.iter().find(|(given, _)| *given == name)?.1)
    }

    fn add(&mut self, key: &str, served: &Served, value: &'a str) {
        let fits = value.len() <= served.bytes_max;
        let cause = if !fits {
            format!("has more than {} bytes", served.bytes_max)
        } else if let Some(value) = served.syntax.read(value) {
            return self.valid.push((served.name, value));
        } else {
            format!("must be {}", served.syntax)
        };
        let consequence = match served.syntax {
            _ if served.is_vital => "Kagero's own Ingress answers 503 to everybody",
            // The default would allow every origin.
            Origins => {
                self.valid
                    .push((served.name, if fits { value } else { "" }));
                "what cannot be read allows no origin"
            }
            _ => "Kagero's own Ingress ignores it",
        };
        self.bad.push(BadValue {
            key: key.to_owned(),
            cause,
            closes: served.is_vital,
            consequence,
        });
    }

    fn check_weight(&mut self) {
        let name = "canary-weight";
        if self.given(name).is_some()
            && self.parsed::<u32>(name) > self.parsed("canary-weight-total")
        {
            self.bad.push(BadValue {
                key: format!("{}{name}", self.dialect.prefix),
                cause: "must be at most canary-weight-total".to_owned(),
                closes: false,
                consequence: "the canary gets all requests",
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_are_sorted_and_their_defaults_are_valid() {
        for table in [NGINX.annotations, TRAEFIK_SERVICE.annotations] {
            assert!(table.is_sorted_by(|a, b| a.name < b.name));
            for served in table.iter().filter(|served| !served.default.is_empty()) {
                assert_eq!(served.syntax.read(served.default), Some(served.default));
            }
        }
    }

    #[test]
    fn no_annotation_takes_a_second_header_line() {
        for dialect in [&NGINX, &TRAEFIK_SERVICE] {
            for served in dialect.annotations {
                let key = [dialect.prefix, served.name].concat();
                for value in ["a\r\nSet-Cookie: b", "/a\nb", "https://a/\nb"] {
                    assert_eq!(dialect.read([(&*key, value)]).bad.len(), 1, "{key}");
                }
            }
        }
    }

    #[test]
    fn a_bad_value_is_reported_and_gives_way_to_the_default() {
        for (name, value, expected, is_bad) in [
            (
                "permanent-redirect-code",
                "\u{feff}308\r\n",
                Some("308"),
                false,
            ),
            ("permanent-redirect-code", "200", Some("301"), true),
            ("canary-weight", "10%", Some("0"), true),
            ("canary-weight", "101", Some("101"), true),
            ("session-cookie-samesite", "lax", Some("Lax"), false),
            ("session-cookie-path", "/; Domain=b", None, true),
            ("cors-allow-origin", "https://a/", Some("https://a/"), true),
            ("permanent-redirect", "new.test", None, true),
            ("app-root", " ", None, false),
            ("auth-signin", "/in?$secret", None, true),
        ] {
            let key = [NGINX_PREFIX, name].concat();
            let values = NGINX.read([(&*key, value)]);
            assert_eq!(
                (values.text(name), !values.bad.is_empty()),
                (expected, is_bad),
                "{name}"
            );
        }
    }
}
