//! [`Table`]: the proxy's routing table. It finds the backend for a request's host and path.
//!
//! An exact host takes precedence over `*.host`, which takes precedence over rules for any host. Within a host, the
//! longest path wins. If the lengths are equal, an exact path wins. If there is still a tie, the earlier rule wins.
//!
//! If a rule is invalid or does not fit into a limit, its requests are refused. They must not go to a less specific
//! rule, which may lead to the same backend without authentication.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hyper::header::HeaderName;
use regex_lite::{Captures, Regex, RegexBuilder};

use crate::passwords::Users;
use crate::path::encode;

/// The size limits, in bytes, that are tried in turn to compile a pattern (a regular expression). regex-lite does not
/// report a pattern's size, so the smallest sufficient limit counts as the size. Typical patterns like `/app(/|$)(.*)`
/// take a few hundred bytes.
const PATTERN_SIZE_LIMITS: [usize; 7] = [
    1 << 10,
    2 << 10,
    4 << 10,
    8 << 10,
    16 << 10,
    32 << 10,
    64 << 10,
];
/// The maximum length of a pattern, in bytes. The time to parse it grows with the square of the number of named groups.
const PATTERN_TEXT_BYTES_MAX: usize = 4 << 10;
/// Each byte of a pattern counts as at least this much memory. That limits the time to parse all patterns, even those
/// that compile to nothing, like `(…){0}`.
const PATTERN_BYTES_PER_TEXT_BYTE: usize = 32;
/// The maximum total size of one host's patterns, in bytes. A request may be matched against all of these patterns. At
/// this limit and with the longest allowed path, matching takes a few tenths of a second.
const HOST_PATTERN_BYTES_MAX: usize = 256 << 10;
/// The maximum memory for the patterns of all hosts, in bytes. Ten thousand typical patterns fit. Without this
/// limit, one Ingress with a thousand hosts could take hundreds of megabytes. Refused patterns count too.
const ALL_PATTERN_BYTES_MAX: usize = 128 << 20;
/// The maximum length of a rewritten path before it is percent-encoded, in bytes: twice the longest path of a request.
/// A rewrite may repeat `$1` hundreds of times.
const REWRITTEN_BYTES_MAX: usize = 16 << 10;

/// The route for requests whose rewritten path would be longer than [`REWRITTEN_BYTES_MAX`].
static LONG_REWRITE_ROUTE: LazyLock<Arc<Route>> =
    LazyLock::new(|| closed_route("the Ingress's rewrite-target makes this path too long"));
/// The route for the requests of rules that do not fit into a limit.
static OVER_LIMIT_ROUTE: LazyLock<Arc<Route>> =
    LazyLock::new(|| closed_route("closed: the Ingresses have too many rules"));
/// The route for the requests of rules whose pattern cannot be compiled.
static INVALID_PATTERN_ROUTE: LazyLock<Arc<Route>> =
    LazyLock::new(|| closed_route("closed: an Ingress has an invalid regular expression"));

/// Which hosts and paths belong to a route.
#[derive(Clone, Debug)]
pub struct Rule {
    /// In lower case: `a.example.com`, `*.example.com` (the `*` matches exactly one label), or "" for any host.
    pub host: String,
    /// The paths that the rule matches.
    pub path: PathMatch,
    /// A new path for the backend, in which `$1` stands for the first capture group of [`PathMatch::Pattern`].
    pub rewrite: Option<String>,
    /// The route for matching requests.
    pub route: Arc<Route>,
}

/// How a path is compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathMatch {
    /// The whole path.
    Exact(String),
    /// The first segments of the path: `/a` matches `/a` and `/a/b`, but not `/ab`.
    Prefix(String),
    /// A case-insensitive regular expression that must match the start of the path.
    Pattern(String),
}

impl PathMatch {
    fn text(&self) -> &str {
        match self {
            Self::Exact(text) | Self::Prefix(text) | Self::Pattern(text) => text,
        }
    }
}

/// A backend, and the conditions for requests to it.
#[derive(Clone, Debug, Default)]
pub struct Route {
    /// The backend's name in error messages, e.g. `Service default/web`.
    pub name: String,
    /// The ready endpoints: `address:port`, or `name:port` for servers outside of the cluster. Routes share this list,
    /// because thousands of paths may lead to one Service.
    pub endpoints: Arc<[String]>,
    /// The `Host` header to send to the backend. If `None`, the client's `Host` header is sent.
    pub host: Option<String>,
    /// The protocol of the backend.
    pub protocol: Protocol,
    /// How long the backend may be silent before the request fails.
    pub read_timeout: Duration,
    /// The maximum size of a request body, in bytes. `None` means no limit.
    pub body_bytes_max: Option<u64>,
    /// Whether plain HTTP requests are redirected to HTTPS.
    pub needs_tls: bool,
    /// If set, only clients with these addresses may use the route.
    pub allowed_from: Option<AddressRanges>,
    /// Clients with these addresses may not use the route.
    pub denied_from: Option<AddressRanges>,
    /// If set, clients need one of these names and passwords.
    pub users: Option<Arc<Users>>,
    /// If set, this authentication server decides whether a request may pass.
    pub external_auth: Option<Arc<ExternalAuth>>,
    /// If set, all requests are refused with this reason.
    pub closed_reason: Option<String>,
}

/// An authentication server that decides whether a request may use a route.
#[derive(Clone, Debug)]
pub struct ExternalAuth {
    /// The server's host. If an Ingress has a rule for this host, the authentication request goes to that rule's backend.
    pub(crate) host: String,
    /// Whether `host` names a Service of the cluster. Ingress rules for such a host are ignored. Otherwise any user who
    /// may write an Ingress could replace the authentication server, and gain access to every route that uses it.
    pub(crate) is_service: bool,
    /// The path and query of the authentication request.
    pub(crate) path: String,
    /// The route to use if no Ingress has a rule for the host. `None` if `host` contains a variable like `$host`, whose
    /// value the client chooses. A client must never be able to select a server outside the cluster.
    pub(crate) server: Option<Arc<Route>>,
    /// The page to which browsers without permission are redirected.
    pub(crate) sign_in: Option<String>,
    /// Headers of the server's response that are passed on to the backend.
    pub(crate) response_headers: Vec<HeaderName>,
}

/// The protocol of a backend.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1.
    #[default]
    Http,
    /// HTTP/1.1 over TLS. As in ingress-nginx, any certificate is accepted.
    Https,
    /// HTTP/2 without TLS.
    Grpc,
    /// HTTP/2 over TLS. Any certificate is accepted.
    Grpcs,
}

/// Ranges of addresses, each as an address and a prefix length. Clones share the list, because thousands of paths may
/// have the same long list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressRanges(Arc<[(IpAddr, u32)]>);

impl AddressRanges {
    /// Parses a list like `10.0.0.0/8, 192.168.1.7`. Returns `None` if an item is neither a range nor an address.
    pub fn parse(text: &str) -> Option<Self> {
        let parse_range = |text: &str| {
            let (address, prefix_length) = match text.trim().split_once('/') {
                Some((address, prefix_length)) => (address, Some(prefix_length.parse().ok()?)),
                None => (text.trim(), None),
            };
            let address: IpAddr = address.parse().ok()?;
            let prefix_length_max = if address.is_ipv4() { 32 } else { 128 };
            let prefix_length = prefix_length.unwrap_or(prefix_length_max);
            (prefix_length <= prefix_length_max).then_some((address, prefix_length))
        };
        text.split(',')
            .map(parse_range)
            .collect::<Option<_>>()
            .map(Self)
    }

    /// Whether an address is in one of the ranges.
    pub fn contains(&self, client: IpAddr) -> bool {
        let contains_client =
            |(range, prefix_length): &(IpAddr, u32)| match (*range, client.to_canonical()) {
                (IpAddr::V4(range), IpAddr::V4(client)) => {
                    let differing_bits = range.to_bits() ^ client.to_bits();
                    differing_bits.leading_zeros() >= *prefix_length
                }
                (IpAddr::V6(range), IpAddr::V6(client)) => {
                    let differing_bits = range.to_bits() ^ client.to_bits();
                    differing_bits.leading_zeros() >= *prefix_length
                }
                _ => false,
            };
        self.0.iter().any(contains_client)
    }
}

/// All rules, ready to be searched.
#[derive(Debug, Default)]
pub struct Table {
    /// The rules of each host, in the order in which they are tried.
    hosts: BTreeMap<String, Vec<CompiledRule>>,
    /// See [`Self::close_host`]. There may be millions of such hosts, so only their hashes are kept.
    closed_hosts: BTreeSet<u64>,
}

#[derive(Debug)]
struct CompiledRule {
    path: PathMatch,
    /// `None` for a [`PathMatch::Pattern`] that is invalid or did not fit into a limit.
    pattern: Option<Regex>,
    rewrite: Option<String>,
    route: Arc<Route>,
}

/// The route for a request.
#[derive(Debug)]
pub(crate) struct RouteMatch<'a> {
    pub(crate) route: &'a Arc<Route>,
    /// The rewritten path for the backend. If `None`, the client's path is sent.
    pub(crate) path: Option<String>,
}

/// Counts the patterns of a table, to limit their memory and the time to compile and to match them.
#[derive(Default)]
struct PatternBudget {
    /// Counts towards [`ALL_PATTERN_BYTES_MAX`]. Refused patterns count too, because compiling them took time.
    all_bytes: usize,
    /// Counts towards [`HOST_PATTERN_BYTES_MAX`].
    bytes_by_host: BTreeMap<String, usize>,
}

impl PatternBudget {
    /// Compiles a pattern of a host. If it is refused, returns the route for its requests, and the reason.
    fn compile(&mut self, host: &str, text: &str) -> Result<Regex, (&'static Arc<Route>, String)> {
        let too_large = |hosts: &str| {
            let error = format!("the patterns of {hosts} are too large together");
            Err((LazyLock::force(&OVER_LIMIT_ROUTE), error))
        };
        if self.all_bytes >= ALL_PATTERN_BYTES_MAX {
            return too_large("all hosts");
        }
        let (compiled, bytes) = compile(text);
        let compiling_bytes =
            bytes.max(text.len().min(PATTERN_TEXT_BYTES_MAX) * PATTERN_BYTES_PER_TEXT_BYTE);
        let pattern = compiled.map_err(|error| {
            self.all_bytes += compiling_bytes;
            (LazyLock::force(&INVALID_PATTERN_ROUTE), error)
        })?;
        let host_bytes = self.bytes_by_host.entry(host.to_owned()).or_default();
        if *host_bytes + bytes > HOST_PATTERN_BYTES_MAX {
            self.all_bytes += compiling_bytes;
            return too_large(&format!("host {host:?}"));
        }
        // During a search, regex-lite stores the position of each capture group for each state of the pattern. So each
        // group needs about as much memory as the pattern itself. The whole match counts as a group.
        let memory_bytes = bytes * (1 + pattern.captures_len());
        if self.all_bytes + memory_bytes > ALL_PATTERN_BYTES_MAX {
            self.all_bytes += compiling_bytes;
            return too_large("all hosts");
        }
        self.all_bytes += memory_bytes.max(compiling_bytes);
        *host_bytes += bytes;
        Ok(pattern)
    }
}

impl Table {
    /// Builds a table from `rules`. A rule whose pattern is invalid or does not fit into a limit refuses all requests
    /// that it might match. An error message for each such rule is returned.
    pub fn new(rules: Vec<Rule>) -> (Self, Vec<String>) {
        let (mut hosts, mut errors) = (BTreeMap::<String, Vec<CompiledRule>>::new(), Vec::new());
        let mut budget = PatternBudget::default();
        for mut rule in rules {
            let pattern = match &rule.path {
                PathMatch::Pattern(text) => match budget.compile(&rule.host, text) {
                    Ok(pattern) => Some(pattern),
                    Err((route, error)) => {
                        errors.push(format!("{text}: {error}"));
                        rule.route = route.clone();
                        None
                    }
                },
                _ => None,
            };
            hosts.entry(rule.host).or_default().push(CompiledRule {
                path: rule.path,
                pattern,
                rewrite: rule.rewrite,
                route: rule.route,
            });
        }
        for compiled_rules in hosts.values_mut() {
            // The sort is stable, so among equal rules the earlier rule wins.
            compiled_rules.sort_by_key(|rule| {
                let is_exact = matches!(rule.path, PathMatch::Exact(_));
                Reverse((rule.path.text().len(), is_exact))
            });
        }
        let table = Self {
            hosts,
            closed_hosts: BTreeSet::new(),
        };
        (table, errors)
    }

    /// Refuses every request that reaches the rules of `host`, because some of these rules are missing. `host` has the
    /// form of [`Rule::host`].
    pub fn close_host(&mut self, host: &str) {
        self.closed_hosts.insert(hash_of(host));
    }

    /// Finds the route of a request. `path` must be [normalized](crate::path::normalize). `host` must be in lower case
    /// and have no port.
    pub(crate) fn find(&self, host: &str, path: &str) -> Option<RouteMatch<'_>> {
        let any_host = || self.find_in_rules_of("", path);
        self.find_in_rules_with_host(host, path).or_else(any_host)
    }

    /// Like [`find`](Self::find), but ignores the rules for any host.
    pub(crate) fn find_in_rules_with_host(&self, host: &str, path: &str) -> Option<RouteMatch<'_>> {
        let wildcard = || {
            let (_, rest) = host.split_once('.')?;
            self.find_in_rules_of(&format!("*.{rest}"), path)
        };
        self.find_in_rules_of(host, path).or_else(wildcard)
    }

    /// Searches the rules whose `host` field is exactly `host`.
    fn find_in_rules_of(&self, host: &str, path: &str) -> Option<RouteMatch<'_>> {
        if !self.closed_hosts.is_empty() && self.closed_hosts.contains(&hash_of(host)) {
            return Some(RouteMatch {
                route: LazyLock::force(&OVER_LIMIT_ROUTE),
                path: None,
            });
        }
        let mut compiled_rules = self.hosts.get(host)?.iter();
        compiled_rules.find_map(|rule| rule.match_path(path))
    }
}

fn closed_route(reason: &str) -> Arc<Route> {
    Arc::new(Route {
        name: "an Ingress".to_owned(),
        closed_reason: Some(reason.to_owned()),
        ..Route::default()
    })
}

fn hash_of(host: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(host.as_bytes());
    hasher.finish()
}

/// Whether a pattern might match a path. Compares only the plain text at the pattern's start.
fn might_match(pattern: &str, path: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-_".contains(c);
    let rest = pattern.trim_start_matches(is_plain);
    // `/a|/b` has two starts. The usual `(/|$)` has not.
    if rest.split("(/|$)").any(|part| part.contains('|')) {
        return true;
    }
    let is_last_optional = rest.starts_with(['?', '*', '{']);
    let length = (pattern.len() - rest.len()).saturating_sub(usize::from(is_last_optional));
    let start = path.get(..length);
    start.is_some_and(|start| start.eq_ignore_ascii_case(&pattern[..length]))
}

/// Compiles a pattern. Also returns the last of [`PATTERN_SIZE_LIMITS`] that was tried, which counts as its size.
fn compile(pattern: &str) -> (Result<Regex, String>, usize) {
    let [mut size, larger_sizes @ ..] = PATTERN_SIZE_LIMITS;
    if pattern.len() > PATTERN_TEXT_BYTES_MAX {
        let error = format!("a pattern may have at most {PATTERN_TEXT_BYTES_MAX} bytes");
        return (Err(error), size);
    }
    let mut builder = RegexBuilder::new(&format!("^(?:{pattern})"));
    builder.case_insensitive(true);
    let mut compile_within = |size| {
        let regex = builder.size_limit(size).build();
        regex.map_err(|error| error.to_string())
    };
    let mut compiled = compile_within(size);
    for larger in larger_sizes {
        // regex-lite tells the kind of an error only by its text.
        if compiled
            .as_ref()
            .is_err_and(|error| error.contains("size limit"))
        {
            (compiled, size) = (compile_within(larger), larger);
        }
    }
    (compiled, size)
}

impl CompiledRule {
    fn match_path(&self, path: &str) -> Option<RouteMatch<'_>> {
        // If the path does not match, a `?` returns `None` from this function. Otherwise `captures` is `Some` for a
        // compiled pattern, and `None` for the other kinds of rule.
        let captures = match (&self.path, &self.pattern) {
            (_, Some(pattern)) => Some(pattern.captures(path)?),
            (PathMatch::Exact(text), _) => (path == text).then_some(None)?,
            (PathMatch::Pattern(text), None) => might_match(text, path).then_some(None)?,
            (PathMatch::Prefix(text), _) => {
                let rest = path.strip_prefix(text.trim_end_matches('/'))?;
                (rest.is_empty() || rest.starts_with('/')).then_some(None)?
            }
        };
        let rewrite_to = |target: &String| rewrite(target, captures.as_ref());
        let (route, path) = match self.rewrite.as_ref().map(rewrite_to) {
            Some(None) => (LazyLock::force(&LONG_REWRITE_ROUTE), None),
            rewritten => (&self.route, rewritten.flatten()),
        };
        Some(RouteMatch { route, path })
    }
}

/// The percent-encoded path that `target` stands for. `None` if it is longer than [`REWRITTEN_BYTES_MAX`].
fn rewrite(target: &str, captures: Option<&Captures<'_>>) -> Option<String> {
    let mut path = String::new();
    if let Some(captures) = captures {
        let target = brace_group_numbers(target);
        // Each piece names at most one group, so the length is checked before it can multiply.
        let ends = target.match_indices('$').map(|(position, _)| position);
        let ends = ends.filter(|end| !target[..*end].ends_with('$')); // `$$` stands for `$`
        let mut start = 0;
        for end in ends.chain([target.len()]) {
            captures.expand(&target[start..end], &mut path);
            if path.len() > REWRITTEN_BYTES_MAX {
                return None;
            }
            start = end;
        }
    } else {
        path.push_str(target);
    }
    if !path.starts_with('/') {
        path.insert(0, '/');
    }
    Some(encode(&path))
}

/// Rewrites `$1` as `${1}`. nginx reads `$1a` as group 1 followed by `a`, but regex-lite would look for a group named `1a`.
fn brace_group_numbers(target: &str) -> String {
    let mut result = String::with_capacity(target.len() + 4);
    let mut rest = target.chars().peekable();
    while let Some(c) = rest.next() {
        match rest.peek() {
            Some(digit) if c == '$' && digit.is_ascii_digit() => {
                result.extend(['$', '{', *digit, '}']);
                rest.next();
            }
            _ => result.push(c),
        }
    }
    result
}

#[cfg(test)]
mod tests;
