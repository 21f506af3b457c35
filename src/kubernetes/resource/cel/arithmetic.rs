//! The operators `+`, `-`, `*`, `/` and `%`. The caller has paid their steps.

use std::rc::Rc;

use super::expression::Operator;
use super::value::{Val, no_overload};

type EvalResult<'a> = Result<Val<'a>, String>;

pub(super) fn arithmetic<'a>(operator: Operator, a: &Val<'a>, b: &Val<'a>) -> EvalResult<'a> {
    use Operator::{Add, Divide, Multiply, Remainder, Subtract};
    let type_error = || no_overload("an operator", &[a, b]);
    match (a, b) {
        (Val::Int(a), Val::Int(b)) => {
            if *b == 0 && matches!(operator, Divide | Remainder) {
                return Err("division by zero".to_owned());
            }
            let result = match operator {
                Add => a.checked_add(*b),
                Subtract => a.checked_sub(*b),
                Multiply => a.checked_mul(*b),
                Divide => a.checked_div(*b),
                _ => a.checked_rem(*b),
            };
            result.map(Val::Int).ok_or_else(overflow)
        }
        (Val::Uint(a), Val::Uint(b)) => {
            if *b == 0 && matches!(operator, Divide | Remainder) {
                return Err("division by zero".to_owned());
            }
            let result = match operator {
                Add => a.checked_add(*b),
                Subtract => a.checked_sub(*b),
                Multiply => a.checked_mul(*b),
                Divide => a.checked_div(*b),
                _ => a.checked_rem(*b),
            };
            result.map(Val::Uint).ok_or_else(overflow)
        }
        (Val::Text(a), Val::Text(b)) if operator == Add => Ok(Val::text(format!("{a}{b}"))),
        (Val::Bytes(a), Val::Bytes(b)) if operator == Add => {
            Ok(Val::Bytes(Rc::new([&a[..], &b[..]].concat())))
        }
        (Val::Time(a), Val::Duration(b)) | (Val::Duration(b), Val::Time(a)) if operator == Add => {
            a.checked_add(*b).map(Val::Time).map_err(|_| overflow())
        }
        (Val::Time(a), Val::Duration(b)) if operator == Subtract => {
            a.checked_sub(*b).map(Val::Time).map_err(|_| overflow())
        }
        (Val::Time(a), Val::Time(b)) if operator == Subtract => {
            Ok(Val::Duration(a.duration_since(*b)))
        }
        (Val::Duration(a), Val::Duration(b)) if operator == Add => {
            a.checked_add(*b).map(Val::Duration).ok_or_else(overflow)
        }
        (Val::Duration(a), Val::Duration(b)) if operator == Subtract => {
            a.checked_sub(*b).map(Val::Duration).ok_or_else(overflow)
        }
        _ => {
            if let (Add, Val::Typed(list)) = (operator, a)
                && let Some(merged) = list.merge(b)
            {
                return Ok(merged);
            }
            if operator == Add
                && let (Some(mut items), Some(b_items)) = (a.items(), b.items())
            {
                items.extend(b_items);
                return Ok(Val::list(items));
            }
            let (a, b) = a.double().zip(b.double()).ok_or_else(type_error)?;
            Ok(Val::Double(match operator {
                Add => a + b,
                Subtract => a - b,
                Multiply => a * b,
                Divide => a / b,
                _ => return Err(type_error()),
            }))
        }
    }
}

pub(super) fn negate<'a>(value: &Val<'a>) -> EvalResult<'a> {
    match value {
        Val::Int(number) => number.checked_neg().map(Val::Int).ok_or_else(overflow),
        Val::Double(number) => Ok(Val::Double(-*number)),
        Val::Duration(duration) => duration
            .checked_neg()
            .map(Val::Duration)
            .ok_or_else(overflow),
        other => Err(no_overload("-_", &[other])),
    }
}

pub(super) fn overflow() -> String {
    "integer overflow".to_owned()
}
