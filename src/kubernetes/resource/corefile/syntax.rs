//! Splits the text of a Corefile into lines of words, with their blocks.

/// A server block holds directives, and these hold options. A few plug-ins go deeper.
const DEPTH_MAX: usize = 8;

/// The words of a line, and the lines between the braces that follow them. Invariant: there is a word.
#[derive(Debug)]
pub(super) struct Line<'a> {
    pub(super) number: usize,
    pub(super) words: Vec<&'a str>,
    pub(super) block: Vec<Line<'a>>,
}

/// Fails with the number of a line and its mistake.
pub(super) fn parse(text: &str) -> Result<Vec<Line<'_>>, (usize, &'static str)> {
    // For each open brace: the lines before it, and its own line.
    let mut open: Vec<(Vec<Line<'_>>, Line<'_>)> = Vec::new();
    let mut lines: Vec<Line<'_>> = Vec::new();
    for (number, text) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let mut continues_line = false;
        for word in words(text) {
            match (word, lines.last_mut()) {
                ("{", _) if open.len() == DEPTH_MAX => {
                    return Err((number, "too many blocks are open"));
                }
                ("{", _) => {
                    let owner = lines.pop().filter(|owner| owner.block.is_empty());
                    let owner =
                        owner.ok_or((number, "a zone or a directive must come before {"))?;
                    open.push((std::mem::take(&mut lines), owner));
                }
                ("}", _) => {
                    let (outer, mut owner) = open.pop().ok_or((number, "} closes no block"))?;
                    owner.block = std::mem::replace(&mut lines, outer);
                    lines.push(owner);
                }
                _ if word.ends_with('{') && !word.ends_with("{{") => {
                    return Err((number, "a { needs a space before it"));
                }
                (_, Some(line)) if continues_line => line.words.push(word),
                _ => lines.push(Line {
                    number,
                    words: vec![word],
                    block: Vec::new(),
                }),
            }
            continues_line = word != "}";
        }
    }
    match open.last() {
        Some((_, owner)) => Err((owner.number, "the block lacks its }")),
        None => Ok(lines),
    }
}

/// The words before a comment. A quoted text is one word.
fn words(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let text = rest.trim_start();
        if text.is_empty() || text.starts_with('#') {
            return None;
        }
        let quoted = text.strip_prefix('"').and_then(|text| text.split_once('"'));
        let (word, after) = quoted.unwrap_or_else(|| {
            let end = text.find(|letter: char| letter.is_whitespace() || letter == '#');
            text.split_at(end.unwrap_or(text.len()))
        });
        rest = after;
        Some(word)
    })
}
