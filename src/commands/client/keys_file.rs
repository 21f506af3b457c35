//! Files with a `NAME=VALUE` on each line. An error names only the line's number, because the line may have a secret.

use std::collections::BTreeMap;

use anyhow::{Context, bail, ensure};

/// What needs a backslash between double quotes, for systemd as for a shell.
const SPECIAL: [char; 4] = ['\\', '"', '$', '`'];
const NO_VARIABLE: &str = "expected NAME=VALUE";

/// For whom a file is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// As for a shell or Docker: a `#` after a space begins a comment. Nothing is expanded.
    Typed,
    /// A unit's `EnvironmentFile`: a `#` after a value belongs to it, and a value may go on in the next line.
    Systemd,
}

/// One variable of a file.
pub struct Variable {
    /// The number of its line.
    pub line: usize,
    /// It may have any sign but `=`.
    pub name: String,
    /// Without quotes.
    pub value: String,
    /// Whether `export` comes before it.
    is_exported: bool,
}

/// Each variable, or the mistake in its line.
pub fn variables(text: &str, dialect: Dialect) -> Vec<anyhow::Result<Variable>> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let text = text.replace('\r', "\n");
    let (mut rest, mut line, mut all) = (&*text, 1, Vec::new());
    while !rest.is_empty() {
        let (before, first) = (rest, rest.lines().next().unwrap_or_default());
        rest = &rest[first.len()..];
        if !first.trim().is_empty() && !first.trim_start().starts_with(['#', ';']) {
            let mut read = || {
                let (name, typed) = first.split_once('=').context(NO_VARIABLE)?;
                let value = match dialect {
                    Dialect::Typed => typed_value(typed)?,
                    Dialect::Systemd => {
                        rest = &before[name.len() + 1..];
                        systemd_value(&mut rest)
                    }
                };
                let words: Vec<_> = name.split_whitespace().collect();
                let (["export", name] | [name]) = words[..] else {
                    bail!(NO_VARIABLE);
                };
                Ok(Variable {
                    line,
                    name: name.to_owned(),
                    value,
                    is_exported: words.len() > 1,
                })
            };
            all.push(read().with_context(|| format!("line {line}")));
        }
        rest = rest.strip_prefix('\n').unwrap_or(rest);
        line += before[..before.len() - rest.len()].matches('\n').count();
    }
    all
}

/// The variables of a file, if each has a name that a shell takes.
pub fn parse(text: &str, dialect: Dialect) -> anyhow::Result<BTreeMap<String, String>> {
    let pair = |variable: anyhow::Result<Variable>| {
        let it = variable?;
        ensure!(it.has_shell_name(), "line {}: {NO_VARIABLE}", it.line);
        Ok((it.name, it.value))
    };
    variables(text, dialect).into_iter().map(pair).collect()
}

/// The variables that a service gets from this `EnvironmentFile`. systemd passes over the lines that it cannot read.
pub fn of_service(text: &str) -> BTreeMap<String, String> {
    let all = variables(text, Dialect::Systemd).into_iter().flatten();
    let taken = all.filter(|it| it.has_shell_name() && !it.is_exported);
    taken.map(|it| (it.name, it.value)).collect()
}

/// A file that systemd and a shell read alike.
pub fn render(variables: &BTreeMap<String, String>) -> String {
    let line = |(name, value): (&String, &String)| {
        let escaped = SPECIAL.iter().fold(value.clone(), |text, special| {
            text.replace(*special, &format!("\\{special}"))
        });
        format!("{name}=\"{escaped}\"\n")
    };
    variables.iter().map(line).collect()
}

impl Variable {
    fn has_shell_name(&self) -> bool {
        let is_in_name = |it: char| it.is_ascii_alphanumeric() || it == '_';
        self.name.starts_with(|it: char| !it.is_ascii_digit()) && self.name.chars().all(is_in_name)
    }
}

fn typed_value(text: &str) -> anyhow::Result<String> {
    let mut rest = text.trim_start();
    ensure!(
        !rest.starts_with(['“', '”', '„', '‘', '’']),
        "the value begins with a typographic quote; write \" or '"
    );
    if !rest.starts_with(['"', '\'']) {
        let is_comment = |at: &usize| text[..*at].ends_with(char::is_whitespace);
        let end = text.match_indices('#').map(|it| it.0).find(is_comment);
        return Ok(text[..end.unwrap_or(text.len())].trim().to_owned());
    }
    let (value, is_closed) = quoted(&mut rest);
    ensure!(is_closed, "the quote is not closed; a value has one line");
    ensure!(
        rest.trim().is_empty() || rest.trim_start().starts_with('#'),
        "text follows the closing quote; put the whole value in the other kind of quotes, or write \\\" between double quotes"
    );
    Ok(value)
}

/// Takes the value from the start of `rest`.
fn systemd_value(rest: &mut &str) -> String {
    let mut value = String::new();
    loop {
        *rest = rest.trim_start_matches([' ', '\t']);
        if !rest.starts_with(['"', '\'']) {
            break;
        }
        value += &quoted(rest).0;
    }
    let (mut characters, mut length) = (rest.chars(), value.len());
    while let Some(character) = characters.next().filter(|it| *it != '\n') {
        if character == '\\' {
            value.extend(characters.next().filter(|it| *it != '\n'));
        } else {
            value.push(character);
        }
        if !matches!(character, ' ' | '\t') {
            length = value.len();
        }
        *rest = characters.as_str();
    }
    value.truncate(length);
    value
}

/// Takes a text in quotes from the start of `rest`. Also says whether the quote is closed.
fn quoted(rest: &mut &str) -> (String, bool) {
    let (mut characters, mut value) = (rest.chars(), String::new());
    let quote = characters.next();
    let is_closed = loop {
        let next = characters.next();
        let Some(character) = next.filter(|_| next != quote) else {
            break next.is_some();
        };
        let following = characters.as_str();
        if character == '\\'
            && quote == Some('"')
            && (following.starts_with(SPECIAL) || following.starts_with('\n'))
        {
            value.extend(characters.next().filter(|it| *it != '\n'));
        } else {
            value.push(character);
        }
    };
    *rest = characters.as_str();
    (value, is_closed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_value_is_read_as_it_is_meant_or_refused() {
        for (text, expected) in [
            ("A=b # note", "b"),
            ("A=b\t# it's \"a\" note", "b"),
            ("A= # note", ""),
            ("A=b#c", "b#c"),
            ("A=#b", "#b"),
            ("A=\"b # c\" # \"note\"", "b # c"),
            ("A='b\\' # note", "b\\"),
            ("A=\"b\\\"\\n\"", "b\"\\n"),
            ("\u{feff}export\tA = b=c \r\n\r\n", "b=c"),
            ("; note\rA=b\r", "b"),
        ] {
            let expected = [("A".to_owned(), expected.to_owned())].into();
            assert_eq!(parse(text, Dialect::Typed).unwrap(), expected, "{text}");
        }
        for (line, cause) in [
            ("hunter2", NO_VARIABLE),
            ("=hunter2", NO_VARIABLE),
            ("set B=hunter2", NO_VARIABLE),
            ("B=\"hunter2", "not closed"),
            ("B='hunter2' x", "follows"),
            ("B=“hunter2”", "typographic"),
        ] {
            let error = parse(&format!("A=1\r\n{line}\n"), Dialect::Typed).unwrap_err();
            let error = format!("{error:#}");
            assert!(
                error.starts_with("line 2: ") && error.contains(cause),
                "{error}"
            );
            assert!(!error.contains("hunter2"));
        }
    }

    #[test]
    fn a_service_gets_what_systemd_reads() {
        let text = "A=b # note \nexport B=1\nnonsense\nC=\"d\ne\" f\nD=g\\\nh\\\\\nE=\n";
        let values: Vec<_> = of_service(text).into_values().collect();
        assert_eq!(values, ["b # note", "d\nef", "gh\\", ""]);
    }

    #[test]
    fn a_variable_stays_text_for_a_shell() {
        let text = "export A = 'x \"$(false)\" \\ `y`'\nB='a # b'\n";
        let variables = parse(text, Dialect::Typed).unwrap();
        let file = render(&variables);
        assert_eq!(of_service(&file), variables);
        assert_eq!(parse(&file, Dialect::Typed).unwrap(), variables);
        let script = format!("{file}printf '%s|%s' \"$A\" \"$B\"");
        let output = std::process::Command::new("sh")
            .args(["-c", &script])
            .output();
        assert_eq!(output.unwrap().stdout, b"x \"$(false)\" \\ `y`|a # b");
    }
}
