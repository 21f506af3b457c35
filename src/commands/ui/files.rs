//! The page's files, which are part of the program. They say nothing about a cluster, so they need no key.

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("page/", $name)))),*] };
}

const FILES: &[(&str, &str)] = files!(
    "index.html" "icon.svg" "theme.css" "layout.css" "applications.css" "machines.css" "panels.css" "problems.css"
    "api.js" "applications.js" "controls.js" "detail.js" "dom.js" "format.js" "history.js" "lists.js" "machines.js"
    "main.js" "model.js" "pods.js" "problems.js" "raft.js" "sites.js" "summary.js" "tenants.js" "travel.js" "volumes.js"
);

/// The content type and the text of the file at a URL's path.
pub(crate) fn find(path: &str) -> Option<(&'static str, &'static str)> {
    let wanted = match path.strip_prefix('/')? {
        "" => "index.html",
        name => name,
    };
    let (name, text) = FILES.iter().find(|(name, _)| *name == wanted)?;
    let content_type = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript",
    };
    Some((content_type, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_file_of_the_page_is_served() {
        for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/page")).unwrap() {
            let path = format!("/{}", entry.unwrap().file_name().display());
            assert!(find(&path).is_some(), "add {path} to FILES");
        }
    }
}
