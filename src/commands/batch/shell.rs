//! Reads a line for `sh` or `bash`: which commands it has, and which of them write into a pipe.
//!
//! Nothing is expanded, and no syntax is refused: that is left to the shell.

mod lines;

use std::mem::take;

use lines::{
    foreign_line_follows, has_pipefail, hides_lines, is_surely_pipeline, joins_words,
    pattern_follows, placeholder, prints,
};
pub use lines::{is_shell, line_follows, may_be_pipeline};

/// Each stands before those with which it begins.
const OPERATORS: [&str; 24] = [
    "<<<", "<<-", "<<", "<&", "<>", "<", "&>>", "&>", ">>", ">&", ">|", ">", "|&", "||", "|", "&&",
    "&", ";;&", ";;", ";&", ";", "(", ")", "\n",
];
/// Tools that run none of the user's programs, and fail if something is missing.
const LOOKUPS: [&str; 10] = [
    "cat",
    "git",
    "head",
    "ls",
    "pkg-config",
    "readlink",
    "rm",
    "stat",
    "sysctl",
    "tail",
];
/// What ends an arm of `case`.
const ARM_ENDS: [&str; 4] = [";;", ";&", ";;&", "esac"];

/// A simple command, or the head of `for`, `case` or `[[`. Quotes are removed, and a substitution reads as `$`.
#[derive(Debug, Default, PartialEq)]
pub struct Command {
    pub words: Vec<String>,
    /// The targets of `<`.
    pub inputs: Vec<String>,
    /// The targets of `>`.
    pub outputs: Vec<String>,
}

impl Command {
    /// Whether it looks for something that may be missing, as `cat best 2>/dev/null` does.
    fn is_silenced_lookup(&self) -> bool {
        self.words
            .first()
            .is_some_and(|it| LOOKUPS.contains(&&**it))
            && self.outputs.iter().any(|it| it == "/dev/null")
    }
}

#[derive(Debug, Default)]
pub struct Script {
    /// A substitution's commands come before the command that has it.
    pub commands: Vec<Command>,
    /// The texts of the here-documents.
    pub documents: Vec<String>,
    /// The commands whose output a `|` takes, also those in the lines that it hands to another shell.
    pub writers: Vec<Span>,
    /// Also those in such lines. [`Script::piped_steps`] has the ones that count.
    steps: Vec<Step>,
    /// The names of the functions that it defines.
    pub functions: Vec<String>,
    /// Whether a group or a function may end before its last command, as with `exit` or `set -e`.
    pub may_end_early: bool,
    /// Whether it gives a shell commands that only the run will show, as `sh -c "$LINE"` and `cat lines | sh` do.
    pub has_unread: bool,
    /// Whether it has a text that [`may_be_pipeline`].
    pub has_quoted_pipeline: bool,
}

/// A command and where it is written.
#[derive(Debug)]
pub struct Span {
    pub start: Place,
    pub end: Place,
    /// A compound command has none.
    pub words: Vec<String>,
}

/// A simple command whose failure the line does not ask about, as `if`, `!` and `||` do.
#[derive(Debug)]
struct Step {
    span: Span,
    output: Output,
    /// The function in whose body it is.
    function: Option<String>,
}

/// What takes a step's output. With `Piped` and `Substituted`, no `if` or `||` around that can see its exit code.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Output {
    Untaken,
    /// As in `a=$(./solve)`, which has the step's exit code.
    Assigned,
    Substituted,
    Piped,
}

/// A position in a line.
#[derive(Clone, Debug)]
pub struct Place {
    pub at: usize,
    /// For each word around it that is a line for another shell, how that word is quoted here. The innermost comes first.
    quotes: Vec<Quote>,
    /// What `xargs -I` replaces in those words.
    pub placeholders: Vec<String>,
}

#[derive(Clone, Copy, Debug)]
enum Quote {
    Bare,
    Single,
    Double,
    /// `$'…'`
    Dollar,
}

impl Place {
    fn plain(at: usize) -> Self {
        Self {
            at,
            quotes: Vec::new(),
            placeholders: Vec::new(),
        }
    }

    /// What to insert here, so that the shell which runs this part of the line reads `code`.
    pub fn spell(&self, code: String) -> String {
        self.quotes.iter().fold(code, |code, quote| {
            let (close, open) = match quote {
                Quote::Bare => ("", ""),
                Quote::Single => ("'", "'"),
                Quote::Double => ("\"", "\""),
                Quote::Dollar => ("'", "$'"),
            };
            format!("{close}{}{open}", quoted(&code))
        })
    }
}

/// One word for the shell. It adds no backslash, which backquotes around it would remove.
pub fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r#"'"'"'"#))
}

/// Whether this word has the form `NAME=VALUE`.
pub fn is_assignment(word: &str) -> bool {
    let is_in_name = |c: char| c.is_ascii_alphanumeric() || "_[]$+".contains(c);
    let name = word.split_once('=').map(|(name, _)| name);
    name.is_some_and(|name| !name.is_empty() && name.chars().all(is_in_name))
}

/// Whether this command may end the commands around it, or makes a shell end at the first failure.
fn ends_early(words: &[String]) -> bool {
    let sets_options = words.iter().any(|word| word == "set" || is_shell(word));
    words.iter().any(|word| match &**word {
        "exit" | "return" | "exec" | "errexit" => true,
        option => sets_options && option.starts_with('-') && option.contains('e'),
    })
}

impl Script {
    pub fn read(line: &str) -> Self {
        let mut reader = Reader::new(line);
        reader.list(&[]);
        reader.script
    }

    /// The simple commands inside the writers and substitutions, and inside the functions that those call. The shell drops
    /// their exit codes, as in `{ ./solve; echo; } | ./judge` and `./judge <(./solve)`.
    pub fn piped_steps(&self) -> Vec<&Span> {
        let (piped, mut others): (Vec<_>, Vec<_>) = self
            .steps
            .iter()
            .partition(|it| it.output != Output::Untaken);
        let mut spans = Vec::from_iter(piped.into_iter().map(|step| &step.span));
        loop {
            let is_called = |step: &mut &Step| {
                let mut words = self
                    .writers
                    .iter()
                    .chain(spans.iter().copied())
                    .flat_map(|it| &it.words);
                words.any(|word| step.function.as_ref() == Some(word))
            };
            let called = Vec::from_iter(others.extract_if(.., is_called));
            if called.is_empty() {
                return spans;
            }
            spans.extend(called.into_iter().map(|step| &step.span));
        }
    }
}

/// A here-document whose text begins on the next line.
struct Document {
    delimiter: String,
    strips_tabs: bool,
    is_expanded: bool,
}

struct Token<'a> {
    /// As it is written, so that a quoted `"if"` or `'|'` is no keyword or operator.
    raw: &'a str,
    start: usize,
    /// `None` for an operator.
    word: Option<Word>,
}

/// A word without its quotes.
#[derive(Default)]
struct Word {
    text: String,
    /// For each byte of the text, where it is written and within which quotes.
    sources: Vec<(usize, Quote)>,
}

impl Word {
    /// Notes the source of the text that has none yet.
    fn came_from(&mut self, at: usize, quote: Quote) {
        self.sources.resize(self.text.len(), (at, quote));
    }
}

/// A command whose end has not come yet.
#[derive(Default)]
struct Open {
    command: Command,
    start: Option<usize>,
    end: usize,
    /// Where it goes on after `time`.
    untimed: usize,
    /// The function whose body it is.
    function: Option<String>,
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    awaited: Vec<Document>,
    script: Script,
}

/// The commands.
impl<'a> Reader<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            text,
            at: 0,
            awaited: Vec::new(),
            script: Script::default(),
        }
    }

    /// Reads commands up to one of `ends`, and returns that one.
    fn list(&mut self, ends: &[&str]) -> Option<&'a str> {
        let mut open = Open::default();
        // Where the present `a && b || c` begins, and where the present condition does, if it is one.
        let (mut chain, mut condition) = (self.at, self.at);
        let mut is_negated = false;
        loop {
            let Some(token) = self.token() else {
                self.close(open, is_negated);
                return None;
            };
            let is_prefix = |word: &String| ["time", "-p", "coproc"].contains(&&**word);
            let is_first = open.command.words.iter().all(is_prefix);
            match token.raw {
                raw if ends.contains(&raw) && (is_first || token.word.is_none()) => {
                    self.close(open, is_negated);
                    return Some(raw);
                }
                "|" | "|&" => self.close_writer(take(&mut open), &token),
                // The line goes on after `&&`, after `|` and after a function's name.
                "\n" if open.start.is_none() => {}
                ";" | "&" | "&&" | "||" | "\n" => {
                    // A watched job would have the number of its watcher. `wait $!` is watched instead.
                    let is_named = token.raw == "&"
                        && ["$!", "kill %"].iter().any(|it| self.text.contains(it));
                    self.close(take(&mut open), take(&mut is_negated) || is_named);
                    match token.raw {
                        "&&" => {}
                        "||" => self.drop_steps_from(chain),
                        _ => chain = self.at,
                    }
                }
                "!" if is_first => is_negated = true,
                "then" | "elif" | "else" | "do" if is_first => {
                    self.close(take(&mut open), take(&mut is_negated));
                    if matches!(token.raw, "then" | "do") {
                        self.drop_steps_from(condition);
                    }
                    (chain, condition) = (self.at, self.at);
                }
                // A function's body follows its name as a command of its own.
                "function" if is_first => open.function = self.next_word(),
                "(" if self.rest().trim_start().starts_with(')') => {
                    self.token();
                    open = Open {
                        function: open.command.words.pop().or(open.function),
                        ..Open::default()
                    };
                }
                _ => {
                    open.start.get_or_insert(token.start);
                    if is_first && matches!(token.raw, "time" | "-p") {
                        open.untimed = self.at + usize::from(self.rest().starts_with(' '));
                    }
                    if !(is_first && self.compound(token.raw)) {
                        self.add(token, &mut open.command);
                    }
                    open.end = self.at;
                }
            }
        }
    }

    fn steps_from(&mut self, at: usize) -> impl Iterator<Item = &mut Step> {
        let steps = self.script.steps.iter_mut();
        steps.filter(move |step| step.span.start.at >= at)
    }

    fn take_output_from(&mut self, at: usize, output: Output) {
        for step in self.steps_from(at).filter(|step| step.output < output) {
            step.output = output;
        }
    }

    /// The line asks about the exit code of what begins here.
    fn drop_steps_from(&mut self, at: usize) {
        let stays = |step: &Step| step.span.start.at < at || step.output >= Output::Substituted;
        self.script.steps.retain(stays);
    }

    /// Ends the command before `bar`.
    fn close_writer(&mut self, open: Open, bar: &Token) {
        if let Some(start) = open.start {
            self.take_output_from(start, Output::Piped);
            // Only bash has `|&`. Its `time` is for the whole pipeline, and does not write into the pipe.
            let earliest = if bar.raw == "|&" { open.untimed } else { 0 };
            self.script.writers.push(Span {
                start: Place::plain(start.max(earliest)),
                end: Place::plain(bar.start),
                words: open.command.words.clone(),
            });
        }
        self.finish(open.command);
    }

    /// Ends a command that writes into no pipe.
    fn close(&mut self, open: Open, may_fail: bool) {
        let words = &open.command.words;
        if let Some(start) = open.start
            && !words.is_empty()
            && words.iter().all(|word| is_assignment(word))
        {
            for step in self
                .steps_from(start)
                .filter(|it| it.output == Output::Substituted)
            {
                step.output = Output::Assigned;
            }
        }
        match (open.start, open.function) {
            (None, _) => {}
            (Some(start), _) if may_fail || open.command.is_silenced_lookup() => {
                self.drop_steps_from(start);
            }
            (Some(start), Some(name)) => {
                for step in self.steps_from(start) {
                    step.function.get_or_insert_with(|| name.clone());
                }
                self.script.functions.push(name);
            }
            (Some(start), None) => self.script.steps.push(Step {
                span: Span {
                    start: Place::plain(start),
                    end: Place::plain(open.end),
                    words: open.command.words.clone(),
                },
                output: Output::Untaken,
                function: None,
            }),
        }
        self.finish(open.command);
    }

    fn finish(&mut self, command: Command) {
        if command != Command::default() {
            self.script.has_unread |= hides_lines(&command.words) && !has_pipefail(&command.words);
            self.script.has_quoted_pipeline |= command.inputs.iter().any(|it| may_be_pipeline(it));
            self.script.may_end_early |= ends_early(&command.words);
            self.script.commands.push(command);
        }
    }

    /// Adds a word or a redirection.
    fn add(&mut self, token: Token, command: &mut Command) {
        match (token.word, token.raw) {
            (Some(_), raw) if raw.parse::<u8>().is_ok() && self.rest().starts_with(['<', '>']) => {}
            (Some(word), _) => {
                if line_follows(&command.words) {
                    self.adopt_line(&word, &command.words);
                } else if !pattern_follows(&command.words) {
                    let is_sure = !prints(&command.words) && is_surely_pipeline(&word.text);
                    let is_bar = word.text == "|" && joins_words(&command.words);
                    let is_pipeline = is_sure || is_bar || may_be_pipeline(&word.text);
                    let is_foreign = (is_pipeline || token.raw.starts_with("\"$"))
                        && foreign_line_follows(&command.words);
                    self.script.has_quoted_pipeline |= is_pipeline;
                    self.script.has_unread |=
                        (is_sure || is_foreign) && !has_pipefail(&command.words);
                }
                command.words.push(word.text);
            }
            // An array or a pattern, as in `a=(1 2)` or `ls @(a|b)`.
            (None, "(") => command.words.extend(self.words_until(&[")"])),
            (None, "<<" | "<<-") => {
                let document = self.token().map(|delimiter| Document {
                    strips_tabs: token.raw == "<<-",
                    is_expanded: !delimiter.raw.contains(['\'', '"', '\\']),
                    delimiter: delimiter.word.unwrap_or_default().text,
                });
                self.awaited.extend(document);
            }
            (None, raw) if raw.starts_with('<') => command.inputs.extend(self.next_word()),
            (None, raw) if raw.contains('>') => command.outputs.extend(self.next_word()),
            (None, _) => {}
        }
    }

    /// Reads the rest of the compound command that begins with `keyword`, if one does.
    fn compound(&mut self, keyword: &str) -> bool {
        let end = match keyword {
            "(" if self.arithmetic() => return true,
            "(" => ")",
            "{" => "}",
            "if" => "fi",
            "while" | "until" => "done",
            "for" | "select" => self.loop_head(),
            "case" => {
                self.head(keyword, &["in"]);
                while self.patterns() && self.list(&ARM_ENDS) != Some("esac") {}
                return true;
            }
            "[[" => {
                self.head(keyword, &["]]"]);
                return true;
            }
            _ => return false,
        };
        self.list(&[end]);
        true
    }

    fn head(&mut self, keyword: &str, ends: &[&str]) {
        let mut command = Command::default();
        command.words.push(keyword.to_owned());
        command.words.extend(self.words_until(ends));
        self.finish(command);
    }

    /// Reads up to the loop's body, and returns the word that ends it.
    fn loop_head(&mut self) -> &'static str {
        if self.token().is_some_and(|name| name.raw == "(") {
            self.arithmetic();
        }
        loop {
            match self.token().map(|token| token.raw) {
                Some("in") => self.head("for", &[";", "\n"]),
                Some(";" | "\n") => {}
                Some("{") => return "}",
                _ => return "done",
            }
        }
    }

    /// Reads the patterns of an arm of `case`. Returns whether there is another arm.
    fn patterns(&mut self) -> bool {
        loop {
            match self.token().map(|token| token.raw) {
                Some("\n") => {}
                Some("esac") | None => return false,
                Some(_) => break,
            }
        }
        self.words_until(&[")"]);
        true
    }

    /// Reads words where operators have no effect, up to one of `ends` outside of parentheses.
    fn words_until(&mut self, ends: &[&str]) -> Vec<String> {
        let mut words = Vec::new();
        while let Some(token) = self.token().filter(|token| !ends.contains(&token.raw)) {
            match token.raw {
                "(" => words.extend(self.words_until(&[")"])),
                _ => words.extend(token.word.map(|word| word.text)),
            }
        }
        words
    }

    /// Reads the texts of the here-documents that the last line has announced.
    fn documents(&mut self) {
        for document in take(&mut self.awaited) {
            let (start, mut end) = (self.at, self.at);
            for line in self.rest().split_inclusive('\n') {
                self.at += line.len();
                let is_stripped = |c| c == '\t' && document.strips_tabs;
                if line.trim_end_matches('\n').trim_start_matches(is_stripped) == document.delimiter
                {
                    break;
                }
                end = self.at;
            }
            let text = &self.text[start..end];
            self.script.documents.push(text.to_owned());
            self.script.has_quoted_pipeline |= may_be_pipeline(text);
            if document.is_expanded {
                let mut inner = Reader::new(text);
                inner.quoted(None, &mut Word::default());
                self.adopt(inner.script, |at| start + at);
            }
        }
    }

    /// Takes over what another reader has found. `ours` turns a position in its text into one in ours.
    fn adopt(&mut self, mut inner: Script, ours: impl Fn(usize) -> usize) {
        self.script.commands.append(&mut inner.commands);
        self.script.documents.append(&mut inner.documents);
        self.adopt_pipes(inner, |place| place.at = ours(place.at));
    }

    /// Reads a word that the command `before` it hands to a shell.
    fn adopt_line(&mut self, word: &Word, before: &[String]) {
        let mut inner = Script::read(&word.text);
        inner.has_quoted_pipeline &= inner.has_unread;
        let is_expanded = |(at, _): (usize, _)| !matches!(word.sources[at].1, Quote::Single);
        // The outer shell may put any commands there.
        inner.has_unread |= word.text.match_indices('$').any(is_expanded) && !has_pipefail(before);
        // The exit code of the line's last command is that of the line.
        inner
            .steps
            .retain(|step| step.span.end.at < word.text.len());
        self.adopt_pipes(inner, |place| {
            let (at, quote) = word.sources[place.at];
            place.at = at;
            place.quotes.push(quote);
            place.placeholders.extend(placeholder(before));
        });
    }

    fn adopt_pipes(&mut self, mut inner: Script, make_ours: impl Fn(&mut Place)) {
        self.script.has_unread |= inner.has_unread;
        self.script.may_end_early |= inner.may_end_early;
        self.script.functions.append(&mut inner.functions);
        self.script.has_quoted_pipeline |= inner.has_quoted_pipeline;
        let steps = inner.steps.iter_mut().map(|step| &mut step.span);
        for span in inner.writers.iter_mut().chain(steps) {
            make_ours(&mut span.start);
            make_ours(&mut span.end);
        }
        self.script.writers.append(&mut inner.writers);
        self.script.steps.append(&mut inner.steps);
    }
}

/// The words.
impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn skip(&mut self, text: &str) -> bool {
        let is_next = self.rest().starts_with(text);
        self.at += if is_next { text.len() } else { 0 };
        is_next
    }

    /// The next character and its position, unless it is `end`.
    fn next_placed(&mut self, end: Option<char>) -> Option<(usize, char)> {
        Some((self.at, self.next_before(end)?))
    }

    /// The next character, unless it is `end`.
    fn next_before(&mut self, end: Option<char>) -> Option<char> {
        let next = self.rest().chars().next()?;
        self.at += next.len_utf8();
        (Some(next) != end).then_some(next)
    }

    fn token(&mut self) -> Option<Token<'a>> {
        while self.skip(" ") || self.skip("\t") || self.skip("\\\n") {}
        if self.rest().starts_with('#') {
            self.at += self.rest().find('\n').unwrap_or(self.rest().len());
        }
        let start = self.at;
        let mut word = Word::default();
        if self.skip("<(") || self.skip(">(") {
            self.substitution(&mut word);
            word.came_from(start, Quote::Bare);
        } else if let Some(raw) = OPERATORS.into_iter().find(|one| self.skip(one)) {
            if raw == "\n" {
                self.documents();
            }
            let word = None;
            return Some(Token { raw, start, word });
        }
        while !self.rest().starts_with(|c| "|&;()<> \t\n".contains(c))
            && let Some((at, next)) = self.next_placed(None)
        {
            self.unquoted(next, &mut word);
            word.came_from(at, Quote::Bare);
        }
        let (raw, word) = (&self.text[start..self.at], Some(word));
        (!raw.is_empty()).then_some(Token { raw, start, word })
    }

    fn next_word(&mut self) -> Option<String> {
        Some(self.token()?.word?.text)
    }

    /// Reads what begins with `first` outside of quotes.
    fn unquoted(&mut self, first: char, word: &mut Word) {
        match first {
            '\'' => {
                while let Some((at, next)) = self.next_placed(Some('\'')) {
                    word.text.push(next);
                    word.came_from(at, Quote::Single);
                }
            }
            '"' => self.quoted(Some('"'), word),
            '$' if self.skip("'") => {
                while let Some((at, next)) = self.next_placed(Some('\'')) {
                    word.text.extend(match next {
                        '\\' if self.skip("n") => Some('\n'),
                        '\\' if self.skip("t") => Some('\t'),
                        '\\' => self.next_before(None),
                        _ => Some(next),
                    });
                    word.came_from(at, Quote::Dollar);
                }
            }
            _ => self.expansion(first, false, word),
        }
    }

    /// Reads the inside of double quotes, or a here-document.
    fn quoted(&mut self, end: Option<char>, word: &mut Word) {
        while let Some((at, next)) = self.next_placed(end) {
            self.expansion(next, true, word);
            word.came_from(at, Quote::Double);
        }
    }

    /// Reads an escape, a substitution or a plain character.
    fn expansion(&mut self, first: char, is_quoted: bool, word: &mut Word) {
        let is_special = |c| !is_quoted || "$`\"\\\n".contains(c);
        match first {
            '\\' if self.rest().starts_with(is_special) => {
                word.text.extend(self.next_before(Some('\n')));
            }
            '`' => self.backquoted(is_quoted, word),
            '$' if self.skip("(") => self.substitution(word),
            '$' if self.skip("{") => self.bracketed('}', is_quoted, word),
            '$' if self.skip("[") => self.bracketed(']', is_quoted, word),
            _ => word.text.push(first),
        }
    }

    /// Reads the rest of `${…}` or of arithmetic.
    fn bracketed(&mut self, end: char, is_quoted: bool, word: &mut Word) {
        word.text.push('$');
        let inside = &mut Word::default();
        while let Some(next) = self.next_before(Some(end)) {
            match (next, end) {
                ('(', ')') | ('[', ']') => self.bracketed(end, is_quoted, inside),
                // Between double quotes, a single quote has its effect only in a pattern.
                ('\'', _) if is_quoted && !inside.text.contains(['#', '%', '/']) => {}
                _ => self.unquoted(next, inside),
            }
        }
    }

    /// After a `(`, reads the rest of `((…))`, if that is what follows. `((a) | b)` has two subshells instead.
    fn arithmetic(&mut self) -> bool {
        let (start, mut inner) = (self.at, Reader::new(self.rest()));
        if !inner.skip("(") {
            return false;
        }
        inner.bracketed(')', false, &mut Word::default());
        let is_arithmetic = inner.skip(")");
        if is_arithmetic {
            self.at += inner.at;
            self.adopt(inner.script, |at| start + at);
        }
        is_arithmetic
    }

    /// Reads what follows `$(`.
    fn substitution(&mut self, word: &mut Word) {
        word.text.push('$');
        let (outer, start) = (take(&mut self.awaited), self.at);
        if !self.arithmetic() {
            self.list(&[")"]);
        }
        self.take_output_from(start, Output::Substituted);
        self.awaited = outer;
    }

    /// The shell removes one level of escapes before it reads the commands between backquotes.
    fn backquoted(&mut self, is_quoted: bool, word: &mut Word) {
        word.text.push('$');
        let (mut text, mut places) = (String::new(), vec![self.at]);
        while let Some(mut next) = self.next_before(Some('`')) {
            let is_special = |c| "$`\\".contains(c) || is_quoted && c == '"';
            if next == '\\' && self.rest().starts_with(is_special) {
                next = self.next_before(None).unwrap_or(next);
            }
            text.push(next);
            places.resize(text.len() + 1, self.at);
        }
        self.adopt(Script::read(&text), |at| places[at]);
        self.take_output_from(places[0], Output::Substituted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_ends_anywhere_is_read() {
        let line = "for i in \"é$(a|`b|\\`é|é\\``)\"; do case $'\\'' in (a|b) ((1|${a:-é})) | c <<-E;;\n\t$(é|b)\nE\nesac; done; sh -c <(a)é\\|\"é|eval 'é|$(a)'\"$'é|\\n'";
        for (at, _) in line.char_indices() {
            for part in [&line[..at], &line[at..]] {
                let script = Script::read(part);
                let mut spans = script.writers.iter().chain(script.piped_steps());
                assert!(
                    spans.all(|span| part.get(span.start.at..span.end.at).is_some()),
                    "{part}"
                );
            }
        }
        assert_eq!(Script::read(line).writers.len(), 9);
    }
}
