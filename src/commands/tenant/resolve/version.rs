//! What an image's name says about the program in it.

use kagero_protocol::push::namespace_of;
use semver::Version;

/// A pushed image's tag ends with so many digits of its digest.
const DIGITS: usize = 12;

/// The tag, and the digits of a pushed image. A copy in a registry may have them too.
fn tag(image: &str) -> Option<(&str, Option<&str>)> {
    let name = image.split('@').next()?.rsplit('/').next()?;
    let tag = name.split_once(':')?.1;
    let is_digest = |it: &str| it.len() == DIGITS && it.bytes().all(|it| it.is_ascii_hexdigit());
    let parts = tag.rsplit_once('-').filter(|it| is_digest(it.1));
    Some(parts.map_or((tag, None), |(tag, digits)| (tag, Some(digits))))
}

/// `None` unless the tag is a version.
pub fn of(image: &str) -> Option<Version> {
    tag(image)?.0.trim_start_matches('v').parse().ok()
}

/// Whether the image is known to be no later release than this program.
pub fn is_known(image: &str) -> bool {
    let own = Version::parse(env!("CARGO_PKG_VERSION")).ok();
    of(image).is_some_and(|it| Some(it) <= own)
}

/// The same for all names of one content: each namespace has its own name for a pushed image.
pub fn identity(image: &str) -> &str {
    let pushed = namespace_of(image).and_then(|_| tag(image)?.1);
    let digest = image.split_once('@').map(|it| it.1);
    digest.or(pushed).unwrap_or(image)
}

pub fn are_same(one: &str, other: &str) -> bool {
    identity(one) == identity(other)
}

/// An earlier release may not read what a later one has stored.
pub fn check_downgrade(own: &str, wanted: &str, is_allowed: bool) -> anyhow::Result<()> {
    if let (Some(own), Some(wanted)) = (of(own), of(wanted)) {
        anyhow::ensure!(
            is_allowed || own <= wanted,
            "nothing was changed: it runs {own}, and the earlier {wanted} may not read its state. If you mean to downgrade, name \
             the image with --image, or add `allowDowngrade: true` to its spec"
        );
    }
    Ok(())
}
