//! Tests how the routing table matches hosts and paths, and its limits.

use super::*;

pub(crate) fn route(name: &str) -> Arc<Route> {
    Arc::new(Route {
        name: name.to_owned(),
        ..Route::default()
    })
}

fn rule(host: &str, path: PathMatch, name: &str) -> Rule {
    Rule {
        host: host.to_owned(),
        path,
        rewrite: None,
        route: route(name),
    }
}

/// Builds a table in which each route's name is the index of its rule.
fn table(rules: &[(&str, PathMatch)]) -> Table {
    let rules = rules.iter().enumerate();
    let rules = rules.map(|(index, (host, path))| rule(host, path.clone(), &index.to_string()));
    let (table, errors) = Table::new(rules.collect());
    assert!(errors.is_empty(), "{errors:?}");
    table
}

fn prefix(text: &str) -> PathMatch {
    PathMatch::Prefix(text.to_owned())
}

fn exact(text: &str) -> PathMatch {
    PathMatch::Exact(text.to_owned())
}

fn route_name(table: &Table, host: &str, path: &str) -> Option<String> {
    table.find(host, path).map(|found| found.route.name.clone())
}

fn pattern_count(table: &Table) -> usize {
    let rules = table.hosts.values().flatten();
    rules.filter(|rule| rule.pattern.is_some()).count()
}

fn is_closed(table: &Table, host: &str, path: &str) -> bool {
    table
        .find(host, path)
        .unwrap()
        .route
        .closed_reason
        .is_some()
}

#[test]
fn no_other_rule_gets_the_requests_of_a_closed_host() {
    let mut table = table(&[
        ("", prefix("/")),
        ("a.b", prefix("/")),
        ("c.d", prefix("/")),
    ]);
    table.close_host("a.b");
    table.close_host("*.d");
    for (host, expected) in [("a.b", true), ("x.d", true), ("c.d", false), ("x.b", false)] {
        assert_eq!(is_closed(&table, host, "/admin"), expected, "{host}");
    }
}

#[test]
fn no_other_rule_gets_the_requests_of_a_pattern_that_does_not_fit() {
    let pattern = |text: &str| rule("a", PathMatch::Pattern(text.to_owned()), "r");
    for (last, path, expected) in [
        ("/admin(/|$)(.*)", "/Admin/x", true),
        ("/admin(/|$)(.*)", "/other", false),
        ("/admins?", "/admin", true),
        ("/admin|/other", "/other", true),
    ] {
        let mut rules = vec![pattern("/x"); HOST_PATTERN_BYTES_MAX / PATTERN_SIZE_LIMITS[0]];
        rules.extend([rule("a", prefix("/"), "open"), pattern(last)]);
        let (table, _) = Table::new(rules);
        assert_eq!(is_closed(&table, "a", path), expected, "{last} {path}");
    }
}

/// nginx supports the look-ahead in the second pattern, but regex-lite does not. The third pattern is too large.
#[test]
fn no_other_rule_gets_the_requests_of_a_pattern_that_cannot_be_compiled() {
    for text in ["/admin/(", "/admin/(?!public)", "/admin/(.{900}){900}"] {
        let invalid = rule("a", PathMatch::Pattern(text.to_owned()), "r");
        let (table, errors) = Table::new(vec![rule("a", prefix("/"), "open"), invalid]);
        assert_eq!(errors.len(), 1, "{text}");
        assert!(is_closed(&table, "a", "/admin/x"), "{text}");
        assert!(!is_closed(&table, "a", "/other"), "{text}");
    }
}

/// The examples of Kubernetes' documentation.
#[test]
fn exact_and_prefix_paths_match_as_in_kubernetes() {
    let cases = [
        (prefix("/"), "/any", true),
        (exact("/foo"), "/foo", true),
        (exact("/foo"), "/bar", false),
        (exact("/foo"), "/foo/", false),
        (exact("/foo/"), "/foo", false),
        (prefix("/foo"), "/foo", true),
        (prefix("/foo"), "/foo/", true),
        (prefix("/foo/"), "/foo", true),
        (prefix("/foo/"), "/foo/", true),
        (prefix("/aaa/bb"), "/aaa/bbb", false),
        (prefix("/aaa/bbb"), "/aaa/bbb/ccc", true),
        (prefix("/aaa/bbb"), "/aaa/bbbxyz", false),
    ];
    for (path, request_path, expected) in cases {
        let table = table(&[("", path.clone())]);
        assert_eq!(
            route_name(&table, "h", request_path).is_some(),
            expected,
            "{path:?} {request_path}"
        );
    }
}

#[test]
fn the_most_specific_host_and_then_the_longest_path_win() {
    let table = table(&[
        ("", prefix("/")),
        ("*.example.com", prefix("/")),
        ("a.example.com", prefix("/long")),
        ("a.example.com", prefix("/long/er")),
        ("a.example.com", exact("/long/er")),
        ("", prefix("/any/long")),
        ("", prefix("/any/long")),
    ]);
    let cases = [
        ("a.example.com", "/long/er", "4"),
        ("a.example.com", "/long/er/x", "3"),
        ("a.example.com", "/long", "2"),
        ("a.example.com", "/", "1"),
        ("b.example.com", "/long", "1"),
        ("c.b.example.com", "/", "0"),
        ("example.com", "/", "0"),
        ("other", "/any/long", "5"),
    ];
    for (host, path, expected) in cases {
        assert_eq!(
            route_name(&table, host, path).as_deref(),
            Some(expected),
            "{host}{path}"
        );
    }
}

#[test]
fn a_pattern_matches_the_start_of_a_path_in_any_case() {
    let table = table(&[("", PathMatch::Pattern("/some(/|$)(.*)".to_owned()))]);
    for (path, expected) in [
        ("/some", Some("")),
        ("/Some/new x", Some("new x")),
        ("/somes", None),
        ("/a/some", None),
    ] {
        let groups = table.find("h", path).and_then(|found| found.groups);
        assert_eq!(groups.as_ref().map(|groups| &groups[2]), expected, "{path}");
    }
}

#[test]
fn a_path_that_a_look_ahead_excludes_goes_to_the_next_rule() {
    let mut look = rule("", PathMatch::Pattern("/(?!(a|b))(.*)".to_owned()), "look");
    Arc::make_mut(&mut look.route).look_ahead = Some(Arc::new(LookAhead {
        pattern: "/(?:(a|b)){0}(.*)".to_owned(),
        excluded: "/(?:(a|b))".to_owned(),
    }));
    let mut first = rule("", exact("/"), "first");
    Arc::make_mut(&mut first.route).is_tried_first = true;
    let (table, _) = Table::new(vec![look, rule("", prefix("/a"), "next"), first]);
    for (path, expected) in [
        ("/c", Some("look")),
        ("/a", Some("next")),
        ("/B", None),
        ("/", Some("first")),
    ] {
        assert_eq!(route_name(&table, "h", path).as_deref(), expected, "{path}");
    }
    assert_eq!(&table.find("h", "/c").unwrap().groups.unwrap()[2], "c");
}

/// Without the limit, a user who may write an Ingress could keep the proxy busy for minutes with one request.
#[test]
fn the_total_size_of_the_patterns_of_one_host_is_limited() {
    let huge_rule = |host: &str, number: usize| {
        rule(
            host,
            PathMatch::Pattern(format!("/{number}(.{{500}})+")),
            "r",
        )
    };
    let rules = (0..100).map(|number| huge_rule("a", number));
    let (table, errors) = Table::new(rules.chain([huge_rule("b", 0)]).collect());
    assert!((1..100).contains(&pattern_count(&table)));
    assert_eq!(pattern_count(&table) + errors.len(), 101);
    assert!(table.hosts["b"][0].pattern.is_some());
    let small_rules =
        (0..100).map(|n| rule("a", PathMatch::Pattern(format!("/app{n}(/|$)(.*)")), "r"));
    let (_, errors) = Table::new(small_rules.collect());
    assert!(errors.is_empty(), "{errors:?}");
}

#[test]
fn address_ranges_accept_cidr_ranges_and_single_addresses() {
    let ranges = AddressRanges::parse("10.0.0.0/8, 192.168.1.7,fd00::/16").unwrap();
    for (client, expected) in [
        ("10.9.9.9", true),
        ("::ffff:10.9.9.9", true),
        ("11.0.0.1", false),
        ("192.168.1.7", true),
        ("192.168.1.8", false),
        ("fd00::1", true),
        ("fd01::1", false),
    ] {
        assert_eq!(
            ranges.contains(client.parse().unwrap()),
            expected,
            "{client}"
        );
    }
    let all = AddressRanges::parse("0.0.0.0/0").unwrap();
    assert!(all.contains("8.8.8.8".parse().unwrap()));
    for invalid in ["", "10.0.0.0/33", "a", "10.0.0.1;10.0.0.2"] {
        assert_eq!(AddressRanges::parse(invalid), None, "{invalid}");
    }
}

#[test]
fn clones_of_address_ranges_share_their_list() {
    let ranges = AddressRanges::parse("10.0.0.0/8").unwrap();
    let clone = ranges.clone();
    assert!(Arc::ptr_eq(&ranges.0, &clone.0));
}

#[test]
fn the_memory_for_the_patterns_of_all_hosts_is_limited() {
    let many_groups = PathMatch::Pattern("(a)".repeat(300));
    let rules = (0..100).map(|host| rule(&format!("h{host}"), many_groups.clone(), "r"));
    let (table, errors) = Table::new(rules.collect());
    assert!((1..50).contains(&pattern_count(&table)));
    assert!(errors[0].contains("all hosts"), "{errors:?}");
}

#[test]
fn the_length_of_a_pattern_is_limited_even_if_it_compiles_to_nothing() {
    let of_length = |bytes: usize| format!("({}){{0}}", "a".repeat(bytes - "(){0}".len()));
    assert!(compile(&of_length(PATTERN_TEXT_BYTES_MAX)).0.is_ok());
    let error = compile(&of_length(PATTERN_TEXT_BYTES_MAX + 1))
        .0
        .unwrap_err();
    assert!(error.contains("at most 4096 bytes"), "{error}");
}

#[test]
fn patterns_that_take_time_but_no_memory_use_up_the_budget() {
    let long = format!("({}){{0}}", "a".repeat(PATTERN_TEXT_BYTES_MAX - 10));
    for text in [&long, &long[1..], ".{1000}", "(.{900}){900}"] {
        let mut budget = PatternBudget {
            all_bytes: ALL_PATTERN_BYTES_MAX - (1 << 20),
            ..PatternBudget::default()
        };
        for _ in 0..100 {
            drop(budget.compile("a", text));
        }
        // This pattern is invalid, but it is not even parsed.
        let (_, error) = budget.compile("b", "(").unwrap_err();
        assert!(error.contains("all hosts"), "{error}");
    }
}

#[test]
fn a_pattern_with_a_syntax_error_is_parsed_only_once() {
    let (compiled, size) = compile("/a(?!b)");
    assert!(compiled.is_err());
    assert_eq!(size, PATTERN_SIZE_LIMITS[0]);
}

#[test]
fn requests_for_a_reserved_host_fall_through_only_to_its_namespaces() {
    let rules = [
        ("", "/x", "other"),
        ("*.b", "/x", "other"),
        ("", "/", "own"),
    ]
    .map(|(host, path, name)| {
        let mut rule = rule(host, prefix(path), name);
        name.clone_into(&mut Arc::make_mut(&mut rule.route).namespace);
        rule
    });
    let (mut table, _) = Table::new(rules.into());
    for host in ["a.b", "*.c"] {
        table.reserve_host(host, ["own".to_owned()].into());
    }
    for (host, expected) in [
        ("a.b", "own"),
        ("a.c", "own"),
        ("b.b", "other"),
        ("d", "other"),
    ] {
        assert_eq!(route_name(&table, host, "/x").unwrap(), expected, "{host}");
    }
}
