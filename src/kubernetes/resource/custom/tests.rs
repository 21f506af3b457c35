//! Tests the validation of custom resources, and the limits on the time and memory that their schemas may use.

use serde_json::json;

use super::*;

/// A custom resource of the kind `Frog`, whose field `spec` has this schema.
pub(super) fn resource_with_spec(schema: &Value) -> Resource {
    let schema = json!({"type": "object", "properties": {"spec": schema}});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
    let names = json!({"kind": "Frog", "plural": "frogs"});
    let spec =
        json!({"group": "example.com", "scope": "Cluster", "names": names, "versions": [version]});
    let source = json!({"metadata": {"name": "frogs.example.com"}, "spec": spec});
    Resource {
        definition: Arc::new(Definition::read(&source.to_string().into()).unwrap()),
        version_index: 0,
        conversions: ConversionCache::default(),
    }
}

/// The fields that have errors when `spec` changes from `before` to `after`. If `before` is null, the object is new.
fn invalid_fields(schema: &Value, before: Value, after: Value) -> Vec<String> {
    let resource = resource_with_spec(schema);
    let before = (!before.is_null()).then(|| json!({ "spec": before }));
    let mut causes = Causes::default();
    resource.validate(&json!({ "spec": after }), before.as_ref(), &mut causes);
    causes.iter().map(|cause| cause.field.clone()).collect()
}

/// The schema of a list of a frog's legs. Each leg has a `name`, and a `length` with the given schema.
fn legs_schema(list_type: &str, length: Value) -> Value {
    let leg =
        json!({"type": "object", "properties": {"name": {"type": "string"}, "length": length}});
    let mut list = json!({"type": "array", "items": leg, "x-kubernetes-list-type": list_type});
    if list_type == "map" {
        list["x-kubernetes-list-map-keys"] = json!(["name"]);
    }
    list
}

#[test]
fn an_unchanged_item_of_a_keyed_list_is_not_checked_against_a_stricter_schema() {
    let cel_maximum =
        json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self <= 5"}]});
    for length_schema in [json!({"type": "integer", "maximum": 5}), cel_maximum] {
        let leg = |name, length| json!({"name": name, "length": length});
        let before = json!([leg("left", 9), leg("right", 1)]);
        let errors_after = |list_type, after| {
            invalid_fields(
                &legs_schema(list_type, length_schema.clone()),
                before.clone(),
                after,
            )
        };
        let reordered = json!([leg("right", 2), leg("left", 9)]);
        assert_eq!(errors_after("map", reordered.clone()), [""; 0]);
        assert_eq!(
            errors_after("map", json!([leg("left", 8)])),
            ["spec[0].length"]
        );
        assert_eq!(
            errors_after("atomic", reordered),
            ["spec[1].length"],
            "the items of an atomic list have no keys, so a moved item is checked again"
        );
        assert_eq!(errors_after("atomic", before.clone()), [""; 0]);
    }
}

#[test]
fn a_rule_that_uses_old_self_also_checks_unchanged_values() {
    let must_grow =
        json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self > oldSelf"}]});
    assert_eq!(invalid_fields(&must_grow, Value::Null, json!(1)), [""; 0]);
    assert_eq!(invalid_fields(&must_grow, json!(1), json!(2)), [""; 0]);
    assert_eq!(invalid_fields(&must_grow, json!(1), json!(1)), ["spec"]);
}

#[test]
fn a_rule_with_an_optional_old_value_also_checks_new_objects() {
    let rule = json!({"rule": "oldSelf.hasValue() || self == 0", "optionalOldSelf": true});
    let starts_at_zero = json!({"type": "integer", "x-kubernetes-validations": [rule]});
    assert_eq!(
        invalid_fields(&starts_at_zero, Value::Null, json!(0)),
        [""; 0]
    );
    assert_eq!(
        invalid_fields(&starts_at_zero, Value::Null, json!(1)),
        ["spec"]
    );
    assert_eq!(invalid_fields(&starts_at_zero, json!(0), json!(1)), [""; 0]);
}

#[test]
fn only_nullable_items_may_be_null() {
    let list =
        |nullable| json!({"type": "array", "items": {"type": "string", "nullable": nullable}});
    assert_eq!(
        invalid_fields(&list(true), Value::Null, json!(["a", null])),
        [""; 0]
    );
    assert_eq!(
        invalid_fields(&list(false), Value::Null, json!(["a", null])),
        ["spec[1]"]
    );
}

#[test]
fn long_error_messages_make_validation_stop_early() {
    let long_text = "x".repeat(1_000_000);
    let rule = json!({"rule": "false", "message": long_text});
    for item in [
        json!({"type": "integer", "enum": [long_text]}),
        json!({"type": "integer", "x-kubernetes-validations": [rule]}),
    ] {
        let list = json!({"type": "array", "items": item});
        let errors = invalid_fields(&list, Value::Null, json!(vec![0; 60]));
        // All 60 items are invalid, but long messages count against the work limit of a validation. So validation stops
        // before it has reported half of the items.
        assert!((1..30).contains(&errors.len()), "{}", errors.len());
    }
}

#[test]
fn the_cache_counts_the_memory_of_schemas_and_keeps_those_in_use() {
    let schema = json!({"type": "object", "enum": vec![json!({"": 0}); 1_000]});
    let mut cache = DefinitionCache {
        lookup_count: 0,
        definitions: BTreeMap::new(),
    };
    for (last_used, name) in [(1, "watched"), (2, "old"), (3, "new")] {
        let resource = resource_with_spec(&schema);
        assert!(!resource.load_schema(0) && !resource.is_schema_loaded());
        assert!(resource.load_schema(SCHEMAS_BYTES_MAX));
        let entry = (last_used, resource.definition);
        cache.definitions.insert(name.to_owned(), entry);
    }
    // Holding this clone marks the definition as in use, as a watch would.
    let watched_definition = cache.definitions["watched"].1.clone();
    assert!(watched_definition.source().len() < 10_000);
    // The JSON is small, but the parsed schemas are so large that only one unused definition fits into the limit.
    let unused_bytes_max = 1_000_000;
    assert_eq!(cache.evict(unused_bytes_max).len(), 1);
    assert!(!cache.definitions.contains_key("old"));
}

#[test]
fn large_defaults_raise_the_estimated_cost_of_a_read() {
    // Each item of the list gets a default for the field `name`. So a long name makes every item much larger.
    let list_with_default = |name: &str| {
        let item =
            json!({"type": "object", "properties": {name: {"type": "integer", "default": 0}}});
        resource_with_spec(&json!({"type": "array", "items": item}))
    };
    let stored_bytes = 3_000;
    assert!(list_with_default("port").decode_work_bytes(stored_bytes) < 3_100);
    let resource = list_with_default(&"x".repeat(1_000));
    assert!(resource.decode_work_bytes(stored_bytes) > 32 << 10);
    // These defaults would add about 10 MB, but the growth of an object is limited.
    let mut object = json!({"spec": vec![json!({}); 10_000]});
    resource.convert_for_client(&mut object);
    assert!(object.to_string().len() < 2 * BODY_BYTES_MAX);
}

/// Regression test: an error counted as one step, so twenty million errors kept a thread busy for 6 s.
#[test]
fn errors_count_towards_the_limit_on_steps_even_if_they_are_not_reported() {
    let names: Vec<String> = (0..100).map(|number| format!("a{number}")).collect();
    let schema = json!({"type": "array", "items": {"type": "object", "not": {"required": names}}});
    let errors = |items| invalid_fields(&schema, Value::Null, json!(vec![json!({}); items]));
    assert_eq!(errors(1_000), [""; 0]);
    // The error about the limit belongs to the whole object, whose path is empty.
    assert_eq!(errors(2_000).last(), Some(&String::new()));
}

/// Regression test: thousands of formats for one long string kept a thread busy for more than 10 s.
#[test]
fn the_bytes_that_a_format_reads_count_towards_the_limit_on_steps() {
    let text = json!(format!("http://a/{}", "a".repeat(20_000)));
    let errors = |formats| {
        let schema = json!({"type": "string", "allOf": vec![json!({"format": "uri"}); formats]});
        invalid_fields(&schema, Value::Null, text.clone())
    };
    assert_eq!(errors(10), [""; 0]);
    assert_eq!(errors(400), [""]);
}

#[test]
fn a_stored_rule_that_was_written_for_the_types_of_json_still_runs() {
    let rules = json!([{"rule": "self.startsWith('2026')"}, {"rule": "self.unheardOf()"}]);
    let schema = json!({"type": "string", "format": "date", "x-kubernetes-validations": rules});
    assert_eq!(
        invalid_fields(&schema, Value::Null, json!("2026-01-01")),
        [""; 0]
    );
    assert_eq!(
        invalid_fields(&schema, Value::Null, json!("2027-01-01")),
        ["spec"]
    );
}

#[test]
fn a_stored_pattern_or_rule_either_checks_or_is_named_as_skipped() {
    for (bytes, expected) in [(1, (1, 0)), (20_000, (0, 1))] {
        let pattern = "a".repeat(bytes);
        let rules = json!([{"rule": format!("self.matches('{pattern}')")}]);
        for schema in [
            json!({"type": "string", "pattern": pattern}),
            json!({"type": "string", "x-kubernetes-validations": rules}),
        ] {
            let errors = invalid_fields(&schema, Value::Null, json!("b"));
            let skipped = skipped_checks(resource_with_spec(&schema).definition.source());
            assert_eq!((errors.len(), skipped.count()), expected, "{bytes}");
        }
    }
}

#[test]
fn a_reordered_set_equals_its_previous_value() {
    let set =
        json!({"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "set"});
    let schema = json!({"type": "object", "properties": {"s": set}, "x-kubernetes-validations": [{"rule": "self == oldSelf"}]});
    let errors = |after| invalid_fields(&schema, json!({"s": ["a", "b"]}), json!({ "s": after }));
    assert_eq!(errors(["b", "a"]), [""; 0]);
    assert_eq!(errors(["b", "c"]), ["spec"]);
}

#[test]
fn decoding_bytes_again_and_again_counts_towards_the_limit_on_steps() {
    let fields = json!({"b": {"type": "string", "format": "byte"}, "l": {"type": "array", "items": {"type": "integer"}}});
    let rules = json!([{"rule": "self.l.all(x, has(self.b))"}]);
    let schema = json!({"type": "object", "properties": fields, "x-kubernetes-validations": rules});
    let errors = |count| {
        invalid_fields(
            &schema,
            Value::Null,
            json!({"b": "YWJj".repeat(100_000), "l": vec![0; count]}),
        )
    };
    assert_eq!(errors(2), [""; 0]);
    assert_eq!(errors(100), ["spec"]);
}
