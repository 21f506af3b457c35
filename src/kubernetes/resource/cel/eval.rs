//! Evaluates parsed CEL expressions. All work is paid for from a budget of *steps*, and evaluation fails when the
//! budget is used up.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::arithmetic::{arithmetic, negate};
use super::expression::{Expression, Loop, LoopKind, Operator};
use super::steps::{COMPARISONS_PER_STEP, Steps};
use super::text::Text;
use super::value::{Val, no_overload};
use super::{functions, typed};
use crate::custom::pattern::Pattern;
use crate::limits::truncated;

type EvalResult<'a> = Result<Val<'a>, String>;

/// The cost of comparing values by their schemas, for each unit of their weight.
const STEPS_PER_KEYED_WEIGHT: usize = 4;

/// The names of types, which may be used like variables.
pub(super) const TYPE_NAMES: [&str; 13] = [
    "bool",
    "int",
    "uint",
    "double",
    "string",
    "bytes",
    "list",
    "map",
    "null_type",
    "optional_type",
    "type",
    "duration",
    "timestamp",
];

/// The variables of an expression, and the remaining budget of evaluation steps.
pub(super) struct Scope<'a, 's> {
    variables: BTreeMap<&'a str, Val<'a>>,
    steps: Steps<'s>,
}

impl<'a, 's> Scope<'a, 's> {
    pub(super) fn new(variables: BTreeMap<&'a str, Val<'a>>, steps: &'s mut usize) -> Self {
        Self {
            variables,
            steps: Steps::new(steps),
        }
    }

    pub(super) fn eval(&mut self, expression: &'a Expression) -> EvalResult<'a> {
        self.steps.spend(1)?;
        match expression {
            Expression::Variable(name) => self.variable(name),
            Expression::List(items) => self.eval_list(items),
            Expression::Map(entries) => self.eval_map(entries),
            Expression::Field {
                target,
                field,
                optional,
            } => {
                let target = self.eval(target)?;
                self.spend_on_lookup(&target, &Val::Text(Text::Borrowed(field)))?;
                field_of(&target, field, *optional)
            }
            Expression::Has { target, field } => {
                let target = self.eval(target)?;
                self.spend_on_lookup(&target, &Val::Text(Text::Borrowed(field)))?;
                Ok(Val::Bool(target.field(field).is_some()))
            }
            Expression::Item {
                target,
                index,
                optional,
            } => {
                let (target, index) = (self.eval(target)?, self.eval(index)?);
                self.spend_on_lookup(&target, &index)?;
                item_of(&target, &index, *optional)
            }
            Expression::Not(inner) => Ok(Val::Bool(!self.eval_bool(inner)?)),
            Expression::Negative(inner) => negate(&self.eval(inner)?),
            Expression::And(a, b) => self.eval_logical(a, b, false),
            Expression::Or(a, b) => self.eval_logical(a, b, true),
            Expression::Conditional(operands) => {
                let [condition, if_true, if_false] = &**operands;
                let is_true = self.eval_bool(condition)?;
                self.eval(if is_true { if_true } else { if_false })
            }
            Expression::Binary(operator, a, b) => {
                let (a, b) = (self.eval(a)?, self.eval(b)?);
                self.apply_operator(*operator, &a, &b)
            }
            Expression::Call {
                name,
                arguments,
                pattern,
            } => self.eval_call(name, arguments, pattern.as_deref()),
            Expression::Loop(inner) => self.eval_loop(inner),
            Expression::Bind { name, value, body } => {
                let value = self.eval(value)?;
                self.with_variable(name, value, |scope| scope.eval(body))
            }
            Expression::Bytes(bytes) => {
                self.steps.spend_on_text(bytes.len())?;
                Self::literal(expression)
            }
            _ => Self::literal(expression),
        }
    }

    /// Evaluates an item of a list or a value of a map; `None` if it is left out.
    fn eval_element(&mut self, element: &'a Expression) -> Result<Option<Val<'a>>, String> {
        let Expression::IfPresent(inner) = element else {
            return self.eval(element).map(Some);
        };
        match self.eval(inner)? {
            Val::Optional(value) => Ok(value.as_deref().cloned()),
            other => Err(no_overload("?", &[&other])),
        }
    }

    fn eval_list(&mut self, items: &'a [Expression]) -> EvalResult<'a> {
        self.steps.spend_on_items(items.len())?;
        let mut list = Vec::with_capacity(items.len());
        for item in items {
            list.extend(self.eval_element(item)?);
        }
        Ok(Val::list(list))
    }

    fn eval_map(&mut self, entries: &'a [(Expression, Expression)]) -> EvalResult<'a> {
        self.steps.spend_on_items(entries.len())?;
        let mut map = Vec::with_capacity(entries.len());
        for (key, value) in entries {
            if let (key, Some(value)) = (self.eval(key)?, self.eval_element(value)?) {
                self.insert(&mut map, key, value)?;
            }
        }
        Ok(Val::Map(Rc::new(map)))
    }

    /// Adds an entry to a map that the expression builds.
    fn insert(
        &mut self,
        map: &mut Vec<(Val<'a>, Val<'a>)>,
        key: Val<'a>,
        value: Val<'a>,
    ) -> Result<(), String> {
        // The new key is compared with all earlier keys.
        let comparisons = map.len().saturating_mul(self.steps.weight(&key));
        self.steps.spend(comparisons / COMPARISONS_PER_STEP)?;
        if map.iter().any(|(earlier, _)| earlier.equals(&key)) {
            return Err("duplicate key in a map".to_owned());
        }
        map.push((key, value));
        Ok(())
    }

    /// `pattern` is the second argument, if the parser has compiled it.
    fn eval_call(
        &mut self,
        name: &str,
        arguments: &'a [Expression],
        pattern: Option<&Pattern>,
    ) -> EvalResult<'a> {
        let mut values: Vec<Val<'a>> = Vec::with_capacity(arguments.len());
        for argument in arguments {
            // The alternative of an optional value is evaluated only if it is needed.
            match (name, values.as_slice()) {
                ("or", [first @ Val::Optional(Some(_))]) => return Ok(first.clone()),
                ("orValue", [Val::Optional(Some(value))]) => return Ok((**value).clone()),
                _ => values.push(self.eval(argument)?),
            }
        }
        if let (Some(pattern), [Val::Text(text), _, limit @ ..]) = (pattern, values.as_slice()) {
            return functions::search(name, text, pattern, limit, &mut self.steps);
        }
        for value in &values {
            let weight = self.steps.weight(value);
            self.steps.spend(weight)?;
            self.spend_on_parsing(value)?;
        }
        functions::call(name, &values, &mut self.steps)
    }

    /// Spends the steps to convert all items or entries of a value to the types of their schema.
    fn spend_on_parsing(&mut self, value: &Val<'a>) -> Result<(), String> {
        match value {
            Val::Typed(typed) => self.steps.spend_on_text(typed.parsed_bytes(None)),
            _ => Ok(()),
        }
    }

    /// Spends the steps to compare or merge two values by their schemas, which builds a key for each item.
    fn spend_on_keys(&mut self, a: &Val<'a>, b: &Val<'a>) -> Result<(), String> {
        let weight = self.steps.weight(a) + self.steps.weight(b);
        self.steps.spend(weight * STEPS_PER_KEYED_WEIGHT)
    }

    fn are_equal(&mut self, a: &Val<'a>, b: &Val<'a>) -> Result<bool, String> {
        if a.equals(b) {
            return Ok(true);
        }
        if !matches!((a, b), (Val::Typed(_), _) | (_, Val::Typed(_))) || a.size() != b.size() {
            return Ok(false);
        }
        self.spend_on_keys(a, b)?;
        Ok(typed::equals(a, b))
    }

    /// Spends the steps for a look-up in `target`. A map that the expression has built is searched linearly, and a
    /// string with a format is parsed.
    fn spend_on_lookup(&mut self, target: &Val<'a>, key: &Val<'a>) -> Result<(), String> {
        match target {
            Val::Map(entries) => {
                let comparisons = entries.len().max(1).saturating_mul(self.steps.weight(key));
                self.steps.spend(comparisons / COMPARISONS_PER_STEP)
            }
            Val::Typed(typed) => self.steps.spend_on_text(typed.parsed_bytes(Some(key))),
            Val::Optional(Some(inner)) => {
                self.steps.spend(1)?;
                self.spend_on_lookup(inner, key)
            }
            _ => Ok(()),
        }
    }

    /// The value of a literal.
    fn literal(expression: &'a Expression) -> EvalResult<'a> {
        match expression {
            Expression::Null => Ok(Val::Null),
            Expression::Type(name) => Ok(Val::Type(name)),
            Expression::Bool(value) => Ok(Val::Bool(*value)),
            Expression::Int(value) => Ok(Val::Int(*value)),
            Expression::Uint(value) => Ok(Val::Uint(*value)),
            Expression::Double(value) => Ok(Val::Double(*value)),
            Expression::Text(text) => Ok(Val::Text(Text::Borrowed(text))),
            Expression::Bytes(bytes) => Ok(Val::Bytes(Rc::new(bytes.clone()))),
            _ => Err("not a literal".to_owned()),
        }
    }

    fn variable(&self, name: &str) -> EvalResult<'a> {
        let value = self.variables.get(name).cloned();
        let as_type = || {
            TYPE_NAMES
                .into_iter()
                .find(|type_name| *type_name == name)
                .map(Val::Type)
        };
        value
            .or_else(as_type)
            .ok_or_else(|| format!("undeclared reference to '{name}'"))
    }

    fn eval_bool(&mut self, expression: &'a Expression) -> Result<bool, String> {
        match self.eval(expression)? {
            Val::Bool(value) => Ok(value),
            other => Err(format!("expected a bool, found {}", other.type_name())),
        }
    }

    /// Evaluates `&&` or `||`. `deciding_value` is false for `&&` and true for `||`: an operand with this value decides
    /// the result, and an error in the other operand is ignored.
    fn eval_logical(
        &mut self,
        a: &'a Expression,
        b: &'a Expression,
        deciding_value: bool,
    ) -> EvalResult<'a> {
        let first = self.eval_bool(a);
        if first == Ok(deciding_value) {
            return Ok(Val::Bool(deciding_value));
        }
        let second = self.eval_bool(b)?;
        if second == deciding_value {
            return Ok(Val::Bool(deciding_value));
        }
        first.map(Val::Bool)
    }

    /// Runs `body` while the variable `name` has this value. Afterwards, restores the previous value, if any.
    fn with_variable(
        &mut self,
        name: &'a str,
        value: Val<'a>,
        body: impl FnOnce(&mut Self) -> EvalResult<'a>,
    ) -> EvalResult<'a> {
        let shadowed = self.variables.insert(name, value);
        let result = body(self);
        match shadowed {
            Some(shadowed) => self.variables.insert(name, shadowed),
            None => self.variables.remove(name),
        };
        result
    }

    fn apply_operator(&mut self, operator: Operator, a: &Val<'a>, b: &Val<'a>) -> EvalResult<'a> {
        use Operator::{Equal, Greater, GreaterOrEqual, In, Less, LessOrEqual, NotEqual};
        // A weight is roughly the size of a value. A comparison stops at the end of the smaller operand.
        // Weighing lists and maps takes as long again.
        let weight = self.steps.lighter_weight(a, b);
        self.steps.spend(weight + weight.saturating_sub(1))?;
        let compare = |predicate: fn(Ordering) -> bool| {
            let order = a
                .order(b)
                .ok_or_else(|| no_overload("a comparison", &[a, b]));
            order.map(|order| Val::Bool(predicate(order)))
        };
        match operator {
            Equal => Ok(Val::Bool(self.are_equal(a, b)?)),
            NotEqual => Ok(Val::Bool(!self.are_equal(a, b)?)),
            Less => compare(Ordering::is_lt),
            LessOrEqual => compare(Ordering::is_le),
            Greater => compare(Ordering::is_gt),
            GreaterOrEqual => compare(Ordering::is_ge),
            In => {
                self.steps.spend(self.steps.weight(b))?;
                self.spend_on_parsing(b)?;
                if let Some(items) = b.items() {
                    return Ok(Val::Bool(items.iter().any(|item| item.equals(a))));
                }
                let entries = b.entries().ok_or_else(|| no_overload("in", &[a, b]))?;
                Ok(Val::Bool(entries.iter().any(|(key, _)| key.equals(a))))
            }
            _ => {
                if let (Operator::Add, Val::Typed(_), _) | (Operator::Add, _, Val::Typed(_)) =
                    (operator, a, b)
                {
                    self.spend_on_keys(a, b)?;
                }
                // The result of a concatenation is as long as both operands together.
                if let (Val::Text(a), Val::Text(b)) = (a, b) {
                    self.steps.spend_on_text(a.len() + b.len())?;
                } else {
                    let items = [a, b].into_iter().filter_map(Val::size).sum();
                    self.steps.spend_on_items(items)?;
                }
                arithmetic(operator, a, b)
            }
        }
    }

    fn eval_loop(&mut self, loop_macro: &'a Loop) -> EvalResult<'a> {
        let collection = self.eval(&loop_macro.collection)?;
        if matches!(loop_macro.kind, LoopKind::OptMap | LoopKind::OptFlatMap) {
            let Val::Optional(value) = collection else {
                return Err(no_overload("optMap", &[&collection]));
            };
            let Some(value) = value else {
                return Ok(Val::Optional(None));
            };
            let mapped = self.with_variable(&loop_macro.item, (*value).clone(), |scope| {
                scope.eval(&loop_macro.body)
            })?;
            if loop_macro.kind == LoopKind::OptFlatMap {
                return Ok(mapped);
            }
            return Ok(Val::Optional(Some(Rc::new(mapped))));
        }
        self.spend_on_parsing(&collection)?;
        let keys_and_items: Vec<(Val<'a>, Val<'a>)> =
            match (collection.items(), collection.entries()) {
                (Some(items), _) => items
                    .into_iter()
                    .enumerate()
                    .map(|(at, item)| (Val::Int(at as i64), item))
                    .collect(),
                (None, Some(entries)) if loop_macro.key.is_some() => entries,
                // With only one loop variable, a loop over a map iterates over the keys.
                (None, Some(entries)) => entries
                    .into_iter()
                    .map(|(key, _)| (Val::Null, key))
                    .collect(),
                _ => return Err(no_overload("a macro", &[&collection])),
            };
        self.steps.spend_on_items(keys_and_items.len())?;
        let (mut results, mut match_count, mut last_error) = (Vec::new(), 0, None);
        let mut entries = Vec::new();
        for (key, item) in keys_and_items {
            let outcome = self.eval_body(loop_macro, key.clone(), &item);
            match (loop_macro.kind, outcome) {
                (LoopKind::Map | LoopKind::TransformList, mapped) => results.extend(mapped?),
                (LoopKind::TransformMap, mapped) => {
                    entries.extend(mapped?.map(|value| (key, value)));
                }
                (LoopKind::TransformMapEntry, mapped) => {
                    if let Some(map) = mapped? {
                        self.insert_all(&mut entries, &map)?;
                    }
                }
                (LoopKind::Filter, Ok(Some(Val::Bool(true)))) => results.push(item),
                (LoopKind::All, Ok(Some(Val::Bool(false)))) => return Ok(Val::Bool(false)),
                (LoopKind::Exists, Ok(Some(Val::Bool(true)))) => return Ok(Val::Bool(true)),
                (LoopKind::ExistsOne, Ok(Some(Val::Bool(true)))) => match_count += 1,
                (_, Ok(Some(Val::Bool(_)))) => {}
                (_, Ok(_)) => return Err("a macro needs a condition".to_owned()),
                // As with `&&` and `||`, the error is ignored if a later item decides the result.
                (LoopKind::All | LoopKind::Exists, Err(why)) if self.steps.remaining() > 0 => {
                    last_error = Some(why);
                }
                (_, Err(why)) => return Err(why),
            }
        }
        if let Some(why) = last_error {
            return Err(why);
        }
        Ok(match loop_macro.kind {
            LoopKind::All => Val::Bool(true),
            LoopKind::Exists => Val::Bool(false),
            LoopKind::ExistsOne => Val::Bool(match_count == 1),
            LoopKind::TransformMap | LoopKind::TransformMapEntry => Val::Map(Rc::new(entries)),
            _ => Val::list(results),
        })
    }

    /// Adds the entries of `other` to a map that the expression builds.
    fn insert_all(
        &mut self,
        map: &mut Vec<(Val<'a>, Val<'a>)>,
        other: &Val<'a>,
    ) -> Result<(), String> {
        self.spend_on_parsing(other)?;
        let entries = other
            .entries()
            .ok_or_else(|| no_overload("transformMapEntry", &[other]))?;
        self.steps.spend_on_items(entries.len())?;
        entries
            .into_iter()
            .try_for_each(|(key, value)| self.insert(map, key, value))
    }

    /// Evaluates the loop body for one item; `None` if the macro has a condition, and that is false.
    fn eval_body(
        &mut self,
        loop_macro: &'a Loop,
        key: Val<'a>,
        item: &Val<'a>,
    ) -> Result<Option<Val<'a>>, String> {
        let mut is_skipped = false;
        let body = |scope: &mut Self| {
            if let Some(condition) = &loop_macro.condition
                && !scope.eval_bool(condition)?
            {
                is_skipped = true;
                return Ok(Val::Null);
            }
            scope.eval(&loop_macro.body)
        };
        let value = match &loop_macro.key {
            Some(name) => self.with_variable(name, key, |scope| {
                scope.with_variable(&loop_macro.item, item.clone(), body)
            }),
            None => self.with_variable(&loop_macro.item, item.clone(), body),
        };
        value.map(|value| (!is_skipped).then_some(value))
    }
}

/// Evaluates `target.field`, or `target.?field` if `optional` is true. A field of an optional value is optional too.
fn field_of<'a>(target: &Val<'a>, field: &str, optional: bool) -> EvalResult<'a> {
    if let Val::Optional(None) = target {
        return Ok(Val::Optional(None));
    }
    let is_target_optional = matches!(target, Val::Optional(_));
    let found = target.field(field);
    if optional || is_target_optional {
        return Ok(Val::Optional(found.map(Rc::new)));
    }
    found.ok_or_else(|| format!("no such key: {}", truncated(field)))
}

/// Evaluates `target[index]`, or `target[?index]` if `optional` is true. An item of an optional value is optional too.
fn item_of<'a>(target: &Val<'a>, index: &Val<'a>, optional: bool) -> EvalResult<'a> {
    if let Val::Optional(inner) = target {
        return match inner {
            Some(inner) => item_of(inner, index, true),
            None => Ok(Val::Optional(None)),
        };
    }
    let position = |index: i64| usize::try_from(index).ok();
    let found = match (target, index) {
        (Val::Typed(typed), _) => typed.get(index),
        (_, Val::Text(name)) => target.field(name),
        (Val::Array(items), Val::Int(index)) => {
            position(*index).and_then(|at| items.get(at)).map(Val::from)
        }
        (Val::List(items), Val::Int(index)) => {
            position(*index).and_then(|at| items.get(at)).cloned()
        }
        (Val::Map(entries), _) => {
            let entry = entries.iter().find(|(key, _)| key.equals(index));
            entry.map(|(_, value)| value.clone())
        }
        _ => None,
    };
    if optional {
        return Ok(Val::Optional(found.map(Rc::new)));
    }
    found.ok_or_else(|| match index {
        Val::Text(name) => format!("no such key: {}", truncated(name)),
        _ => "index out of bounds".to_owned(),
    })
}
