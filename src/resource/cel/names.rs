//! Finds the variables that an expression reads, except those that it binds itself.

use std::collections::BTreeSet;

use super::parse::Expression;

impl Expression {
    /// Adds the variables that this expression reads to `found`. `bound` has the variables of the enclosing macros.
    pub(super) fn read<'a>(&'a self, bound: &mut Vec<&'a str>, found: &mut BTreeSet<&'a str>) {
        match self {
            Self::Variable(name) => {
                if !bound.contains(&name.as_str()) {
                    found.insert(name);
                }
            }
            Self::List(items)
            | Self::Call {
                arguments: items, ..
            } => {
                for item in items {
                    item.read(bound, found);
                }
            }
            Self::Map(entries) => {
                for (key, value) in entries {
                    key.read(bound, found);
                    value.read(bound, found);
                }
            }
            Self::Field { of, .. }
            | Self::Has { of, .. }
            | Self::Not(of)
            | Self::Negative(of)
            | Self::Matches(of, _) => of.read(bound, found),
            Self::Item { of, at, .. } => {
                of.read(bound, found);
                at.read(bound, found);
            }
            Self::Both(a, b) | Self::Either(a, b) | Self::Binary(_, a, b) => {
                a.read(bound, found);
                b.read(bound, found);
            }
            Self::Choice(all) => all.iter().for_each(|inner| inner.read(bound, found)),
            Self::Loop(inner) => {
                inner.over.read(bound, found);
                let outside = bound.len();
                bound.push(&inner.item);
                bound.extend(inner.key.as_deref());
                for part in inner.condition.iter().chain([&inner.body]) {
                    part.read(bound, found);
                }
                bound.truncate(outside);
            }
            Self::Bind { name, value, body } => {
                value.read(bound, found);
                bound.push(name);
                body.read(bound, found);
                bound.pop();
            }
            Self::Null
            | Self::Bool(_)
            | Self::Int(_)
            | Self::Uint(_)
            | Self::Double(_)
            | Self::Text(_)
            | Self::Bytes(_) => {}
        }
    }
}
