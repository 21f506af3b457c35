//! Parses CEL expressions by recursive descent. Most methods of `Parser` are named after the rule of CEL's grammar that
//! they parse.

use std::iter::Peekable;
use std::vec::IntoIter;

use super::CompileError;
use super::expression::{Expression, Loop, LoopKind, Operator};
use super::functions::SEARCHES;
use super::tokens::{Token, syntax_error, tokens};
use super::types::is_function;
use crate::custom::pattern::Patterns;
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

const LOOPS: [(&str, LoopKind); 11] = [
    ("all", LoopKind::All),
    ("exists", LoopKind::Exists),
    ("exists_one", LoopKind::ExistsOne),
    ("existsOne", LoopKind::ExistsOne),
    ("filter", LoopKind::Filter),
    ("map", LoopKind::Map),
    ("optMap", LoopKind::OptMap),
    ("optFlatMap", LoopKind::OptFlatMap),
    ("transformList", LoopKind::TransformList),
    ("transformMap", LoopKind::TransformMap),
    ("transformMapEntry", LoopKind::TransformMapEntry),
];

/// The types whose names have dots, each with the name that `type()` gives it here.
const QUALIFIED_TYPES: [(&str, &str); 4] = [
    ("google.protobuf.Duration", "duration"),
    ("google.protobuf.Timestamp", "timestamp"),
    ("net.CIDR", "net.CIDR"),
    ("net.IP", "net.IP"),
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
        let operators = [Equal, NotEqual, LessOrEqual, GreaterOrEqual, Less, Greater];
        loop {
            let found = operators
                .into_iter()
                .find(|operator| self.consume(operator.symbol()));
            let in_keyword = || Token::Name("in".to_owned());
            let operator = match found {
                Some(operator) => operator,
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
                target = self.selection(target)?;
            } else if is_type_name(&target) && self.consume("{") {
                target = self.object_literal()?;
            } else if self.consume("[") {
                let optional = self.consume("?");
                let index = Box::new(self.conditional()?);
                self.expect("]")?;
                target = Expression::Item {
                    target: Box::new(target),
                    index,
                    optional,
                };
            } else {
                return Ok(target);
            }
        }
    }

    /// Parses what follows a dot: a field or a method call.
    fn selection(&mut self, target: Expression) -> ParseResult {
        let optional = self.consume("?");
        let name = self.name()?;
        if !optional && self.consume("(") {
            return self.method_call(target, name);
        }
        let field = Expression::Field {
            target: Box::new(target),
            field: unescaped(&name),
            optional,
        };
        let found = QUALIFIED_TYPES
            .into_iter()
            .find(|(name, _)| is_path(&field, name));
        Ok(found.map_or(field, |(_, name)| Expression::Type(name)))
    }

    /// Parses an item of a list or a value of a map. `is_optional` is true if it has a `?`.
    fn element(&mut self, is_optional: bool) -> ParseResult {
        let value = self.conditional()?;
        Ok(if is_optional {
            Expression::IfPresent(Box::new(value))
        } else {
            value
        })
    }

    /// Parses the fields of a literal such as `Object.spec{replicas: 1}`. The result is a map; the type name is ignored.
    fn object_literal(&mut self) -> ParseResult {
        self.count_constructor()?;
        let mut entries = Vec::new();
        while !self.consume("}") {
            let is_optional = self.consume("?");
            let name = Expression::Text(unescaped(&self.name()?));
            self.expect(":")?;
            entries.push((name, self.element(is_optional)?));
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
            let is_optional = end == "]" && self.consume("?");
            arguments.push(self.element(is_optional)?);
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
            Some(Token::Symbol(".")) => self.name().map(Expression::Variable),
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
            let is_optional = self.consume("?");
            let key = self.conditional()?;
            self.expect(":")?;
            entries.push((key, self.element(is_optional)?));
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
        self.build_call(name, arguments)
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
            if is_function(&full_name) {
                return self.build_call(full_name, arguments);
            }
        }
        let found = LOOPS.iter().find(|(macro_name, _)| *macro_name == name);
        if let Some((_, kind)) = found
            && arguments.len() >= 2
        {
            return loop_macro(*kind, target, arguments);
        }
        arguments.insert(0, target);
        self.build_call(name, arguments)
    }

    /// Builds the expression for a call. Fails if there is no function with this name.
    fn build_call(&mut self, name: String, arguments: Vec<Expression>) -> ParseResult {
        if !is_function(&name) {
            return Err(CompileError::UnknownFunction(truncated(&name)));
        }
        let pattern = match arguments.get(1) {
            Some(Expression::Text(text)) if name == "matches" => {
                Some(self.patterns.compile(text).map_err(syntax_error)?)
            }
            // The check of types reports an invalid pattern. A stored expression fails only if it reaches the call.
            Some(Expression::Text(text)) if SEARCHES.contains(&name.as_str()) => {
                self.patterns.compile(text).ok()
            }
            _ => None,
        };
        Ok(Expression::Call {
            name,
            arguments,
            pattern,
        })
    }
}

/// Whether the expression consists of exactly these names and dots.
fn is_path(expression: &Expression, path: &str) -> bool {
    match (expression, path.rsplit_once('.')) {
        (Expression::Variable(name), None) => name == path,
        (Expression::Field { target, field, .. }, Some((start, last))) => {
            field == last && is_path(target, start)
        }
        _ => false,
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

/// Builds a loop from the arguments of its macro: `(item, body)`, `(key, item, body)`, `(item, condition, body)` or
/// `(key, item, condition, body)`.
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
        Some(Expression::Variable(item)) if kind != LoopKind::Map => {
            (item, Some(first_name), arguments.next())
        }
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
