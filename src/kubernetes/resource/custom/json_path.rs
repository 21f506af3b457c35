//! [`JsonPath`]: selects the value of a custom object that `kubectl get` shows in a column.
//!
//! Supports the part of Kubernetes' JSONPath that CRDs use: `.spec.replicas`, `['a']`, `[0]`, `[]`, `[-1:]`, `[*]` and
//! `[?(@.type=="Ready")]`. Only the first match is used, as in Kubernetes.

use serde_json::Value;

/// The maximum length of a path in bytes. This also limits the number of steps in a path. The limit is needed because
/// the path of every column is evaluated for every listed object.
pub(super) const PATH_BYTES_MAX: usize = 1_024;

/// A parsed path.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct JsonPath(Vec<Step>);

#[derive(Clone, Debug, PartialEq)]
enum Step {
    Field(String),
    /// `[start:end]`, where `end` is exclusive. Negative numbers count from the end of the list.
    Slice(Option<i64>, Option<i64>),
    /// `[index]`. A negative index counts from the end of the list.
    Element(i64),
    /// `[*]` or `.*`.
    Wildcard,
    /// `[?(@.path == value)]`, which selects items of a list.
    Filter {
        path: JsonPath,
        /// The operator and the value to compare with. If `None`, the path only has to exist.
        comparison: Option<(Operator, Value)>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The longer symbols come first, because `<` is also the start of `<=`.
const OPERATORS: [(&str, Operator); 6] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

impl JsonPath {
    /// Parses a path. Returns `None` if the text is not a valid path, or uses unsupported syntax.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text.len() > PATH_BYTES_MAX || !text.starts_with(['.', '[']) {
            return None;
        }
        let (mut steps, mut rest) = (Vec::new(), text);
        while !rest.is_empty() {
            rest = if let Some(inner) = rest.strip_prefix('[') {
                let end = find_closing_bracket(inner)?;
                steps.push(parse_bracket(inner[..end].trim())?);
                &inner[end + 1..]
            } else {
                let inner = rest.strip_prefix('.')?;
                let (name, after) = parse_field(inner);
                match name.as_str() {
                    // The field name may be empty only in `.[0]`, and in the path `.`, which means the whole object.
                    "" if after.starts_with('[') || after.is_empty() && steps.is_empty() => {}
                    "" => return None,
                    "*" => steps.push(Step::Wildcard),
                    _ => steps.push(Step::Field(name)),
                }
                after
            };
        }
        Some(Self(steps))
    }

    /// The first value that matches the path.
    pub(super) fn find<'a>(&self, value: &'a Value) -> Option<&'a Value> {
        find(&self.0, value)
    }
}

/// Parses a field name up to the next step, and returns it with the rest of the text. A backslash escapes the next
/// character.
fn parse_field(text: &str) -> (String, &str) {
    let mut name = String::new();
    let mut chars = text.char_indices();
    while let Some((index, c)) = chars.next() {
        match c {
            '.' | '[' => return (name, &text[index..]),
            '\\' => name.extend(chars.next().map(|(_, c)| c)),
            c => name.push(c),
        }
    }
    (name, "")
}

/// The position of the closing bracket. `text` begins right after the opening bracket.
fn find_closing_bracket(text: &str) -> Option<usize> {
    let (mut depth, mut open_quote) = (0, None);
    for (index, c) in text.char_indices() {
        match (open_quote, c) {
            (Some(open), c) if c == open => open_quote = None,
            (None, '\'' | '"') => open_quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') if depth == 0 => return Some(index),
            (None, ']') => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Parses the text between `[` and `]`.
fn parse_bracket(text: &str) -> Option<Step> {
    if text.is_empty() {
        return Some(Step::Element(0));
    }
    if text == "*" {
        return Some(Step::Wildcard);
    }
    if let Some(condition) = text.strip_prefix("?(") {
        return parse_filter(condition.strip_suffix(')')?.trim());
    }
    if let Some(Value::String(name)) = parse_literal(text) {
        return Some(Step::Field(name));
    }
    let parse_bound = |text: &str| match text.trim() {
        "" => Some(None),
        text => text.parse().ok().map(Some),
    };
    match text.split_once(':') {
        Some((start, end)) => Some(Step::Slice(parse_bound(start)?, parse_bound(end)?)),
        None => text.parse().ok().map(Step::Element),
    }
}

fn parse_filter(text: &str) -> Option<Step> {
    let parts = OPERATORS.iter().find_map(|(symbol, operator)| {
        let (path, literal) = text.split_once(symbol)?;
        Some((path, Some((*operator, parse_literal(literal.trim())?))))
    });
    let (path, comparison) = parts.unwrap_or((text, None));
    let path = path.trim().strip_prefix('@')?;
    let path = if path.is_empty() {
        JsonPath::default()
    } else {
        JsonPath::parse(path)?
    };
    Some(Step::Filter { path, comparison })
}

/// Parses a quoted string, a number, `true`, `false` or `null`.
fn parse_literal(text: &str) -> Option<Value> {
    for quote in ['\'', '"'] {
        let inner = text
            .strip_prefix(quote)
            .and_then(|text| text.strip_suffix(quote));
        if let Some(inner) = inner {
            return Some(inner.into());
        }
    }
    serde_json::from_str(text)
        .ok()
        .filter(|value: &Value| !value.is_object() && !value.is_array())
}

fn find<'a>(steps: &[Step], value: &'a Value) -> Option<&'a Value> {
    let Some((step, rest)) = steps.split_first() else {
        return Some(value);
    };
    let find_in = |items: &'a [Value]| items.iter().find_map(|item| find(rest, item));
    match (step, value) {
        (Step::Field(name), Value::Object(members)) => find(rest, members.get(name)?),
        (Step::Wildcard, Value::Array(items)) => find_in(items),
        (Step::Wildcard, Value::Object(members)) => {
            members.values().find_map(|member| find(rest, member))
        }
        (Step::Element(index), Value::Array(items)) => {
            find(rest, items.get(absolute_index(*index, items.len()))?)
        }
        (Step::Slice(start, end), Value::Array(items)) => {
            let start = start.map_or(0, |index| absolute_index(index, items.len()));
            let end = end.map_or(items.len(), |index| absolute_index(index, items.len()));
            find_in(items.get(start..end.min(items.len()))?)
        }
        (Step::Filter { path, comparison }, Value::Array(items)) => items
            .iter()
            .filter(|item| matches_filter(path, comparison.as_ref(), item))
            .find_map(|item| find(rest, item)),
        _ => None,
    }
}

/// Converts an index that may be negative (counted from the end) to an index from the start.
fn absolute_index(index: i64, item_count: usize) -> usize {
    let from_end =
        || item_count.saturating_sub(usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX));
    usize::try_from(index).unwrap_or_else(|_| from_end())
}

fn matches_filter(path: &JsonPath, comparison: Option<&(Operator, Value)>, item: &Value) -> bool {
    let Some(found) = path.find(item) else {
        return false;
    };
    let Some((operator, literal)) = comparison else {
        return true;
    };
    let ordering = match (found, literal) {
        (Value::String(a), Value::String(b)) => Some(a.cmp(b)),
        (Value::Number(a), Value::Number(b)) => a
            .as_f64()
            .zip(b.as_f64())
            .and_then(|(a, b)| a.partial_cmp(&b)),
        (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
        _ => None,
    };
    ordering.is_some_and(|ordering| match operator {
        Operator::Equal => ordering.is_eq(),
        Operator::NotEqual => ordering.is_ne(),
        Operator::Less => ordering.is_lt(),
        Operator::LessOrEqual => ordering.is_le(),
        Operator::Greater => ordering.is_gt(),
        Operator::GreaterOrEqual => ordering.is_ge(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_path_finds_the_first_matching_value() {
        let object = json!({
            "metadata": {"labels": {"app.kubernetes.io/name": "a"}},
            "status": {"conditions": [
                {"type": "Synced", "status": "False", "n": 1},
                {"type": "Ready", "status": "True", "n": 2},
            ]},
        });
        let cases = [
            (".status.conditions[0].type", json!("Synced")),
            (".status.conditions[].type", json!("Synced")),
            (".status.conditions[-1].type", json!("Ready")),
            (".status.conditions[-1:].type", json!("Ready")),
            (".status.conditions[*].status", json!("False")),
            (
                ".status.conditions[?(@.type==\"Ready\")].status",
                json!("True"),
            ),
            (
                ".status.conditions[?(@.type == 'Ready')].status",
                json!("True"),
            ),
            (".status.conditions[?(@.n>1)].type", json!("Ready")),
            (".status.conditions[?(@.n)].type", json!("Synced")),
            (r".metadata.labels.app\.kubernetes\.io/name", json!("a")),
            (".metadata.labels['app.kubernetes.io/name']", json!("a")),
            (".status.conditions[7].type", Value::Null),
            (
                ".status.conditions[?(@.type==\"None\")].status",
                Value::Null,
            ),
            (".spec.a.b", Value::Null),
        ];
        for (path, expected) in cases {
            let found = JsonPath::parse(path).unwrap().find(&object).cloned();
            assert_eq!(found.unwrap_or_default(), expected, "{path}");
        }
        for invalid in ["", "spec", ".a..b", ".a[", ".a[x]", ".a[?(b==1)]", "{.a}"] {
            assert_eq!(JsonPath::parse(invalid), None, "{invalid}");
        }
    }
}
