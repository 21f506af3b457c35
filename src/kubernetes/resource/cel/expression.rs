//! [`Expression`]: the tree that the parser builds.

use std::sync::Arc;

use crate::custom::pattern::Pattern;

/// An expression.
#[derive(Debug)]
pub(super) enum Expression {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
    /// A type whose name has dots, such as `net.IP`. The names of other types are read as variables.
    Type(&'static str),
    Variable(String),
    List(Vec<Expression>),
    Map(Vec<(Expression, Expression)>),
    /// `?value` in a list or a map: the content of an optional value, or no item at all.
    IfPresent(Box<Expression>),
    /// `target.field` or `target.?field`.
    Field {
        target: Box<Expression>,
        field: String,
        optional: bool,
    },
    /// `has(target.field)`.
    Has {
        target: Box<Expression>,
        field: String,
    },
    /// `target[index]` or `target[?index]`.
    Item {
        target: Box<Expression>,
        index: Box<Expression>,
        optional: bool,
    },
    Not(Box<Expression>),
    Negative(Box<Expression>),
    And(Box<Expression>, Box<Expression>),
    Or(Box<Expression>, Box<Expression>),
    /// `a ? b : c`.
    Conditional(Box<[Expression; 3]>),
    Binary(Operator, Box<Expression>, Box<Expression>),
    Call {
        name: String,
        arguments: Vec<Expression>,
        /// The regular expression of a search, if it is a valid literal. It is compiled only once.
        pattern: Option<Arc<Pattern>>,
    },
    Loop(Box<Loop>),
    /// `cel.bind(name, value, body)`.
    Bind {
        name: String,
        value: Box<Expression>,
        body: Box<Expression>,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
}

impl Operator {
    pub(super) fn symbol(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Remainder => "%",
            Self::Equal => "==",
            Self::NotEqual => "!=",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
            Self::In => "in",
        }
    }
}

/// A looping macro, such as `collection.all(item, body)`.
#[derive(Debug)]
pub(super) struct Loop {
    pub kind: LoopKind,
    pub collection: Expression,
    /// The name of the variable for the current item.
    pub item: String,
    /// The name of the variable for the index or map key, if the macro declares two variables.
    pub key: Option<String>,
    /// For `map` and `transform…`: the condition that selects the items.
    pub condition: Option<Expression>,
    pub body: Expression,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoopKind {
    All,
    Exists,
    ExistsOne,
    Filter,
    Map,
    /// `optional.optMap(value, body)`.
    OptMap,
    OptFlatMap,
    /// `collection.transformList(key, item, body)`, with an optional condition before the body.
    TransformList,
    TransformMap,
    TransformMapEntry,
}
