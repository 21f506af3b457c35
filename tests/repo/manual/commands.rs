//! Checks that each command in the manual's shell blocks runs in a test, or is marked as untried.
//!
//! A command counts as run if one statement of a test has its subcommands, in their order, and all its flags. Values are
//! not compared, so this finds commands that nobody has run, and does not prove that an example works.
//! All commands of a block count as run if a test follows it, with `follow` of `tests/tools/manual.sh`.
//! A comment with the word "untried" marks the command on its line; alone on a line, it marks the rest of the block.

use std::collections::{BTreeMap, BTreeSet};

type Files = BTreeMap<String, String>;

/// The page whose headings name Kagero's subcommands.
const REFERENCE: &str = "deploy/docs/reference/commands.md";
/// Where the paths that `follow` takes begin.
const GUIDES: &str = "deploy/docs/guides";
/// Pages, each with the test that runs all its blocks.
const FOLLOWED_PAGES: [(&str, &str); 1] = [(
    "deploy/docs/tutorial.md",
    "tests/operations/vm/cases/tutorial",
)];
/// Commands, each with the test that puts it together from several statements.
const ASSEMBLED: [(&str, &str); 1] = [(
    "tenant create --env-file --set --snapshots",
    "tests/operations/tenants/cases/backups",
)];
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

impl Form {
    fn text(&self) -> String {
        let words: Vec<&str> = self
            .words
            .iter()
            .chain(&self.flags)
            .map(|it| &**it)
            .collect();
        words.join(" ")
    }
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
    let is_at = |index: usize, word: &str| command.get(index).is_some_and(|it| it == word);
    if is_at(0, "ssh") && command.len() > 2 && !command[1].starts_with('-') {
        return form(&command[2..], subcommands);
    }
    // Kagero is the workspace's `default-run`.
    if is_at(0, "cargo") && is_at(1, "run") && is_at(2, "--release") && is_at(3, "--") {
        return form(
            &[&["kagero".to_owned()], &command[4..]].concat(),
            subcommands,
        );
    }
    // `ssh -t HOST sudo kagero …` and `do kubectl …` are commands of these programs.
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

/// The tests that run programs, each without the lines that are comments.
fn tests(files: &Files) -> impl Iterator<Item = (&str, String)> {
    let is_test = |path: &str| {
        let runs_nothing = ["tests/repo/", "tests/released/", "tests/fuzz/corpus/"];
        let is_text = path
            .rsplit_once('.')
            .is_some_and(|(_, end)| ["md", "txt"].contains(&end));
        path.starts_with("tests/")
            && !is_text
            && !runs_nothing.iter().any(|it| path.starts_with(it))
    };
    let is_code = |line: &&str| {
        !["#", "//"]
            .iter()
            .any(|it| line.trim_start().starts_with(it))
    };
    let tests = files.iter().filter(move |(path, _)| is_test(path));
    tests.map(move |(path, text)| {
        let code: Vec<_> = text.lines().filter(is_code).collect();
        (&**path, code.join("\n"))
    })
}

/// The first word of a shell's line without its quotes, and the rest.
fn first_word(line: &str) -> Option<(&str, &str)> {
    let line = line.trim_start();
    match line.chars().next()? {
        quote @ ('\'' | '"') => line[1..].split_once(quote),
        _ => Some(line.split_at(line.find([' ', ')', ';']).unwrap_or(line.len()))),
    }
}

/// The page and the text of each `follow GUIDE TEXT` in a script.
fn follows(code: &str) -> impl Iterator<Item = (String, &str)> {
    code.lines().filter_map(move |line| {
        let (before, arguments) = line.split_once("follow ")?;
        let (mut guide, rest) = first_word(arguments)?;
        if guide == "$GUIDE" {
            guide = code.split_once("GUIDE=")?.1.split_whitespace().next()?;
        }
        let page = match guide.strip_prefix("../") {
            Some(path) => format!("{}/{path}", GUIDES.rsplit_once('/')?.0),
            None => format!("{GUIDES}/{guide}"),
        };
        let is_call = before.is_empty() || before.ends_with([' ', '(']);
        let is_page = guide.rsplit_once('.').is_some_and(|(_, end)| end == "md");
        (is_call && is_page).then_some((page, first_word(rest)?.0))
    })
}

/// The blocks that `follow` can find, each with the line of its opening fence.
fn blocks(page: &str) -> Vec<(usize, String)> {
    let (mut found, mut open) = (Vec::new(), None::<(usize, String)>);
    for (index, line) in page.lines().enumerate() {
        match (line.starts_with("```"), &mut open) {
            (true, None) => open = Some((index + 1, String::new())),
            (true, Some(_)) => found.extend(open.take()),
            (false, Some((_, block))) => block.extend([line, "\n"]),
            (false, None) => {}
        }
    }
    found
}

/// The page and line of each block that a test follows. A `follow` that would not find its block is a fault.
fn followed_blocks(files: &Files, faults: &mut Vec<String>) -> BTreeSet<(String, usize)> {
    let blocks_of = |page: &str| files.get(page).map_or_else(Vec::new, |text| blocks(text));
    let mut followed = BTreeSet::new();
    for (path, code) in tests(files) {
        for (page, text) in follows(&code) {
            let mut found = blocks_of(&page);
            found.retain(|(_, block)| block.contains(text));
            if let [(line, _)] = found[..] {
                followed.insert((page, line));
            } else {
                let count = found.len();
                faults.push(format!(
                    "{path}: {count} blocks of {page} have `{text}`, not one"
                ));
            }
        }
        for (page, test) in FOLLOWED_PAGES {
            if test == path && code.contains(page) {
                followed.extend(
                    blocks_of(page)
                        .into_iter()
                        .map(|(line, _)| (page.to_owned(), line)),
                );
            }
        }
    }
    followed
}

/// The words of each statement of the tests.
fn tested_statements(files: &Files) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for (path, mut code) in tests(files) {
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

fn is_assembled(files: &Files, form: &Form) -> bool {
    let has_flags = |test: &String| form.flags.iter().all(|flag| test.contains(flag));
    let is_it = |(command, test): &(&str, &str)| {
        *command == form.text() && files.get(*test).is_some_and(has_flags)
    };
    ASSEMBLED.iter().any(is_it)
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
    let followed = followed_blocks(files, &mut faults);
    for (path, text) in files.iter().filter(|(path, _)| is_page(path)) {
        let (mut language, mut is_settled, mut here_document) = (None, false, None);
        for (line, statement) in statements(text) {
            if let Some(name) = statement.strip_prefix("```") {
                language = language.is_none().then(|| name.to_owned());
                is_settled = followed.contains(&(path.clone(), line));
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
            is_settled |= has_mark && statement.starts_with('#');
            let forms = commands
                .iter()
                .filter_map(|command| form(command, &subcommands));
            for form in forms.filter(|_| !has_mark && !is_settled) {
                if !tested.iter().any(|statement| runs(statement, &form))
                    && !is_assembled(files, &form)
                {
                    let words = form.text();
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
        "cargo run --release -- backup save --now",
        "ssh b ask backup save --now",
        "cat <<'END'\nanything\nEND",
        "kagero backup save --all  # untried",
        "# Untried:\nhelm install a\ntofu apply",
    ] {
        assert_eq!(faults(good), 0, "{good}");
    }
    for bad in [
        "kagero backup save --all",
        "a=$(ssh b sudo kagero backup save \\\n  --all)",
        "cargo run --release -- backup save --all",
        "ssh b sh install.sh --token t",
        "kubectl rollout status deployment/web",
        "tofu apply  # untried\nhelm install a",
    ] {
        assert_eq!(faults(bad), 1, "{bad}");
    }
}

#[test]
fn a_block_that_a_test_follows_counts_as_run() {
    let faults = |page: &str, test: &str, script: &str| {
        let blocks = "```sh\nhelm install a\nhelm list\n```\n```sh\ntofu apply a\n```\n";
        let files = [(REFERENCE, ""), (page, blocks), (test, script)];
        let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
        untested_commands(&files.into()).len()
    };
    for (script, expected) in [
        ("", 3),
        ("follow a.md 'm install' s/a/b/", 1),
        (
            "readonly GUIDE=a.md B=c\nd=$(E=f follow \"$GUIDE\" tofu)",
            2,
        ),
        ("follow ../guides/a.md list\nfollow a.md tofu", 0),
        (
            "# follow a.md tofu\nprinted a.md tofu\nunfollow a.md tofu",
            3,
        ),
        // The call itself is a fault: it finds two blocks, none, or no page.
        ("follow a.md ' a'", 4),
        ("follow a.md gone", 4),
        ("follow b.md tofu", 4),
    ] {
        let found = faults(concat!("deploy/docs", "/guides/a.md"), "tests/case", script);
        assert_eq!(found, expected, "{script}");
    }
    let [(page, test)] = FOLLOWED_PAGES;
    assert_eq!(faults(page, test, &format!("PAGE={page}")), 0);
    assert_eq!(faults(page, test, ""), 3);
}
