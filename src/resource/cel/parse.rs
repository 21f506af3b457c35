//! Parses CEL expressions by recursive descent. Most methods of `Parser` are named after the rule of CEL's grammar that
//! they parse.

use std::iter::Peekable;
use std::sync::Arc;
use std::vec::IntoIter;

use super::CompileError;
use super::functions;
use super::tokens::{Token, syntax_error, tokens};
use crate::custom::pattern::{Pattern, Patterns};
use crate::limits::truncated;

/// The maximum nesting depth, so that a hostile expression cannot overflow the stack.
const DEPTH_MAX: usize = 64;

/// The maximum number of nested operators and field accesses. This limit also protects the stack, because `a + b + c`
/// is parsed as the nested `(a + b) + c`.
const OPERATORS_MAX: usize = 250;

/// The maximum number of lists, maps and optional values that one expression may construct. These values can be nested
/// in each other, and comparing or dropping a nested value uses one stack frame for each level.
const CONSTRUCTORS_MAX: usize = 500;

/// The estimated memory that a parsed expression needs for each token, in bytes.
const MEMORY_BYTES_PER_TOKEN: usize = 64;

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
    Variable(String),
    List(Vec<Expression>),
    Map(Vec<(Expression, Expression)>),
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
    /// `text.matches('…')` with a literal pattern, which is compiled once.
    Matches(Box<Expression>, Arc<Pattern>),
    Call {
        name: String,
        arguments: Vec<Expression>,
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

/// A looping macro, such as `collection.all(item, body)`.
#[derive(Debug)]
pub(super) struct Loop {
    pub kind: LoopKind,
    pub collection: Expression,
    /// The name of the variable for the current item.
    pub item: String,
    /// The name of the variable for the index or map key, if the macro declares two variables.
    pub key: Option<String>,
    /// For `map` with three arguments: the condition that selects the items.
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
}

const LOOPS: [(&str, LoopKind); 7] = [
    ("all", LoopKind::All),
    ("exists", LoopKind::Exists),
    ("exists_one", LoopKind::ExistsOne),
    ("existsOne", LoopKind::ExistsOne),
    ("filter", LoopKind::Filter),
    ("map", LoopKind::Map),
    ("optMap", LoopKind::OptMap),
];

pub(super) fn parse(text: &str, patterns: &mut Patterns) -> Result<Expression, CompileError> {
    let tokens = tokens(text)?;
    // `patterns` holds one memory budget for both regular expressions and CEL expressions.
    patterns
        .reserve(tokens.len() * MEMORY_BYTES_PER_TOKEN)
        .map_err(syntax_error)?;
    let mut parser = Parser {
        tokens: tokens.into_iter().peekable(),
        depth: 0,
        operator_depth: 0,
        inner_height: 0,
        constructor_count: 0,
        patterns,
    };
    let expression = parser.conditional()?;
    match parser.tokens.next() {
        None => Ok(expression),
        Some(token) => Err(syntax_error(format!("unexpected {token:?}"))),
    }
}

struct Parser<'p> {
    tokens: Peekable<IntoIter<Token>>,
    depth: usize,
    /// The number of operators that enclose the current position.
    operator_depth: usize,
    /// The most nested operators in a finished part of the current expression. In `(a.b).c`, `.c` adds to those of `(a.b)`.
    inner_height: usize,
    /// The number of lists, maps and method calls parsed so far.
    constructor_count: usize,
    patterns: &'p mut Patterns,
}

type ParseResult = Result<Expression, CompileError>;

fn check_operator_count(count: usize) -> Result<(), CompileError> {
    if count > OPERATORS_MAX {
        let why = format!("may have at most {OPERATORS_MAX} nested operators");
        return Err(syntax_error(why));
    }
    Ok(())
}

impl Parser<'_> {
    /// Skips the next token if it is this symbol. Returns whether the token was skipped.
    fn consume(&mut self, symbol: &'static str) -> bool {
        self.tokens.next_if_eq(&Token::Symbol(symbol)).is_some()
    }

    fn expect(&mut self, symbol: &'static str) -> Result<(), CompileError> {
        if self.consume(symbol) {
            return Ok(());
        }
        let found = self.tokens.peek();
        Err(syntax_error(format!(
            "expected {symbol:?}, found {found:?}"
        )))
    }

    /// Counts an operator, and fails if there are too many.
    fn count_operator(&mut self) -> Result<(), CompileError> {
        self.operator_depth += 1;
        check_operator_count(self.operator_depth)
    }

    /// Counts a list, a map or a method call (which may construct a value), and fails if there are too many.
    fn count_constructor(&mut self) -> Result<(), CompileError> {
        self.constructor_count += 1;
        if self.constructor_count > CONSTRUCTORS_MAX {
            let why =
                format!("may make at most {CONSTRUCTORS_MAX} lists, maps and optional values");
            return Err(syntax_error(why));
        }
        Ok(())
    }

    /// Parses `a ? b : c`, or any expression with a higher precedence.
    fn conditional(&mut self) -> ParseResult {
        let outer_operator_depth = self.operator_depth;
        let sibling_height = std::mem::take(&mut self.inner_height);
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(syntax_error(format!(
                "may be nested at most {DEPTH_MAX} times"
            )));
        }
        let mut expression = self.disjunction()?;
        if self.consume("?") {
            let if_true = self.disjunction()?;
            self.expect(":")?;
            let if_false = self.conditional()?;
            expression = Expression::Conditional(Box::new([expression, if_true, if_false]));
        }
        let height = self.operator_depth - outer_operator_depth + self.inner_height;
        check_operator_count(height)?;
        self.inner_height = sibling_height.max(height);
        self.depth -= 1;
        self.operator_depth = outer_operator_depth;
        Ok(expression)
    }

    fn disjunction(&mut self) -> ParseResult {
        let mut left = self.conjunction()?;
        while self.consume("||") {
            self.count_operator()?;
            left = Expression::Or(Box::new(left), Box::new(self.conjunction()?));
        }
        Ok(left)
    }

    fn conjunction(&mut self) -> ParseResult {
        let mut left = self.relation()?;
        while self.consume("&&") {
            self.count_operator()?;
            left = Expression::And(Box::new(left), Box::new(self.relation()?));
        }
        Ok(left)
    }

    fn relation(&mut self) -> ParseResult {
        use Operator::{Equal, Greater, GreaterOrEqual, In, Less, LessOrEqual, NotEqual};
        let mut left = self.sum()?;
        let symbols = [
            ("==", Equal),
            ("!=", NotEqual),
            ("<=", LessOrEqual),
            (">=", GreaterOrEqual),
            ("<", Less),
            (">", Greater),
        ];
        loop {
            let found = symbols.into_iter().find(|(symbol, _)| self.consume(symbol));
            let in_keyword = || Token::Name("in".to_owned());
            let operator = match found {
                Some((_, operator)) => operator,
                None if self.tokens.next_if_eq(&in_keyword()).is_some() => In,
                None => return Ok(left),
            };
            self.count_operator()?;
            left = Expression::Binary(operator, Box::new(left), Box::new(self.sum()?));
        }
    }

    fn sum(&mut self) -> ParseResult {
        let mut left = self.product()?;
        loop {
            let operator = match () {
                () if self.consume("+") => Operator::Add,
                () if self.consume("-") => Operator::Subtract,
                () => return Ok(left),
            };
            self.count_operator()?;
            left = Expression::Binary(operator, Box::new(left), Box::new(self.product()?));
        }
    }

    fn product(&mut self) -> ParseResult {
        let mut left = self.unary()?;
        loop {
            let operator = match () {
                () if self.consume("*") => Operator::Multiply,
                () if self.consume("/") => Operator::Divide,
                () if self.consume("%") => Operator::Remainder,
                () => return Ok(left),
            };
            self.count_operator()?;
            left = Expression::Binary(operator, Box::new(left), Box::new(self.unary()?));
        }
    }

    fn unary(&mut self) -> ParseResult {
        let (mut not_count, mut minus_count) = (0_usize, 0_usize);
        while self.consume("!") {
            not_count += 1;
        }
        while not_count == 0 && self.consume("-") {
            minus_count += 1;
        }
        let mut inner = self.member()?;
        // Pairs of `!` cancel out. For an even count, `!!` is kept, so that a non-bool operand is still an error.
        if not_count % 2 == 1 {
            inner = Expression::Not(Box::new(inner));
        } else if not_count > 0 {
            inner = Expression::Not(Box::new(Expression::Not(Box::new(inner))));
        }
        if minus_count % 2 == 1 {
            inner = match inner {
                Expression::Int(number) => Expression::Int(number.wrapping_neg()),
                Expression::Double(number) => Expression::Double(-number),
                inner => Expression::Negative(Box::new(inner)),
            };
        }
        Ok(inner)
    }

    /// Parses a value and all field accesses, indexes and method calls that follow it.
    fn member(&mut self) -> ParseResult {
        let mut target = self.primary()?;
        loop {
            self.count_operator()?;
            if self.consume(".") {
                let name = self.name()?;
                target = if self.consume("(") {
                    self.method_call(target, name)?
                } else {
                    Expression::Field {
                        target: Box::new(target),
                        field: unescaped(&name),
                        optional: false,
                    }
                };
            } else if self.consume(".?") {
                let field = unescaped(&self.name()?);
                target = Expression::Field {
                    target: Box::new(target),
                    field,
                    optional: true,
                };
            } else if is_type_name(&target) && self.consume("{") {
                target = self.object_literal()?;
            } else if self.consume("[?") {
                let index = Box::new(self.conditional()?);
                self.expect("]")?;
                target = Expression::Item {
                    target: Box::new(target),
                    index,
                    optional: true,
                };
            } else if self.consume("[") {
                let index = Box::new(self.conditional()?);
                self.expect("]")?;
                target = Expression::Item {
                    target: Box::new(target),
                    index,
                    optional: false,
                };
            } else {
                return Ok(target);
            }
        }
    }

    /// Parses the fields of a literal such as `Object.spec{replicas: 1}`. The result is a map; the type name is ignored.
    fn object_literal(&mut self) -> ParseResult {
        self.count_constructor()?;
        let mut entries = Vec::new();
        while !self.consume("}") {
            let name = Expression::Text(unescaped(&self.name()?));
            self.expect(":")?;
            entries.push((name, self.conditional()?));
            if !self.consume(",") {
                self.expect("}")?;
                break;
            }
        }
        Ok(Expression::Map(entries))
    }

    fn name(&mut self) -> Result<String, CompileError> {
        match self.tokens.next() {
            Some(Token::Name(name)) => Ok(name),
            other => Err(syntax_error(format!("expected a name, found {other:?}"))),
        }
    }

    /// Parses comma-separated expressions up to the closing bracket `end`.
    fn arguments(&mut self, end: &'static str) -> Result<Vec<Expression>, CompileError> {
        let mut arguments = Vec::new();
        while !self.consume(end) {
            arguments.push(self.conditional()?);
            if !self.consume(",") {
                self.expect(end)?;
                break;
            }
        }
        Ok(arguments)
    }

    fn primary(&mut self) -> ParseResult {
        match self.tokens.next() {
            Some(Token::Int(value)) => Ok(Expression::Int(value)),
            Some(Token::Uint(value)) => Ok(Expression::Uint(value)),
            Some(Token::Double(value)) => Ok(Expression::Double(value)),
            Some(Token::Text(text)) => Ok(Expression::Text(text)),
            Some(Token::Bytes(bytes)) => Ok(Expression::Bytes(bytes)),
            Some(Token::Symbol("(")) => {
                let inner = self.conditional()?;
                self.expect(")")?;
                Ok(inner)
            }
            Some(Token::Symbol("[")) => {
                self.count_constructor()?;
                self.arguments("]").map(Expression::List)
            }
            Some(Token::Symbol("{")) => self.map(),
            Some(Token::Name(name)) => match name.as_str() {
                "true" => Ok(Expression::Bool(true)),
                "false" => Ok(Expression::Bool(false)),
                "null" => Ok(Expression::Null),
                _ if self.consume("(") => self.call(name),
                _ => Ok(Expression::Variable(name)),
            },
            other => Err(syntax_error(format!("unexpected {other:?}"))),
        }
    }

    fn map(&mut self) -> ParseResult {
        self.count_constructor()?;
        let mut entries = Vec::new();
        while !self.consume("}") {
            let key = self.conditional()?;
            self.expect(":")?;
            entries.push((key, self.conditional()?));
            if !self.consume(",") {
                self.expect("}")?;
                break;
            }
        }
        Ok(Expression::Map(entries))
    }

    /// Parses a function call, `name(…)`.
    fn call(&mut self, name: String) -> ParseResult {
        let mut arguments = self.arguments(")")?;
        if name == "has" && arguments.len() == 1 {
            return match arguments.pop() {
                Some(Expression::Field { target, field, .. }) => {
                    Ok(Expression::Has { target, field })
                }
                _ => Err(syntax_error("has() needs a field")),
            };
        }
        build_call(name, arguments)
    }

    /// Parses a method call, `target.name(…)`.
    fn method_call(&mut self, target: Expression, name: String) -> ParseResult {
        self.count_constructor()?;
        let mut arguments = self.arguments(")")?;
        if let Expression::Variable(namespace) = &target {
            let full_name = format!("{namespace}.{name}");
            if full_name == "cel.bind" && arguments.len() == 3 {
                let mut arguments = arguments.into_iter();
                let (name, value, body) = (arguments.next(), arguments.next(), arguments.next());
                let (Some(Expression::Variable(name)), Some(value), Some(body)) =
                    (name, value, body)
                else {
                    return Err(syntax_error("cel.bind() needs a name first"));
                };
                let (value, body) = (Box::new(value), Box::new(body));
                return Ok(Expression::Bind { name, value, body });
            }
            if functions::exists(&full_name) {
                return build_call(full_name, arguments);
            }
        }
        let found = LOOPS.iter().find(|(macro_name, _)| *macro_name == name);
        if let Some((_, kind)) = found
            && arguments.len() >= 2
        {
            return loop_macro(*kind, target, arguments);
        }
        if name == "matches"
            && let [Expression::Text(pattern)] = arguments.as_slice()
        {
            let pattern = self.patterns.compile(pattern).map_err(syntax_error)?;
            return Ok(Expression::Matches(Box::new(target), pattern));
        }
        arguments.insert(0, target);
        build_call(name, arguments)
    }
}

/// Whether the expression is the name of a type that mutating admission policies may construct, such as `Object`,
/// `Object.spec` or `JSONPatch`.
fn is_type_name(expression: &Expression) -> bool {
    match expression {
        Expression::Variable(name) => name == "Object" || name == "JSONPatch",
        Expression::Field { target, .. } => is_type_name(target),
        _ => false,
    }
}

/// Builds the expression for a call. Fails if there is no function with this name.
fn build_call(name: String, arguments: Vec<Expression>) -> ParseResult {
    if functions::exists(&name) {
        return Ok(Expression::Call { name, arguments });
    }
    Err(CompileError::UnknownFunction(truncated(&name)))
}

/// Builds a loop from the arguments of its macro: `(item, body)`, `(key, item, body)` or `(item, condition, body)`.
fn loop_macro(
    kind: LoopKind,
    collection: Expression,
    mut arguments: Vec<Expression>,
) -> ParseResult {
    let body = arguments.pop();
    let mut arguments = arguments.into_iter();
    let first = arguments.next();
    let (Some(Expression::Variable(first_name)), Some(body)) = (first, body) else {
        return Err(syntax_error("a macro needs the name of a variable first"));
    };
    let (item, key, condition) = match arguments.next() {
        None => (first_name, None, None),
        Some(Expression::Variable(item)) if kind != LoopKind::Map => (item, Some(first_name), None),
        Some(condition) => (first_name, None, Some(condition)),
    };
    Ok(Expression::Loop(Box::new(Loop {
        kind,
        collection,
        item,
        key,
        condition,
        body,
    })))
}

/// Decodes Kubernetes' escapes in a field name: `foo__dash__bar` becomes `foo-bar`, and `__in__` becomes `in`.
fn unescaped(name: &str) -> String {
    const RESERVED: [&str; 22] = [
        "true",
        "false",
        "null",
        "in",
        "as",
        "break",
        "const",
        "continue",
        "else",
        "for",
        "function",
        "if",
        "import",
        "let",
        "loop",
        "package",
        "namespace",
        "return",
        "var",
        "void",
        "while",
        "self",
    ];
    if !name.contains("__") {
        return name.to_owned();
    }
    let inner = name
        .strip_prefix("__")
        .and_then(|name| name.strip_suffix("__"));
    if let Some(inner) = inner.filter(|inner| RESERVED.contains(inner)) {
        return inner.to_owned();
    }
    name.replace("__dot__", ".")
        .replace("__dash__", "-")
        .replace("__slash__", "/")
        .replace("__underscores__", "__")
}
