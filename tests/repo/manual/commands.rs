//! Checks that each command in the manual's shell blocks runs in a test, or is marked as untried.
//!
//! A command counts as run if one statement of a test has its subcommands, in their order, and all its flags. Values are
//! not compared, so this finds commands that nobody has run, and does not prove that an example works.
//! A comment with the word "untried" marks the command on its line; alone on a line, it marks the rest of the block.

use std::collections::{BTreeMap, BTreeSet};

type Files = BTreeMap<String, String>;

/// The page whose headings name Kagero's subcommands.
const REFERENCE: &str = "deploy/docs/reference/commands.md";
/// Words of the shell, and programs, that do nothing that a test of Kagero could try.
const PLAIN: &str = "export cd cat echo printf mkdir cp mv rm ls chmod umask tee head tail grep sed sort cut tr test sleep xargs \
    base64 jq tar for while until do done if then else fi set exit true read";
/// Programs that tests reach through functions with other names.
const WRAPPED: [&str; 2] = ["kagero", "kubectl"];
/// Flags that say where a command acts, which those functions add.
const TARGET_FLAGS: [&str; 4] = ["-n", "--secret", "--api", "--server"];
/// The verbs that have verbs of their own, in programs other than Kagero.
const GROUPS: [&str; 8] = [
    "auth",
    "certificate",
    "compose",
    "config",
    "create",
    "repo",
    "rollout",
    "set",
];
/// Programs whose first argument is a verb.
const WITH_VERBS: [&str; 11] = [
    "apt",
    "cargo",
    "docker",
    "git",
    "helm",
    "kubectl",
    "restic",
    "systemctl",
    "tofu",
    "velero",
    "wg",
];

/// What must be found in a test.
#[derive(Debug, PartialEq)]
struct Form {
    words: Vec<String>,
    flags: BTreeSet<String>,
}

/// Joins each line that ends with a backslash or a pipe to the next. The number is that of the first line.
fn statements(text: &str) -> Vec<(usize, String)> {
    let mut joined: Vec<(usize, String)> = Vec::new();
    let mut goes_on = false;
    for (index, line) in text.lines().enumerate() {
        let content = line.trim().trim_end_matches('\\');
        match joined.last_mut() {
            Some((_, statement)) if goes_on => *statement = format!("{statement} {content}"),
            _ => joined.push((index + 1, content.to_owned())),
        }
        goes_on = line.trim_end().ends_with(['\\', '|']) && !line.starts_with('|');
    }
    joined
}

/// The simple commands of a line as words, with quoted text left out, and the line's comment.
fn split(line: &str) -> (Vec<Vec<String>>, &str) {
    let (mut code, mut quote, mut comment) = (String::new(), None, "");
    for (offset, c) in line.char_indices() {
        match (quote, c) {
            (None, '#') if code.is_empty() || code.ends_with(' ') => {
                comment = &line[offset..];
                break;
            }
            (None, '\'' | '"') => quote = Some(c),
            (None, _) => code.push(c),
            (Some(open), _) if c == open => {
                quote = None;
                code.push('_');
            }
            (Some(_), _) => {}
        }
    }
    let commands = code.split(['|', ';', '&', '(', ')']);
    let words = |command: &str| command.split_whitespace().map(str::to_owned).collect();
    (commands.map(words).collect(), comment)
}

/// `None` for a command that needs no test. `subcommands` has entries such as `backup restore`.
fn form(command: &[String], subcommands: &BTreeSet<&str>) -> Option<Form> {
    // `ssh HOST sudo kagero …` and `do kubectl …` are commands of these programs.
    let is_prefix = |word: &&String| word.contains('=') || *word == "sudo";
    let wrapped = command.iter().position(|word| WRAPPED.contains(&&**word));
    let is_runner = |word: &String| ["ssh", "do", "then", "until", "while"].contains(&&**word);
    let start = wrapped.filter(|_| command.first().is_some_and(is_runner));
    let mut words = command[start.unwrap_or(0)..].iter().skip_while(is_prefix);
    let program = words.next()?.rsplit('/').next()?;
    if PLAIN.split_whitespace().any(|plain| plain == program)
        || !program.starts_with(char::is_alphabetic)
    {
        return None;
    }
    let arguments: Vec<&str> = words
        .map(|word| &**word)
        .take_while(|word| *word != "--")
        .collect();
    let is_flag = |word: &&str| word.len() > 1 && word.starts_with('-');
    let flags = arguments
        .iter()
        .copied()
        .filter(is_flag)
        .filter(|flag| !TARGET_FLAGS.contains(flag));
    let flags = flags.map(|flag| flag.split('=').next().unwrap().to_owned());
    let mut path: Vec<&str> = Vec::new();
    for (index, word) in arguments.iter().enumerate() {
        let follows_flag = index > 0 && is_flag(&arguments[index - 1]) && path.is_empty();
        if is_flag(word) || follows_flag {
            continue;
        }
        let is_subcommand = match (program, &path[..]) {
            ("kagero", _) => {
                subcommands.contains([&path[..], &[*word]].concat().join(" ").as_str())
            }
            (_, []) => WITH_VERBS.contains(&program),
            (_, [verb]) => GROUPS.contains(verb),
            _ => false,
        };
        if !is_subcommand {
            break;
        }
        path.push(word);
    }
    if !WRAPPED.contains(&program) || path.is_empty() {
        path.insert(0, program);
    }
    Some(Form {
        words: path.into_iter().map(str::to_owned).collect(),
        flags: flags.collect(),
    })
}

/// The words of each statement of the tests that run programs.
fn tested_statements(files: &Files) -> Vec<Vec<String>> {
    let is_test = |path: &str| {
        let runs_nothing = ["tests/repo/", "tests/released/", "tests/fuzz/corpus/"];
        let is_text = path
            .rsplit_once('.')
            .is_some_and(|(_, end)| ["md", "txt"].contains(&end));
        path.starts_with("tests/")
            && !is_text
            && !runs_nothing.iter().any(|it| path.starts_with(it))
    };
    let mut found = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| is_test(path)) {
        let is_code = |line: &&str| {
            !["#", "//"]
                .iter()
                .any(|it| line.trim_start().starts_with(it))
        };
        let mut code = text.lines().filter(is_code).collect::<Vec<_>>().join("\n");
        if path
            .rsplit_once('.')
            .is_some_and(|(_, end)| ["rs", "py"].contains(&end))
        {
            // Formatters put the items of a list on lines of their own.
            code = code.replace(",\n", ", ");
        }
        for (_, statement) in statements(&code) {
            let words = statement.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
            found.push(
                words
                    .filter(|it| !it.is_empty())
                    .map(str::to_owned)
                    .collect(),
            );
        }
    }
    found
}

fn runs(statement: &[String], form: &Form) -> bool {
    statement
        .windows(form.words.len())
        .any(|it| it == form.words)
        && form.flags.iter().all(|flag| statement.contains(flag))
}

/// The commands of the manual that are neither run nor marked.
pub fn untested_commands(files: &Files) -> Vec<String> {
    let headings = files[REFERENCE].lines();
    let subcommands =
        headings.filter_map(|line| line.strip_prefix("## `kagero ")?.strip_suffix('`'));
    let (subcommands, tested) = (subcommands.collect(), tested_statements(files));
    let is_page = |path: &str| {
        let is_manual =
            path == "README.md" || path.starts_with("deploy/") || path.starts_with("grafana/");
        is_manual && path != REFERENCE && path.rsplit_once('.').is_some_and(|(_, end)| end == "md")
    };
    let mut faults = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| is_page(path)) {
        let (mut language, mut is_marked, mut here_document) = (None, false, None);
        for (line, statement) in statements(text) {
            if let Some(name) = statement.strip_prefix("```") {
                (language, is_marked) = (language.is_none().then(|| name.to_owned()), false);
                continue;
            }
            if here_document.is_some() {
                here_document = here_document.filter(|end| *end != statement);
                continue;
            }
            let statement = match language.as_deref() {
                Some("sh") => &*statement,
                Some("console") => statement.strip_prefix("$ ").unwrap_or_default(),
                _ => continue,
            };
            here_document = statement.split_once("<<").and_then(|(_, rest)| {
                let end = rest.split_whitespace().next()?;
                Some(end.trim_matches(['\'', '"', '-']).to_owned())
            });
            let (commands, comment) = split(statement);
            let has_mark = comment.to_lowercase().contains("untried");
            is_marked |= has_mark && statement.starts_with('#');
            let forms = commands
                .iter()
                .filter_map(|command| form(command, &subcommands));
            for form in forms.filter(|_| !has_mark && !is_marked) {
                if !tested.iter().any(|statement| runs(statement, &form)) {
                    let words: Vec<_> = form.words.into_iter().chain(form.flags).collect();
                    let words = words.join(" ");
                    faults.push(format!(
                        "{path}:{line}: no test runs `{words}`: add one, or the comment `# untried`"
                    ));
                }
            }
        }
    }
    faults
}

#[test]
fn a_command_that_no_test_runs_is_found() {
    let faults = |block: &str| {
        let files = [
            (
                REFERENCE,
                "## `kagero backup`\n## `kagero backup save`\n".to_owned(),
            ),
            (
                "tests/case",
                "ask backup save \\\n --now\nk -n a rollout undo x\n# ask backup save --all\n"
                    .to_owned(),
            ),
            (
                "deploy/page.md",
                format!("`kagero gone`\n```sh\n{block}\n```\n```yaml\nkey: value\n```\n"),
            ),
        ];
        untested_commands(&files.map(|(path, text)| (path.to_owned(), text)).into()).len()
    };
    for good in [
        "sudo kagero backup save --now=1 shop | grep -c 'a; b'  # no --other",
        "kubectl -n shop rollout undo deployment/web",
        "cat <<'END'\nanything\nEND",
        "kagero backup save --all  # untried",
        "# Untried:\nhelm install a\ntofu apply",
    ] {
        assert_eq!(faults(good), 0, "{good}");
    }
    for bad in [
        "kagero backup save --all",
        "a=$(ssh b sudo kagero backup save \\\n  --all)",
        "kubectl rollout status deployment/web",
        "tofu apply  # untried\nhelm install a",
    ] {
        assert_eq!(faults(bad), 1, "{bad}");
    }
}
