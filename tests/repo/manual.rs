//! Checks the Markdown pages: their links lead somewhere, the index lists them, and none is too long to read.
//! For each rule, a test shows that the rule finds a fault.

mod commands;
mod reference;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// The texts of files, by their path from the repository's root.
type Files = BTreeMap<String, String>;

/// The folder of the operators' pages.
const MANUAL: &str = "deploy/docs/";
/// The same folder in the packages. Messages name pages by this path.
const SHIPPED: &str = "manual/docs/";
/// Each folder of pages, and the page that must link to all of them.
const INDEXES: [(&str, &str); 2] = [(MANUAL, "deploy/README.md"), ("src/docs/", "src/README.md")];
/// The limit for a page that is not generated.
const PAGE_BYTES_MAX: usize = 20_000;

/// All files that Git tracks, as they are in the working tree.
fn tracked_files() -> Files {
    let output = Command::new("git")
        .args(["ls-files", "-z"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let paths = String::from_utf8(output.stdout).unwrap();
    let mut files = Files::new();
    for path in paths.split('\0').filter(|path| Path::new(path).is_file()) {
        let bytes = fs::read(path).unwrap();
        files.insert(
            path.to_owned(),
            String::from_utf8_lossy(&bytes).into_owned(),
        );
    }
    for (_, index) in INDEXES {
        assert!(files.contains_key(index), "Git does not track {index}");
    }
    files
}

fn is_page(path: &str) -> bool {
    Path::new(path)
        .extension()
        .is_some_and(|extension| extension == "md")
}

/// The number of the line that contains this byte offset.
fn line_at(text: &str, offset: usize) -> usize {
    text[..offset].matches('\n').count() + 1
}

/// The line and the destination of each link and picture that stays within the repository.
fn local_links(page: &str) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    for (event, range) in Parser::new_ext(page, Options::ENABLE_TABLES).into_offset_iter() {
        if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event {
            links.push((line_at(page, range.start), dest_url.into_string()));
        }
    }
    links.retain(|(_, url)| !url.contains("://") && !url.starts_with("mailto:"));
    links
}

/// The anchors that GitHub gives to a page's headings.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut heading = String::new();
    for event in Parser::new_ext(page, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = heading.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || matches!(c, '-' | '_'));
                let mut anchor = slug.clone();
                let mut repetition = 0;
                while found.contains(&anchor) {
                    repetition += 1;
                    anchor = format!("{slug}-{repetition}");
                }
                found.insert(anchor);
            }
            _ => {}
        }
    }
    found
}

/// Splits a link into its path and its anchor. Either may be empty.
fn split_anchor(url: &str) -> (&str, &str) {
    url.split_once('#').unwrap_or((url, ""))
}

/// The path that a link on `page` leads to; `None` if it leaves the repository.
fn resolve(page: &str, url: &str) -> Option<String> {
    let (relative, _) = split_anchor(url);
    if relative.is_empty() {
        return Some(page.to_owned());
    }
    if relative.starts_with('/') {
        return None;
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in relative.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            name => parts.push(name),
        }
    }
    Some(parts.join("/"))
}

/// Why a reference to this file or folder, and to this anchor in it, leads nowhere.
fn target_fault(files: &Files, target: &str, anchor: &str) -> Option<&'static str> {
    if !files.keys().any(|path| Path::new(path).starts_with(target)) {
        return Some("no such file: correct the path, or `git add` the file");
    }
    let page = files.get(target).filter(|_| is_page(target));
    if anchor.is_empty() || page.is_some_and(|text| anchors(text).contains(anchor)) {
        return None;
    }
    Some("no such heading: correct the anchor")
}

fn broken_links(files: &Files) -> Vec<String> {
    let mut faults = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| is_page(path)) {
        for (line, url) in local_links(text) {
            let fault = match resolve(path, &url) {
                Some(target) => target_fault(files, &target, split_anchor(&url).1),
                None => Some("outside of the repository: use a relative path within it"),
            };
            faults.extend(fault.map(|reason| format!("{path}:{line}: {url}: {reason}")));
        }
    }
    faults
}

/// Finds pages that any file names by their path from the root, such as in a message or a comment, but that do not exist.
fn missing_named_pages(files: &Files) -> Vec<String> {
    let ends_name = |c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c);
    let mut faults = Vec::new();
    for (path, text) in files {
        for folder in INDEXES
            .map(|(folder, _)| folder)
            .into_iter()
            .chain([SHIPPED])
        {
            for (offset, _) in text.match_indices(folder) {
                let word = text[offset..].split(ends_name).next().unwrap();
                let name = word.trim_end_matches('.');
                let in_repository = name.replacen(SHIPPED, MANUAL, 1);
                let (target, anchor) = split_anchor(&in_repository);
                if let Some(reason) = target_fault(files, target, anchor) {
                    let line = line_at(text, offset);
                    faults.push(format!("{path}:{line}: {name}: {reason}"));
                }
            }
        }
    }
    faults
}

fn unlisted_pages(files: &Files) -> Vec<String> {
    let mut faults = Vec::new();
    for (folder, index) in INDEXES {
        let links = local_links(&files[index]);
        let listed: BTreeSet<String> = links
            .iter()
            .filter_map(|(_, url)| resolve(index, url))
            .collect();
        for path in files.keys() {
            if path.starts_with(folder) && is_page(path) && !listed.contains(path) {
                faults.push(format!("{path}: not in the index: add a link to {index}"));
            }
        }
    }
    faults
}

fn long_pages(files: &Files) -> Vec<String> {
    let mut faults = Vec::new();
    for (path, text) in files {
        let is_written = is_page(path) && !reference::PAGES.contains(&path.as_str());
        let bytes = text.len();
        if is_written && bytes > PAGE_BYTES_MAX {
            faults.push(format!(
                "{path}: {bytes} bytes, more than {PAGE_BYTES_MAX}: split it by topic"
            ));
        }
    }
    faults
}

/// Asserts that there is one fault for each of `beginnings`, and that it begins with that text.
#[track_caller]
fn assert_faults(faults: &[String], beginnings: &[&str]) {
    assert_eq!(faults.len(), beginnings.len(), "\n{}\n", faults.join("\n"));
    for (fault, beginning) in faults.iter().zip(beginnings) {
        assert!(fault.starts_with(*beginning), "{fault}");
    }
}

#[test]
fn all_links_lead_to_a_file_and_a_heading() {
    assert_faults(&broken_links(&tracked_files()), &[]);
}

#[test]
fn all_pages_that_code_and_configuration_name_exist() {
    assert_faults(&missing_named_pages(&tracked_files()), &[]);
}

#[test]
fn the_indexes_list_all_pages() {
    assert_faults(&unlisted_pages(&tracked_files()), &[]);
}

#[test]
fn each_command_runs_in_a_test_or_is_marked_as_untried() {
    assert_faults(&commands::untested_commands(&tracked_files()), &[]);
}

#[test]
fn commit_hashes_stand_on_one_page_of_the_manual() {
    let is_hash = |word: &str| {
        let has = |class: fn(&u8) -> bool| word.as_bytes().iter().any(class);
        let is_hex = word.len() == 8 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_hex && has(u8::is_ascii_digit) && has(u8::is_ascii_lowercase)
    };
    let mut pages = tracked_files();
    pages.retain(|path, text| {
        let is_manual = is_page(path) && (path.starts_with("deploy/") || path == "README.md");
        is_manual && text.split(|c: char| !c.is_alphanumeric()).any(is_hash)
    });
    let pages: Vec<_> = pages.into_keys().collect();
    assert_eq!(pages, [format!("{MANUAL}guides/from-0.1.md")]);
}

#[test]
fn no_written_page_is_too_long() {
    assert_faults(&long_pages(&tracked_files()), &[]);
}

/// A repository with only these paths and texts.
fn repository(files: &[(&str, &str)]) -> Files {
    files
        .iter()
        .map(|&(path, text)| (path.to_owned(), text.to_owned()))
        .collect()
}

#[test]
fn a_broken_link_is_found() {
    let other = "# \"It's `full`\" (507)\n## Twice\n## Twice\n```sh\n# comment\n```\n";
    let check =
        |text: &str| broken_links(&repository(&[("a/page.md", text), ("bc/other.md", other)]));
    for good in [
        "[x](../bc/other.md#its-full-507) [x](../bc/other.md#twice-1)",
        "# Here\n[x](#here) [x](./page.md) [x](../bc) [x](../bc/)",
        "[x](https://example.com/gone) `[x](gone.md)`",
    ] {
        assert_faults(&check(good), &[]);
    }
    for (bad, expected) in [
        ("[two\nlines](gone.md)", "1: gone.md: no such file"),
        ("\n![x](gone.svg)", "2: gone.svg: no such file"),
        ("| a |\n|---|\n| [x](../b) |", "3: ../b: no such file"),
        ("[x](#twice)", "1: #twice: no such heading"),
        (
            "[x](../bc/other.md#comment)",
            "1: ../bc/other.md#comment: no such heading",
        ),
        ("[x](../../a/page.md)", "1: ../../a/page.md: outside"),
        ("[x](/page.md)", "1: /page.md: outside"),
    ] {
        let beginning = format!("a/page.md:{expected}");
        assert_faults(&check(bad), &[beginning.as_str()]);
    }
}

#[test]
fn a_missing_page_in_a_comment_is_found() {
    let page = format!("{MANUAL}here.md");
    let code = format!("// See {page}.\n// `{page}#top`\n// {MANUAL}gone.md\n// {page}#gone\n");
    let files = repository(&[(page.as_str(), "# Top"), ("a.rs", code.as_str())]);
    assert_faults(&missing_named_pages(&files), &["a.rs:3: ", "a.rs:4: "]);
}

#[test]
fn a_page_that_the_index_lacks_is_found() {
    let listed = format!("{MANUAL}listed.md");
    let forgotten = format!("{MANUAL}guides/forgotten.md");
    let files = repository(&[
        ("deploy/README.md", "[x](docs/listed.md) [x](docs/guides)"),
        ("src/README.md", ""),
        (listed.as_str(), "[x](guides/forgotten.md)"),
        (forgotten.as_str(), ""),
    ]);
    assert_faults(&unlisted_pages(&files), &[forgotten.as_str()]);
}

#[test]
fn a_long_page_is_found() {
    let long = "x".repeat(PAGE_BYTES_MAX + 1);
    let files = repository(&[
        ("fits.md", &long[1..]),
        ("long.md", long.as_str()),
        ("code.rs", long.as_str()),
        (reference::PAGES[0], long.as_str()),
    ]);
    assert_faults(&long_pages(&files), &["long.md: "]);
}
