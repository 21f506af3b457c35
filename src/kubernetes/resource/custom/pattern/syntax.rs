//! Reads a regular expression in Go's syntax (<https://pkg.go.dev/regexp/syntax>).
//!
//! The result has no flags and no abbreviations: each character and each class becomes a set of characters. So it means
//! the same to any engine.

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

/// The highest count in `{n,m}`, as in Go. The counts of nested repetitions are multiplied.
const REPETITIONS_MAX: u32 = 1_000;
/// The limit on [`Work`] for one expression, which is a few milliseconds. `\p{L}` takes about 7,000.
const WORK_MAX: usize = 256 << 10;
/// The [`Work`] to look up one range of a Unicode class, and to sort it into a set.
const WORK_PER_RANGE: usize = 8;
/// The end of the Cyrillic letters. With `(?i)`, later characters match only themselves.
const LAST_FOLDED: char = '\u{52f}';

/// The classes such as `[:alpha:]`. Each two characters are the first and the last of a range.
const ASCII_CLASSES: [(&str, &str); 14] = [
    ("alnum", "09AZaz"),
    ("alpha", "AZaz"),
    ("ascii", "\0\x7f"),
    ("blank", "\t\t  "),
    ("cntrl", "\0\x1f\x7f\x7f"),
    ("digit", "09"),
    ("graph", "!~"),
    ("lower", "az"),
    ("print", " ~"),
    ("punct", "!/:@[`{~"),
    ("space", "\t\r  "),
    ("upper", "AZ"),
    ("word", "09AZ__az"),
    ("xdigit", "09AFaf"),
];
/// The classes such as `\d`, in the same form.
const PERL_CLASSES: [(char, &str); 3] = [('d', "09"), ('s', "\t\n\x0c\r  "), ('w', "09AZ__az")];

/// A part of an expression.
pub(super) enum Piece {
    /// An operator, a bracket or an anchor, in the syntax of `regex-lite`.
    Syntax(String),
    /// Matches one of these characters.
    Set(ClassUnicode),
}

/// Counts the work that an expression causes beyond its length. One unit takes about 10 ns.
#[derive(Default)]
pub(super) struct Work(pub usize);

impl Work {
    pub(super) fn add(&mut self, units: usize) -> Result<(), String> {
        self.0 += units;
        if self.0 > WORK_MAX {
            return Err("the expression has too many large classes of characters".to_owned());
        }
        Ok(())
    }
}

/// A group whose `)` is still to come, or the whole expression.
#[derive(Clone, Default)]
struct Group {
    /// The letters of the flags that are set.
    flags: String,
    /// The highest product of nested repetition counts in the group.
    repetitions: u32,
}

/// What a repetition operator would apply to.
#[derive(Clone, Copy)]
enum Previous {
    Nothing,
    /// A set, an anchor or a group, with the highest product of repetition counts in it.
    Operand(u32),
    Repetition,
}

struct Parser<'a> {
    rest: &'a str,
    pieces: Vec<Piece>,
    group: Group,
    outer_groups: Vec<Group>,
    previous: Previous,
    work: &'a mut Work,
}

/// Splits an expression into its pieces, or says what is wrong with it.
pub(super) fn parse(text: &str, work: &mut Work) -> Result<Vec<Piece>, String> {
    let mut parser = Parser {
        rest: text,
        pieces: Vec::new(),
        group: Group::default(),
        outer_groups: Vec::new(),
        previous: Previous::Nothing,
        work,
    };
    while let Some(c) = parser.next() {
        parser.piece(c)?;
    }
    if !parser.outer_groups.is_empty() {
        return Err("missing closing )".to_owned());
    }
    Ok(parser.pieces)
}

impl Parser<'_> {
    fn next(&mut self) -> Option<char> {
        let c = self.rest.chars().next()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    /// Skips `prefix` if the rest begins with it. Returns whether it did.
    fn consume(&mut self, prefix: &str) -> bool {
        let rest = self.rest.strip_prefix(prefix);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn has_flag(&self, flag: char) -> bool {
        self.group.flags.contains(flag)
    }

    fn push(&mut self, syntax: &str, previous: Previous) {
        self.pieces.push(Piece::Syntax(syntax.to_owned()));
        self.previous = previous;
    }

    fn push_anchor(&mut self, anchor: &str) {
        self.push(&format!("(?m:{anchor})"), Previous::Operand(1));
    }

    fn push_set(&mut self, set: ClassUnicode) {
        self.pieces.push(Piece::Set(set));
        self.previous = Previous::Operand(1);
    }

    fn push_literal(&mut self, code: u32) -> Result<(), String> {
        let set = self.finish_set(range(code, code), false)?;
        self.push_set(set);
        Ok(())
    }

    /// Reads the piece that begins with `c`.
    fn piece(&mut self, c: char) -> Result<(), String> {
        match c {
            '(' => self.open_group()?,
            ')' => {
                let outer = self.outer_groups.pop().ok_or("unexpected )")?;
                let repetitions = std::mem::replace(&mut self.group, outer).repetitions;
                self.group.repetitions = self.group.repetitions.max(repetitions);
                self.push(")", Previous::Operand(repetitions.max(1)));
            }
            '|' => self.push("|", Previous::Nothing),
            '^' => self.push_anchor(if self.has_flag('m') { "^" } else { r"\A" }),
            '$' => self.push_anchor(if self.has_flag('m') { "$" } else { r"\z" }),
            '.' => {
                let excluded = if self.has_flag('s') { "" } else { "\n\n" };
                let mut set = ascii_ranges(excluded);
                set.negate();
                self.push_set(set);
            }
            '[' => {
                let set = self.class()?;
                self.push_set(set);
            }
            '*' | '+' | '?' => self.repeat(&c.to_string(), 1)?,
            '{' => self.counted_repetition()?,
            '\\' => self.escape()?,
            c => self.push_literal(c.into())?,
        }
        Ok(())
    }

    /// Reads what follows a `(`: a name, flags, or neither. No group captures, because nothing reads the captured text.
    fn open_group(&mut self) -> Result<(), String> {
        let unsupported = || "invalid or unsupported Perl syntax after `(?`".to_owned();
        let mut flags = self.group.flags.clone();
        if self.consume("?P<") || self.consume("?<") {
            let is_name = |name: &str| {
                !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            };
            let parts = self.rest.split_once('>').filter(|(name, _)| is_name(name));
            self.rest = parts.ok_or("invalid named capture")?.1;
        } else if self.consume("?") {
            let end = self.rest.find([':', ')']).ok_or_else(unsupported)?;
            let (changes, rest) = self.rest.split_at(end);
            let (set, cleared) = changes.split_once('-').unwrap_or((changes, ""));
            let mut letters = set.chars().chain(cleared.chars());
            if changes.ends_with('-') || !letters.all(|flag| "imsU".contains(flag)) {
                return Err(unsupported());
            }
            let is_on = |flag: &char| {
                (self.has_flag(*flag) || set.contains(*flag)) && !cleared.contains(*flag)
            };
            flags = "imsU".chars().filter(is_on).collect();
            self.rest = &rest[1..];
            if rest.starts_with(')') {
                self.group.flags = flags;
                return Ok(());
            }
        }
        let repetitions = 1;
        let outer = std::mem::replace(&mut self.group, Group { flags, repetitions });
        self.outer_groups.push(outer);
        self.push("(?:", Previous::Nothing);
        Ok(())
    }

    /// Reads what follows a `{`. Unless that is `n}`, `n,}` or `n,m}`, the brace is an ordinary character.
    fn counted_repetition(&mut self) -> Result<(), String> {
        let after = self
            .rest
            .trim_start_matches(|c: char| c.is_ascii_digit() || c == ',');
        let counts = &self.rest[..self.rest.len() - after.len()];
        let number = |text: &str| {
            let is_number = !text.is_empty() && !text.contains(',');
            let has_leading_zero = text.len() > 1 && text.starts_with('0');
            (is_number && !has_leading_zero).then(|| text.parse().unwrap_or(u32::MAX))
        };
        let (min, max) = match counts.split_once(',') {
            None => (counts, counts),
            Some((min, "")) => (min, min),
            Some(bounds) => bounds,
        };
        let (Some(min), Some(max), Some(rest)) =
            (number(min), number(max), after.strip_prefix('}'))
        else {
            return self.push_literal('{'.into());
        };
        if min > max {
            return Err(format!("invalid repeat count: `{{{counts}}}`"));
        }
        self.rest = rest;
        self.repeat(&format!("{{{counts}}}"), max)
    }

    fn repeat(&mut self, operator: &str, count: u32) -> Result<(), String> {
        let repetitions = match self.previous {
            Previous::Operand(inner) => inner.saturating_mul(count),
            Previous::Nothing => {
                return Err(format!(
                    "missing argument to repetition operator: `{operator}`"
                ));
            }
            Previous::Repetition => {
                return Err(format!("invalid nested repetition operator: `{operator}`"));
            }
        };
        if repetitions > REPETITIONS_MAX {
            return Err(format!("invalid repeat count: `{operator}`"));
        }
        self.group.repetitions = self.group.repetitions.max(repetitions);
        let is_lazy = self.consume("?") != self.has_flag('U');
        let suffix = if is_lazy { "?" } else { "" };
        self.push(&format!("{operator}{suffix}"), Previous::Repetition);
        Ok(())
    }

    /// Reads what follows a backslash outside of a class.
    fn escape(&mut self) -> Result<(), String> {
        let mut anchors = ["A", "z", "b", "B"].into_iter();
        if let Some(anchor) = anchors.find(|anchor| self.consume(anchor)) {
            self.push_anchor(&format!(r"\{anchor}"));
        } else if self.consume("Q") {
            let (literal, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            self.rest = rest;
            for c in literal.chars() {
                self.push_literal(c.into())?;
            }
        } else if self.rest.starts_with(is_class_letter) {
            let set = self.escaped_class()?;
            self.push_set(set);
        } else {
            let code = self.escaped_code()?;
            self.push_literal(code)?;
        }
        Ok(())
    }

    /// Reads what follows a backslash, if it stands for one character. The result may be a surrogate, which is no `char`.
    fn escaped_code(&mut self) -> Result<u32, String> {
        let start = self.rest;
        let c = self
            .next()
            .ok_or("trailing backslash at end of expression")?;
        let invalid = || format!("invalid escape sequence: `\\{c}`");
        let (digits, rest, radix) = match c {
            'a' => return Ok(7),
            't' => return Ok(9),
            'n' => return Ok(10),
            'v' => return Ok(11),
            'f' => return Ok(12),
            'r' => return Ok(13),
            '0'..='7' => {
                let digits = start.chars().take(3).take_while(|c| c.is_digit(8));
                let (digits, rest) = start.split_at(digits.count());
                // `\1` would be a back reference.
                if digits.len() == 1 && c != '0' {
                    return Err(invalid());
                }
                (digits, rest, 8)
            }
            'x' => {
                let parts = match self.rest.strip_prefix('{') {
                    Some(inner) => inner.split_once('}'),
                    None => self.rest.split_at_checked(2),
                };
                let (digits, rest) = parts.ok_or_else(invalid)?;
                (digits, rest, 16)
            }
            c if c.is_ascii() && !c.is_ascii_alphanumeric() => return Ok(c.into()),
            _ => return Err(invalid()),
        };
        self.rest = rest;
        let code = u32::from_str_radix(digits, radix).ok();
        code.filter(|code| *code <= u32::from(char::MAX) && !digits.starts_with('+'))
            .ok_or_else(invalid)
    }

    /// Reads what follows the backslash of a class such as `\d` or `\p{Han}`.
    fn escaped_class(&mut self) -> Result<ClassUnicode, String> {
        let letter = self.next().unwrap_or_default();
        let is_negated = letter.is_ascii_uppercase();
        let mut perl_classes = PERL_CLASSES.iter();
        if let Some((_, ranges)) = perl_classes.find(|(name, _)| name.eq_ignore_ascii_case(&letter))
        {
            return self.finish_set(ascii_ranges(ranges), is_negated);
        }
        let parts = match self.rest.strip_prefix('{') {
            Some(inner) => inner.split_once('}'),
            None => self.rest.split_at_checked(1),
        };
        let (name, rest) = parts.ok_or("missing name of a Unicode class")?;
        self.rest = rest;
        let set = unicode_class(name.strip_prefix('^').unwrap_or(name));
        let set = set.ok_or_else(|| format!("unknown Unicode class: `{name}`"))?;
        self.work.add(set.ranges().len() * WORK_PER_RANGE)?;
        self.finish_set(set, is_negated != name.starts_with('^'))
    }

    /// Reads what follows a `[`.
    fn class(&mut self) -> Result<ClassUnicode, String> {
        let is_negated = self.consume("^");
        let mut ranges = Vec::new();
        // A `]` at the start is an ordinary character.
        loop {
            ranges.extend_from_slice(self.class_item()?.ranges());
            if self.consume("]") {
                break;
            }
        }
        let mut set = ClassUnicode::new(ranges);
        if is_negated {
            set.negate();
        }
        Ok(set)
    }

    /// Reads one character, range or named class inside `[…]`.
    fn class_item(&mut self) -> Result<ClassUnicode, String> {
        if let Some(inner) = self.rest.strip_prefix("[:") {
            let parts = inner.split_once(":]");
            self.work
                .add(parts.map_or(inner, |(name, _)| name).len() / 8)?;
            if let Some((name, rest)) = parts {
                self.rest = rest;
                let bare_name = name.strip_prefix('^').unwrap_or(name);
                let found = ASCII_CLASSES.iter().find(|(known, _)| *known == bare_name);
                let (_, ranges) = found.ok_or_else(|| format!("unknown class: `[:{name}:]`"))?;
                return self.finish_set(ascii_ranges(ranges), name.starts_with('^'));
            }
        }
        let escaped = self.rest.strip_prefix('\\');
        if let Some(rest) = escaped.filter(|rest| rest.starts_with(is_class_letter)) {
            self.rest = rest;
            return self.escaped_class();
        }
        let first = self.class_code()?;
        let is_range = !self.rest.starts_with("-]") && self.consume("-");
        let last = if is_range { self.class_code()? } else { first };
        if last < first {
            return Err("invalid character class range".to_owned());
        }
        self.finish_set(range(first, last), false)
    }

    fn class_code(&mut self) -> Result<u32, String> {
        match self.next().ok_or("missing closing ]")? {
            '\\' => self.escaped_code(),
            c => Ok(c.into()),
        }
    }

    /// Adds the other case of each letter if `(?i)` is set, and then negates the set if asked to.
    fn finish_set(
        &mut self,
        mut set: ClassUnicode,
        is_negated: bool,
    ) -> Result<ClassUnicode, String> {
        if self.has_flag('i') {
            let mut others = Vec::new();
            for c in set
                .iter()
                .flat_map(|range| range.start()..=range.end().min(LAST_FOLDED))
            {
                self.work.add(WORK_PER_RANGE)?;
                let lower = c
                    .to_lowercase()
                    .take(usize::from(c.to_lowercase().len() == 1));
                let upper = c
                    .to_uppercase()
                    .take(usize::from(c.to_uppercase().len() == 1));
                others.extend(lower.chain(upper).map(|c| ClassUnicodeRange::new(c, c)));
            }
            set.union(&ClassUnicode::new(others));
        }
        if is_negated {
            set.negate();
        }
        Ok(set)
    }
}

fn is_class_letter(c: char) -> bool {
    "dDsSwWpP".contains(c)
}

/// The characters from `first` to `last`, without surrogates.
fn range(first: u32, last: u32) -> ClassUnicode {
    let first = char::from_u32(first).unwrap_or('\u{e000}');
    let last = char::from_u32(last).unwrap_or('\u{d7ff}');
    ClassUnicode::new((first <= last).then(|| ClassUnicodeRange::new(first, last)))
}

/// The set for an entry of [`ASCII_CLASSES`].
fn ascii_ranges(ranges: &str) -> ClassUnicode {
    let (pairs, _) = ranges.as_bytes().as_chunks::<2>();
    let range = |[first, last]: &[u8; 2]| ClassUnicodeRange::new((*first).into(), (*last).into());
    ClassUnicode::new(pairs.iter().map(range))
}

/// A general category (`L`, `Lu`) or a script (`Han`), from the tables of `regex-syntax`.
fn unicode_class(name: &str) -> Option<ClassUnicode> {
    let is_name = name.starts_with(|c: char| c.is_ascii_uppercase())
        && name.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
    let property = match name {
        _ if !is_name => return None,
        "Any" => return Some(range(0, char::MAX.into())),
        "Cs" => return Some(ClassUnicode::empty()),
        _ if name.len() <= 2 && name != "Yi" => "gc",
        _ => "sc",
    };
    let parsed = regex_syntax::parse(&format!(r"\p{{{property}={name}}}")).ok()?;
    match parsed.into_kind() {
        HirKind::Class(Class::Unicode(set)) => Some(set),
        // A class of one character.
        HirKind::Literal(literal) => {
            let only = std::str::from_utf8(&literal.0).ok()?.chars().next()?;
            Some(range(only.into(), only.into()))
        }
        _ => None,
    }
}
