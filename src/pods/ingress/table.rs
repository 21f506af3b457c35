//! [`Table`]: the proxy's routing table. It finds the backend for a request's host and path.
//!
//! An exact host takes precedence over `*.host`, which takes precedence over rules for any host. Within a host, the
//! longest path wins. If the lengths are equal, an exact path wins. If there is still a tie, the earlier rule wins.
//!
//! If a rule is invalid or does not fit into a limit, its requests are refused. They must not go to a less specific
//! rule, which may lead to the same backend without authentication.

mod route;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use regex_lite::{Captures, Regex, RegexBuilder};

pub use route::{
    AddressRanges, AuthOptions, Canary, ExternalAuth, LookAhead, Protocol, Redirect, Route,
};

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
    /// A new path for the backend, perhaps with a query, or a URL to redirect to. `$1` stands for the first capture group
    /// of [`PathMatch::Pattern`], and `$host` and the like for parts of the request.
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
    /// The path or the pattern.
    pub fn text(&self) -> &str {
        match self {
            Self::Exact(text) | Self::Prefix(text) | Self::Pattern(text) => text,
        }
    }
}

/// All rules, ready to be searched.
#[derive(Debug, Default)]
pub struct Table {
    /// The rules of each host, in the order in which they are tried.
    hosts: BTreeMap<String, Vec<CompiledRule>>,
    /// See [`Self::close_host`]. There may be millions of such hosts, so only their hashes are kept.
    closed_hosts: BTreeSet<u64>,
    /// Whether one of the hosts in the other fields begins with `*`.
    has_wildcards: bool,
    /// See [`Self::reserve_host`].
    reserved_hosts: BTreeMap<String, BTreeSet<String>>,
    trusted_proxies: AddressRanges,
}

#[derive(Debug)]
struct CompiledRule {
    path: PathMatch,
    /// `None` for a [`PathMatch::Pattern`] that is invalid or did not fit into a limit.
    pattern: Option<Regex>,
    /// [`LookAhead::excluded`].
    excluded: Option<Box<Regex>>,
    /// The pattern for the canary's header.
    canary_pattern: Option<Box<Regex>>,
    rewrite: Option<String>,
    route: Arc<Route>,
}

/// The route for a request.
#[derive(Debug)]
pub(crate) struct RouteMatch<'a> {
    pub(crate) route: &'a Arc<Route>,
    /// [`Rule::rewrite`].
    pub(crate) rewrite: Option<&'a str>,
    /// The groups of the rule's pattern.
    pub(crate) groups: Option<Captures<'a>>,
    /// The pattern for the canary's header.
    pub(crate) canary_pattern: Option<&'a Regex>,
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
        for rule in rules {
            let mut compile = |text: &str| {
                budget.compile(&rule.host, text).map_err(|(route, error)| {
                    errors.push(format!("{text}: {error}"));
                    route
                })
            };
            let patterns = match (&rule.path, &rule.route.look_ahead) {
                (PathMatch::Pattern(text), None) => {
                    compile(text).map(|pattern| (Some(pattern), None))
                }
                (PathMatch::Pattern(_), Some(parts)) => compile(&parts.pattern)
                    .and_then(|pattern| Ok((Some(pattern), Some(compile(&parts.excluded)?)))),
                _ => Ok((None, None)),
            };
            let (route, (pattern, excluded)) = match patterns {
                Ok(patterns) => (rule.route, patterns),
                Err(closed_route) => {
                    let route = Route {
                        namespace: rule.route.namespace.clone(),
                        ..Route::clone(closed_route)
                    };
                    (Arc::new(route), (None, None))
                }
            };
            let canary_pattern = route.canary.as_ref().and_then(|canary| {
                // Unlike a path's pattern, this one may match anywhere, and case matters.
                compile(&format!(
                    ".*?(?-i:{})",
                    canary.rule.header_pattern.as_ref()?
                ))
                .ok()
            });
            hosts.entry(rule.host).or_default().push(CompiledRule {
                path: rule.path,
                pattern,
                excluded: excluded.map(Box::new),
                canary_pattern: canary_pattern.map(Box::new),
                rewrite: rule.rewrite,
                route,
            });
        }
        for compiled_rules in hosts.values_mut() {
            // The sort is stable, so among equal rules the earlier rule wins.
            compiled_rules.sort_by_key(|rule| {
                let is_exact = matches!(rule.path, PathMatch::Exact(_));
                Reverse((rule.route.is_tried_first, rule.path.text().len(), is_exact))
            });
        }
        let table = Self {
            has_wildcards: hosts.keys().any(|host| host.starts_with('*')),
            hosts,
            ..Self::default()
        };
        (table, errors)
    }

    /// Refuses every request that reaches the rules of `host`, because some of these rules are missing. `host` has the
    /// form of [`Rule::host`].
    pub fn close_host(&mut self, host: &str) {
        self.closed_hosts.insert(hash_of(host));
        self.has_wildcards |= host.starts_with('*');
    }

    /// Lets the requests for `host` that none of its rules matches reach only less specific rules of `namespaces`.
    /// `host` has the form of [`Rule::host`]. A wildcard's reservation applies to the hosts without their own.
    pub fn reserve_host(&mut self, host: &str, namespaces: BTreeSet<String>) {
        self.reserved_hosts.insert(host.to_owned(), namespaces);
        self.has_wildcards |= host.starts_with('*');
    }

    /// Believes what clients with these addresses say about their visitors in `X-Forwarded-For` and the like.
    pub fn trust_proxies(&mut self, proxies: AddressRanges) {
        self.trusted_proxies = proxies;
    }

    pub(crate) fn is_trusted_proxy(&self, address: IpAddr) -> bool {
        self.trusted_proxies.contains(address)
    }

    /// Finds the route of a request. `path` must be [normalized](crate::path::normalize). `host` must be in lower case
    /// and have no port.
    pub(crate) fn find<'a>(&'a self, host: &str, path: &'a str) -> Option<RouteMatch<'a>> {
        let any_host = || self.find_in_rules_of("", path, self.reservation(host));
        let wildcard = || {
            self.find_in_rules_of(
                &self.wildcard_of(host)?,
                path,
                self.reserved_hosts.get(host),
            )
        };
        self.find_in_rules_of(host, path, None)
            .or_else(wildcard)
            .or_else(any_host)
    }

    /// Whether a rule names exactly this host.
    pub(crate) fn has_host(&self, host: &str) -> bool {
        self.hosts.contains_key(host)
    }

    fn wildcard_of(&self, host: &str) -> Option<String> {
        let (_, rest) = self.has_wildcards.then_some(host)?.split_once('.')?;
        Some(format!("*.{rest}"))
    }

    fn reservation(&self, host: &str) -> Option<&BTreeSet<String>> {
        let of_wildcard = || self.reserved_hosts.get(&self.wildcard_of(host)?);
        self.reserved_hosts.get(host).or_else(of_wildcard)
    }

    /// Searches the rules whose `host` field is exactly `host`; only those of `namespaces`, if given.
    pub(crate) fn find_in_rules_of<'a>(
        &'a self,
        host: &str,
        path: &'a str,
        namespaces: Option<&BTreeSet<String>>,
    ) -> Option<RouteMatch<'a>> {
        if !self.closed_hosts.is_empty() && self.closed_hosts.contains(&hash_of(host)) {
            return Some(RouteMatch {
                route: LazyLock::force(&OVER_LIMIT_ROUTE),
                rewrite: None,
                groups: None,
                canary_pattern: None,
            });
        }
        let mut compiled_rules = self.hosts.get(host)?.iter().filter(|rule| {
            namespaces.is_none_or(|allowed| allowed.contains(&rule.route.namespace))
        });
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
    fn match_path<'a>(&'a self, path: &'a str) -> Option<RouteMatch<'a>> {
        if self
            .excluded
            .as_ref()
            .is_some_and(|excluded| excluded.is_match(path))
        {
            return None;
        }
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
        Some(RouteMatch {
            route: &self.route,
            rewrite: self.rewrite.as_deref(),
            groups: captures,
            canary_pattern: self.canary_pattern.as_deref(),
        })
    }
}

#[cfg(test)]
mod tests;
