//! Rewrites links in web pages that are read through the API's proxy. A link to `/a` would otherwise lead to `/a` on
//! the API server, and not in the pod.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;

use super::ServerBody;

/// Pages with more bytes than this are forwarded without rewriting their links.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// A page is forwarded unchanged if the rewritten page would have more bytes than this. Pages can grow a lot, because
/// even a short link gets the proxy's path as a prefix, which may have 2 KB.
const REWRITTEN_BYTES_MAX: usize = 4 * PAGE_BYTES_MAX;
/// The HTML attributes whose value is a link.
const LINK_ATTRIBUTES: [&str; 5] = ["action", "data", "href", "poster", "src"];

/// Reads a page up to the size limit. The returned flag is true if the whole page was read.
pub(super) async fn read_page(body: &mut ServerBody) -> hyper::Result<(Bytes, bool)> {
    let mut page = BytesMut::new();
    while page.len() <= PAGE_BYTES_MAX {
        let Some(frame) = body.frame().await else {
            return Ok((page.freeze(), true));
        };
        if let Ok(bytes) = frame?.into_data() {
            page.extend_from_slice(&bytes);
        }
    }
    Ok((page.freeze(), false))
}

/// Rewrites one link so that it leads through the proxy. `prefix` is the proxy's path: `…/pods/NAME/proxy`.
pub(super) fn rewrite_link(link: &str, prefix: &str) -> String {
    if link.starts_with('/') && !link.starts_with("//") && !link.starts_with(prefix) {
        format!("{prefix}{link}")
    } else {
        link.to_owned()
    }
}

/// Adds `prefix` to each link in the page that begins with a single slash.
pub(super) fn rewrite_page(page: &[u8], prefix: &str) -> Bytes {
    let mut rewritten = Vec::with_capacity(page.len() + 1_024);
    let mut copied_until = 0;
    for index in 2..page.len() {
        // Look for `="/` or `='/`, where `index` is the position of the slash.
        let is_quoted_path = page[index] == b'/'
            && matches!(page[index - 1], b'"' | b'\'')
            && page[index - 2] == b'=';
        if !is_quoted_path
            || page.get(index + 1) == Some(&b'/')
            || !ends_with_link_attribute(&page[..index - 2])
        {
            continue;
        }
        if !page[index..].starts_with(prefix.as_bytes()) {
            rewritten.extend_from_slice(&page[copied_until..index]);
            rewritten.extend_from_slice(prefix.as_bytes());
            copied_until = index;
        }
        if rewritten.len() > REWRITTEN_BYTES_MAX {
            return Bytes::copy_from_slice(page);
        }
    }
    rewritten.extend_from_slice(&page[copied_until..]);
    rewritten.into()
}

/// Whether a text ends with one of the [`LINK_ATTRIBUTES`].
fn ends_with_link_attribute(text: &[u8]) -> bool {
    let name = text.rsplit(|byte| !byte.is_ascii_alphabetic()).next();
    let name = name.unwrap_or_default();
    let start = text.len() - name.len();
    let is_whole_word = start > 0 && text[start - 1].is_ascii_whitespace();
    is_whole_word
        && LINK_ATTRIBUTES
            .iter()
            .any(|attribute| name.eq_ignore_ascii_case(attribute.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_that_start_at_the_root_are_rewritten() {
        for (page, rewritten) in [
            (r#"<a href="/b">"#, r#"<a href="/p/b">"#),
            ("<img SRC='/b' alt='/c'>", "<img SRC='/p/b' alt='/c'>"),
            (
                r#"<a href="b"><a href="//c/d">"#,
                r#"<a href="b"><a href="//c/d">"#,
            ),
            (
                r#"<a href="/p/b"> data-src="/x""#,
                r#"<a href="/p/b"> data-src="/x""#,
            ),
            (r#"="/"#, r#"="/"#),
            ("", ""),
        ] {
            assert_eq!(rewrite_page(page.as_bytes(), "/p"), rewritten);
        }
        assert_eq!(rewrite_link("/a", "/p"), "/p/a");
        assert_eq!(rewrite_link("http://b/a", "/p"), "http://b/a");
    }

    #[test]
    fn a_page_that_would_grow_too_much_keeps_its_links() {
        let page = r#" src="/a""#.repeat(10_000);
        let rewritten = rewrite_page(page.as_bytes(), &"/p".repeat(1_000));
        assert_eq!(rewritten.len(), page.len());
    }
}
