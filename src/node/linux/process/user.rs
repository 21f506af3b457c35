//! The user and group that a container's process runs as.

use kagero_interfaces::runtime::StartError;

/// Parses `uid[:gid]`. Only numbers are allowed, because this runtime has no image in which to look up names.
pub(super) fn parse_user(user: &str) -> Result<(u32, Option<u32>), StartError> {
    let (uid, gid) = user.split_once(':').unwrap_or((user, ""));
    let parse_id = |text: &str| {
        let to_error = |_| StartError::Config(format!("user {user:?} is not numeric"));
        text.parse::<u32>().map_err(to_error)
    };
    let gid = (!gid.is_empty()).then(|| parse_id(gid)).transpose()?;
    Ok((parse_id(uid)?, gid))
}
