//! Checks the types in an expression before it is stored, so that a misspelt field is found at once.
//!
//! Where a type is not certain, the check passes. So it refuses nothing that Kubernetes accepts, but it accepts some
//! expressions that Kubernetes refuses.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::duration::parse_duration;
use super::eval::TYPE_NAMES;
use super::expression::{Expression, Loop, LoopKind};
use super::functions;
use super::types::Type;
use crate::limits::truncated;

type CheckResult<'s> = Result<Type<'s>, String>;

/// The type of an expression that may read these variables.
pub(super) fn type_of<'s>(
    expression: &Expression,
    variables: &BTreeMap<&str, Type<'s>>,
) -> CheckResult<'s> {
    let mut checker = Checker {
        variables: variables
            .iter()
            .map(|(name, ty)| (*name, ty.clone()))
            .collect(),
        is_in_format: false,
    };
    checker.check(expression)
}

struct Checker<'a, 's> {
    /// A later variable hides an earlier one of the same name.
    variables: Vec<(&'a str, Type<'s>)>,
    /// Whether this is an argument of `format`, where a list may have items of different types.
    is_in_format: bool,
}

impl<'a, 's> Checker<'a, 's> {
    fn check(&mut self, expression: &'a Expression) -> CheckResult<'s> {
        match expression {
            Expression::Null => Ok(Type::Dyn),
            Expression::Bool(_) => Ok(Type::BOOL),
            Expression::Int(_) => Ok(Type::Named("int")),
            Expression::Uint(_) => Ok(Type::Named("uint")),
            Expression::Double(_) => Ok(Type::Named("double")),
            Expression::Text(_) => Ok(Type::STRING),
            Expression::Bytes(_) => Ok(Type::Named("bytes")),
            Expression::Type(_) => Ok(Type::Named("type")),
            Expression::Variable(name) => self.variable(name),
            Expression::List(items) => Ok(Type::List(Rc::new(self.common_type(items)?))),
            Expression::Map(entries) => self.check_map(entries),
            Expression::IfPresent(inner) => self.call("value", [&**inner]),
            Expression::Field {
                target,
                field,
                optional,
            } => self.check_field(target, field, *optional),
            Expression::Has { target, field } => {
                self.check_field(target, field, false).map(|_| Type::BOOL)
            }
            Expression::Item {
                target,
                index,
                optional,
            } => self.call(if *optional { "[?]" } else { "[]" }, [&**target, index]),
            Expression::Not(inner) => self.call("!", [&**inner]),
            Expression::Negative(inner) => self.call("-", [&**inner]),
            Expression::And(a, b) => self
                .call("&&", [&**a])
                .and_then(|_| self.call("&&", [&**b])),
            Expression::Or(a, b) => self
                .call("||", [&**a])
                .and_then(|_| self.call("||", [&**b])),
            Expression::Conditional(operands) => self.call("?", operands.iter()),
            Expression::Binary(operator, a, b) => self.call(operator.symbol(), [&**a, b]),
            Expression::Call {
                name,
                arguments,
                pattern,
            } => {
                let is_valid_pattern = pattern
                    .as_ref()
                    .is_some_and(|pattern| pattern.go_error.is_none());
                check_literals(name, arguments, is_valid_pattern)?;
                self.check_call(name, arguments)
            }
            Expression::Loop(inner) => self.check_loop(inner),
            Expression::Bind { name, value, body } => {
                let value = self.check(value)?;
                self.variables.push((name, value.without_parts()));
                let result = self.check(body);
                self.variables.pop();
                result
            }
        }
    }

    fn variable(&self, name: &str) -> CheckResult<'s> {
        match self.variables.iter().rfind(|(known, _)| *known == name) {
            Some((_, ty)) => Ok(ty.clone()),
            None if TYPE_NAMES.contains(&name) => Ok(Type::Named("type")),
            None => Err(format!("undeclared reference to '{}'", truncated(name))),
        }
    }

    fn call(
        &mut self,
        name: &str,
        arguments: impl IntoIterator<Item = &'a Expression>,
    ) -> CheckResult<'s> {
        let mut types = Vec::new();
        for argument in arguments {
            types.push(self.check(argument)?);
        }
        Type::of_call(name, &types)
    }

    fn check_call(&mut self, name: &str, arguments: &'a [Expression]) -> CheckResult<'s> {
        let was_in_format = self.is_in_format;
        self.is_in_format |= name == "format";
        let result = self.call(name, arguments);
        self.is_in_format = was_in_format;
        result
    }

    fn check_field(
        &mut self,
        target: &'a Expression,
        field: &str,
        optional: bool,
    ) -> CheckResult<'s> {
        Ok(match self.check(target)?.field(field)? {
            ty @ Type::Optional(_) => ty,
            ty if optional => Type::Optional(Rc::new(ty)),
            ty => ty,
        })
    }

    fn check_map(&mut self, entries: &'a [(Expression, Expression)]) -> CheckResult<'s> {
        let key = self.common_type(entries.iter().map(|(key, _)| key))?;
        let value = self.common_type(entries.iter().map(|(_, value)| value))?;
        Ok(Type::map(&key, value))
    }

    /// The type of all items of a list, or of all keys or values of a map.
    fn common_type(&mut self, items: impl IntoIterator<Item = &'a Expression>) -> CheckResult<'s> {
        let mut common: Option<Type<'s>> = None;
        for item in items {
            let ty = self.check(item)?;
            common = Some(match common {
                None => ty,
                Some(common) if self.is_in_format => common.join(&ty).unwrap_or(Type::Dyn),
                Some(common) => expect(&common, &ty)?,
            });
        }
        Ok(common.unwrap_or(Type::Dyn))
    }

    fn check_loop(&mut self, loop_macro: &'a Loop) -> CheckResult<'s> {
        let is_on_optional = matches!(loop_macro.kind, LoopKind::OptMap | LoopKind::OptFlatMap);
        let (key, item) = match self.check(&loop_macro.collection)? {
            Type::Dyn => (Type::Dyn, Type::Dyn),
            Type::Optional(inner) if is_on_optional => (Type::Dyn, (*inner).clone()),
            Type::List(item) if !is_on_optional => (Type::Named("int"), (*item).clone()),
            Type::Map(key, value) if !is_on_optional => {
                let item = if loop_macro.key.is_some() {
                    &value
                } else {
                    &key
                };
                ((*key).clone(), (**item).clone())
            }
            other => {
                return Err(format!(
                    "a macro cannot go through a value of type '{other}'"
                ));
            }
        };
        let outer_len = self.variables.len();
        self.variables
            .extend(loop_macro.key.as_deref().map(|name| (name, key.clone())));
        self.variables.push((&loop_macro.item, item.clone()));
        if let Some(condition) = &loop_macro.condition {
            expect(&Type::BOOL, &self.check(condition)?)?;
        }
        let body = self.check(&loop_macro.body)?;
        self.variables.truncate(outer_len);
        match loop_macro.kind {
            LoopKind::All | LoopKind::Exists | LoopKind::ExistsOne => {
                expect(&Type::BOOL, &body).map(|_| Type::BOOL)
            }
            LoopKind::Filter => expect(&Type::BOOL, &body).map(|_| Type::List(Rc::new(item))),
            LoopKind::Map | LoopKind::TransformList => Ok(Type::List(Rc::new(body))),
            LoopKind::TransformMap => Ok(Type::map(&key, body)),
            LoopKind::TransformMapEntry => expect(&Type::map(&Type::Dyn, Type::Dyn), &body),
            LoopKind::OptMap => Ok(Type::Optional(Rc::new(body))),
            LoopKind::OptFlatMap => expect(&Type::Optional(Rc::new(Type::Dyn)), &body),
        }
    }
}

fn expect<'s>(expected: &Type<'s>, found: &Type<'s>) -> CheckResult<'s> {
    let joined = expected.join(found);
    joined.ok_or_else(|| format!("expected type '{expected}' but found '{found}'"))
}

/// Checks the arguments of a call that are written out as a string: a duration, a time or a regular expression.
/// `is_valid_pattern` is true if the parser has compiled the expression, and Go would accept it too.
fn check_literals(
    name: &str,
    arguments: &[Expression],
    is_valid_pattern: bool,
) -> Result<(), String> {
    let is_valid = match (name, arguments) {
        ("duration", [Expression::Text(text)]) => parse_duration(text).is_some(),
        ("timestamp", [Expression::Text(text)]) => functions::parse_timestamp(text).is_some(),
        (_, [_, Expression::Text(_), ..]) if functions::SEARCHES.contains(&name) => {
            is_valid_pattern
        }
        _ => true,
    };
    if is_valid {
        Ok(())
    } else {
        Err(format!("invalid {name} argument"))
    }
}
