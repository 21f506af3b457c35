//! Tests CEL with expressions from its specification, and with rules from published CustomResourceDefinitions.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::duration::parse_duration;
use super::*;

/// Evaluates an expression with `object` as the variable `self`. Returns the result in its `Debug` form, and the number
/// of steps that it took.
fn run_and_count(text: &str, object: &Value) -> Result<(String, usize), String> {
    const STEPS_MAX: usize = 100_000;
    let program =
        Program::parse(text, &mut Patterns::default()).map_err(|error| error.to_string())?;
    let mut steps = STEPS_MAX;
    let value = program.run(BTreeMap::from([("self", from_json(object))]), &mut steps)?;
    Ok((format!("{value:?}"), STEPS_MAX - steps))
}

fn run(text: &str, object: &Value) -> Result<String, String> {
    run_and_count(text, object).map(|(value, _)| value)
}

#[test]
fn true_expressions_evaluate_to_true() {
    let object = json!({
        "a": 1, "f": 2.5, "s": "web-1", "l": [1, 2, 3], "m": {"k": "v", "x-y": "z"}, "in": 1,
        "ports": [{"name": "a", "port": 80}, {"name": "b", "port": 443}],
        "time": "2026-01-01T00:00:00Z", "wait": "90s", "none": null,
    });
    let expressions = [
        "self.a == 1 && self.f > 2 && -self.a < 0 && !(self.a == 2)",
        "1 + 2 * 3 == 7 && (1 + 2) * 3 == 9 && 7 / 2 == 3 && 7 % 2 == 1 && 7.0 / 2.0 == 3.5",
        "self.l.all(x, x > 0) && self.l.exists(x, x == 3) && self.l.exists_one(x, x > 2)",
        "self.l.filter(x, x > 1).map(x, x * 2) == [4, 6]",
        "self.l.map(x, x > 1, x + 1) == [3, 4]",
        "self.l.all(i, v, v == i + 1)",
        "size(self.l) == 3 && self.s.size() == 5 && self.m.size() == 2",
        "has(self.a) && !has(self.b) && !has(self.none) && (!has(self.b) || self.b.c == 1)",
        "self.b.c == 1 || self.a == 1",
        "'k' in self.m && 2 in self.l && !('z' in self.m)",
        "self.m.x__dash__y == 'z' && self.__in__ == 1 && self.m['x-y'] == 'z'",
        "self.m.all(key, key.size() < 4)",
        r"self.s.matches('^[a-z]+-\\d$') && self.s.matches(r'^\w+-\d$')",
        "self.s.startsWith('web') && self.s.endsWith('1') && self.s.contains('-') && self.s.split('-')[1] == '1'",
        "self.s.substring(4) == '1' && self.s.indexOf('-') == 3 && ['a', 'b'].join('-') == 'a-b'",
        "self.a == 1 ? self.s == 'web-1' : false",
        "self.?b.?c.orValue(7) == 7 && self.?a.hasValue() && optional.none().orValue(1) == 1",
        "timestamp(self.time) < timestamp('2027-01-01T00:00:00Z') && self.time < timestamp('2027-01-01T00:00:00Z')",
        "duration(self.wait) == duration('1m30s') && self.wait > duration('1m')",
        "quantity('1Gi').isGreaterThan(quantity('1G')) && isQuantity('100m') && !isQuantity('x')",
        "isIP('10.0.0.1') && cidr('10.0.0.0/8').containsIP('10.1.2.3') && ip('::1').family() == 6",
        "url('https://a.example:8443/x?y').getHost() == 'a.example:8443' && !isURL('a b')",
        "[1, 2].isSorted() && [1, 2].sum() == 3 && [3, 1].min() == 1 && sets.contains([1, 2], [2])",
        "self.ports.all(p, self.ports.exists_one(q, q.name == p.name)) && type(self.a) == int",
        "cel.bind(x, self.a + 1, x * x) == 4 && {'a': 1}['a'] == 1 && self.l + [4] == [1, 2, 3, 4]",
        "\"\"\"a\nb\"\"\".size() == 3 // a remark\n",
        "timestamp(self.time).getFullYear() == 2026 && self.time.getMonth() == 0 && timestamp(self.time).getDayOfWeek() == 4",
        "timestamp(self.time).getHours('Europe/Berlin') == 1 && self.time.getHours('-08:30') == 15 && self.time.getDate('-08:30') == 31",
        "duration('90s').getMinutes() == 1 && self.wait.getMilliseconds() == 90000",
        "'a1b22'.findAll('[0-9]+') == ['1', '22'] && 'a1b22'.findAll('[0-9]+', 1) == ['1'] && 'a'.findAll('b') == []",
        "'%s has %d%%, %.2f and %x'.format([self.s, self.a, self.f, 255]) == 'web-1 has 1%, 2.50 and ff'",
        r#"'%s'.format([[1, 'a', null, {'b': 2.5}]]) == '[1, "a", null, {"b":2.500000}]'"#,
    ];
    for text in expressions {
        assert_eq!(run(text, &object), Ok("Bool(true)".to_owned()), "{text}");
    }
}

#[test]
fn errors_are_reported() {
    let object = json!({"a": 1, "l": [1]});
    let cases = [
        ("self.b", "no such key: b"),
        ("self.l[1]", "index out of bounds"),
        ("1 / 0", "division by zero"),
        ("1u / 0u", "division by zero"),
        ("1u % 0u", "division by zero"),
        ("{'a': 1, 'a': 2}", "duplicate key in a map"),
        ("9223372036854775807 + 1", "integer overflow"),
        (
            "self.a + 'x'",
            "no such overload: an operator for (int, string)",
        ),
        ("self.a == ", "Syntax error: unexpected None"),
        (
            "frobnicate(1)",
            "undeclared reference to the function 'frobnicate'",
        ),
        ("other", "undeclared reference to 'other'"),
    ];
    for (text, why) in cases {
        assert_eq!(run(text, &object), Err(why.to_owned()), "{text}");
    }
}

#[test]
fn object_literals_are_built() {
    let text = "Object{spec: Object.spec{replicas: self.a + 1, labels: {'b': [1, null]}}}";
    let program = Program::parse_standalone(text).unwrap();
    let object = json!({"a": 1});
    let variables = BTreeMap::from([("self", from_json(&object))]);
    let mut steps = 1_000;
    let value = program.run(variables, &mut steps).unwrap().to_json();
    assert_eq!(
        value,
        Ok(json!({"spec": {"replicas": 2, "labels": {"b": [1, null]}}}))
    );
}

#[test]
fn too_expensive_or_too_deep_expressions_are_refused() {
    let object = json!((0..40).collect::<Vec<_>>());
    let nested =
        "self.all(a, self.all(b, self.all(c, self.all(d, self.all(e, a + b + c + d + e >= 0)))))";
    let expected = Err("the expression takes too many steps for this object".to_owned());
    assert_eq!(run(nested, &object), expected);
    let parse = |text: &str| Program::parse(text, &mut Patterns::default());
    assert!(parse(&"(".repeat(10_000)).is_err());
    assert!(parse(&format!("1{}", ".a".repeat(10_000))).is_err());
    assert!(parse(&"!".repeat(50_000)).is_err());
    assert!(parse(&format!("1{}", " + 1".repeat(20_000))).is_err());
}

/// These expressions are short, but without the step limit they would use all memory or run for centuries.
#[test]
fn building_huge_values_exceeds_the_step_limit() {
    let object = json!((0..400).map(|n| n.to_string()).collect::<Vec<_>>());
    let long_text = "x".repeat(16_000);
    let doubling_calls = ".map(x, [x, x])".repeat(60);
    for expression in [
        // Each of the 60 `map` calls doubles the size of the value.
        format!("[1]{doubling_calls} == [1]{doubling_calls}"),
        format!("[1]{doubling_calls}.size() == [1]{doubling_calls}.sum()"),
        format!("cel.bind(a, '{long_text}', a.replace('', a).size() > 0)"),
        format!("self.join('{long_text}').size() > 0"),
        format!("self.map(x, '{long_text}' + x).size() > 0"),
        format!("self.map(x, b'{long_text}').size() > 0"),
        "self.all(x, sets.contains(self, self))".to_owned(),
        "self.exists(x, x.matches(x + '(a{100}){100}'))".to_owned(),
        format!("self.all(x, '{long_text}'.split('').size() > 0)"),
    ] {
        let expected = "the expression takes too many steps for this object";
        assert_eq!(
            run(&expression, &object),
            Err(expected.to_owned()),
            "{expression:.60}"
        );
    }
    // The parser limits the number of lists in one expression.
    let many_lists = "[1],".repeat(2_000);
    assert!(Program::parse(&format!("[{many_lists}]"), &mut Patterns::default()).is_err());
    // Doubling -1 s 63 times gives the most negative duration. Negating that duration overflows.
    let negated_minimum = format!(
        "[duration('-1s')]{}.map(x, -x)",
        ".map(x, x + x)".repeat(63)
    );
    assert_eq!(
        run(&negated_minimum, &object),
        Err("integer overflow".to_owned())
    );
}

#[test]
fn expressions_parsed_with_the_same_patterns_share_one_memory_limit() {
    let mut patterns = Patterns::default();
    let mut is_accepted = |text: &str| Program::parse(text, &mut patterns).is_ok();
    assert!(is_accepted("self == 1"));
    let long_text = vec!["1"; 10_000].join(",");
    assert!((0..100).any(|_| !is_accepted(&format!("[{long_text}]"))));
    assert!((0..1_000).any(|n| !is_accepted(&format!("self.matches('{n}.{{900}}')"))));
}

/// Regression test: these values counted as one step each, so a rule could make gigabytes of copies.
#[test]
fn long_keys_urls_and_numbers_cost_steps_by_their_length() {
    let run_with =
        |expression, value: Value| run(expression, &json!({"l": vec![0; 1_000], "v": value}));
    let print = "'%s'.format([self.l.map(x, self.v)]) != ''";
    let copy_path = "cel.bind(u, url(self.v), self.l.map(x, u.getEscapedPath())) != []";
    let long_url = format!("http://a/{}", "a".repeat(10_000));
    for (expression, short, long) in [
        (print, json!({"k": 0}), json!({"k".repeat(1_000): 0})),
        (print, json!(15), json!(1e308)),
        (copy_path, json!("http://a/a"), json!(long_url)),
    ] {
        assert_eq!(run_with(expression, short).unwrap(), "Bool(true)");
        let error = run_with(expression, long).unwrap_err();
        assert!(error.contains("too many steps"), "{error}");
    }
}

/// `format` has its own cost for each double, so the test above would pass without this weight.
#[test]
fn a_double_with_hundreds_of_digits_weighs_more_than_a_short_one() {
    assert_eq!(Val::Double(1.5).weight(100), 1);
    assert!(Val::Double(1e308).weight(100) >= 10);
}

/// Regression test: a rule that looked up time zones kept a thread busy for 9 s.
#[test]
fn a_time_zone_costs_extra_steps() {
    let object = json!({"l": vec![0; 1_000], "t": "2026-01-01T00:00:00Z"});
    for time in ["self.t", "timestamp(self.t)"] {
        let repeat = |call| run(&format!("self.l.all(x, {time}.{call} >= 0)"), &object);
        assert_eq!(repeat("getHours()").unwrap(), "Bool(true)");
        let error = repeat("getHours('Europe/Berlin')").unwrap_err();
        assert!(error.contains("too many steps"), "{error}");
    }
}

/// Regression test: a policy kept a copy of a long key for each of its validations.
#[test]
fn an_error_quotes_only_the_beginning_of_a_missing_key() {
    let error = run("self[self.a]", &json!({"a": "k".repeat(10_000)})).unwrap_err();
    assert!(error.starts_with("no such key: kkk") && error.len() < 200);
}

/// Regression test: each comparison weighed all of the heavy operand.
#[test]
fn a_comparison_takes_only_the_time_of_its_lighter_operand() {
    let heavy = format!("[1]{}", ".map(x, [x, x])".repeat(30));
    let text = format!("cel.bind(b, {heavy}, self.all(x, b != null && self != [1]))");
    let program = Program::parse(&text, &mut Patterns::default()).unwrap();
    let (object, mut steps) = (json!(vec![0; 50_000]), 5_000_000);
    let value = program.run(BTreeMap::from([("self", from_json(&object))]), &mut steps);
    assert_eq!(value.unwrap().to_json(), Ok(json!(true)));
}

/// Regression test: these ways to nest were not counted, so evaluating a rule could overflow the stack.
#[test]
fn operators_after_parentheses_and_object_literals_count_as_nesting() {
    let is_accepted = |text: String| Program::parse_standalone(&text).is_ok();
    let fields = ".a".repeat(100);
    assert!(is_accepted(format!("(self{fields}){fields}")));
    assert!(is_accepted(format!("[a{fields}, b{fields}, c{fields}]")));
    assert!(!is_accepted(format!("((self{fields}){fields}){fields}")));
    assert!(is_accepted(format!("[{}]", "Object{},".repeat(499))));
    assert!(!is_accepted(format!("[{}]", "Object{},".repeat(500))));
}

#[test]
fn reading_a_long_text_again_and_again_is_not_free() {
    let object = json!({"d": "0h".repeat(100), "s": "a".repeat(1_000), "k": "a".repeat(100_000), "l": vec![0; 1_000]});
    assert!(run("self.d < duration('1s')", &object).is_err());
    for text in [
        "self.s.findAll('a*b|a')",
        "cel.bind(m, optional.of({self.k: 1}), self.l.map(x, m[self.k]))",
    ] {
        assert!(run(text, &object).unwrap_err().contains("too many steps"));
    }
}

#[test]
fn a_built_map_equals_an_object_with_the_same_entries() {
    let text = "{'a': null} == self && self == {'a': null} && {'b': null} != self && {'a': 1} != self && {} != self";
    assert_eq!(run(text, &json!({"a": null})).unwrap(), "Bool(true)");
}

/// Regression test: one policy with such calls took 4 to 10 s for each write.
#[test]
fn formatting_doubles_and_parsing_urls_cost_extra_steps() {
    let object = json!({"l": vec![0; 1_000], "u": format!("http://a/{}", "a/../".repeat(100))});
    let repeat = |call| run(&format!("self.l.all(x, {call})"), &object);
    assert_eq!(
        repeat("'%s'.format([[1, 2]]) != self.u").unwrap(),
        "Bool(true)"
    );
    for call in [
        "'%.100e%f'.format([1e-308, 0.5]) != ''",
        "'%s'.format([{'a': [0.5, 0.5]}]) != ''",
        "isURL(self.u)",
    ] {
        assert!(
            repeat(call).unwrap_err().contains("too many steps"),
            "{call}"
        );
    }
}

#[test]
fn the_longest_duration_of_go_is_valid_but_a_much_longer_text_is_not() {
    assert!(parse_duration("-2500000h47m16.854775807s").is_some());
    assert!(parse_duration(&"1h".repeat(25)).is_none());
}

/// The number of steps that an expression takes.
fn steps_of(text: &str, object: &Value) -> usize {
    run_and_count(text, object).unwrap().1
}

/// Regression test: a step of these expressions took up to seven times as long as a plain one.
#[test]
fn scanning_strings_comparing_lists_and_parsing_times_cost_extra_steps() {
    let object = json!({"s": "a".repeat(8_000), "l": vec![0; 1_000], "d": "1h".repeat(24)});
    for (text, steps_min) in [
        ("self.s.substring(1)", 2_000),
        ("self.s.lastIndexOf('ba')", 2_000),
        ("self.s.split('aab')", 2_000),
        ("self.s.replace('', '')", 10_000),
        ("self.l == self.l", 2_000),
        ("duration(self.d)", 20),
        ("self.d.getHours()", 20),
    ] {
        assert!(steps_of(text, &object) >= steps_min, "{text}");
    }
    assert!(steps_of("self.s.startsWith('a')", &object) < 1_000);
}

/// A comparison pays for its lighter operand, so both must weigh as much as the parsing takes.
#[test]
fn comparing_a_long_duration_costs_more_than_comparing_a_text_of_its_length() {
    let steps_of = |expression, text: String| {
        let program = Program::parse(expression, &mut Patterns::default()).unwrap();
        let (object, mut steps) = (json!(text), 1_000);
        let variables = BTreeMap::from([("self", from_json(&object))]);
        program.run(variables, &mut steps).unwrap();
        1_000 - steps
    };
    for expression in ["self == duration('24h')", "[self] == [duration('24h')]"] {
        let [parsed, skipped] = ["1h", "ah"].map(|it| steps_of(expression, it.repeat(24)));
        assert!(parsed >= skipped + 12, "{expression}: {parsed}, {skipped}");
    }
}
