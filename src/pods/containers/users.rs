//! Finds the user and groups of a container in the image's own `/etc/passwd` and `/etc/group`.

use crate::oci;

/// A user of an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct User {
    /// The numeric user and group ids.
    pub(crate) ids: oci::User,
    /// Its home directory.
    pub(crate) home: String,
}

/// Why a user cannot be found.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    /// No such name in `/etc/passwd`.
    #[error("the image has no user {0:?} in its /etc/passwd")]
    User(String),
    /// No such name in `/etc/group`.
    #[error("the image has no group {0:?} in its /etc/group")]
    Group(String),
}

/// Looks up `user_and_group`, which has the form `user[:group]`. Each part is a name or a number. A numeric user that
/// is not in `/etc/passwd` is accepted, and its default group is 0. `passwd` and `group_file` are the contents of the
/// image's `/etc/passwd` and `/etc/group`.
pub(crate) fn find(
    user_and_group: &str,
    passwd: &str,
    group_file: &str,
) -> Result<User, UserError> {
    let (wanted_user, wanted_group) = match user_and_group.split_once(':') {
        Some((user, group)) => (user, Some(group).filter(|group| !group.is_empty())),
        None => (user_and_group, None),
    };
    let wanted_user = if wanted_user.is_empty() {
        "0"
    } else {
        wanted_user
    };
    let numeric_uid: Option<u32> = wanted_user.parse().ok();
    let mut users = passwd.lines().filter_map(PasswdLine::parse);
    // Never look up a number as a name. An image could name its root user `1000`, and so bypass `runAsUser: 1000`.
    let entry = match numeric_uid {
        Some(uid) => users.find(|line| line.uid == uid),
        None => users.find(|line| line.name == wanted_user),
    };
    let uid = entry.as_ref().map(|line| line.uid).or(numeric_uid);
    let uid = uid.ok_or_else(|| UserError::User(wanted_user.to_owned()))?;
    let gid = match wanted_group {
        Some(name) => find_group(name, group_file)?,
        None => entry.as_ref().map_or(0, |line| line.gid),
    };
    // The primary group must also be a supplementary group. Otherwise a process could drop the group, and so bypass
    // file permissions that deny access to the group (CVE-2022-36109). The user's memberships in
    // `/etc/group` count even if a group is given, as in containerd.
    let mut additional_gids = vec![gid];
    if let Some(line) = &entry {
        additional_gids.extend(groups_of(line.name, group_file).filter(|other| *other != gid));
    }
    let home = entry.map(|line| line.home).filter(|home| !home.is_empty());
    Ok(User {
        ids: oci::User {
            uid,
            gid,
            additional_gids,
        },
        home: home.unwrap_or("/").to_owned(),
    })
}

struct PasswdLine<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

impl<'a> PasswdLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(':');
        Some(Self {
            name: fields.next()?,
            uid: fields.nth(1)?.parse().ok()?,
            gid: fields.next()?.parse().ok()?,
            home: fields.nth(1)?,
        })
    }
}

/// Parses the lines of `/etc/group` into (name, gid, comma-separated members).
fn parse_groups(group_file: &str) -> impl Iterator<Item = (&str, u32, &str)> {
    group_file.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let gid = fields.nth(1)?.parse().ok()?;
        Some((name, gid, fields.next().unwrap_or("")))
    })
}

fn find_group(wanted: &str, group_file: &str) -> Result<u32, UserError> {
    if let Ok(gid) = wanted.parse::<u32>() {
        return Ok(gid);
    }
    let entry = parse_groups(group_file).find(|(name, ..)| *name == wanted);
    let gid = entry.map(|(_, gid, _)| gid);
    gid.ok_or_else(|| UserError::Group(wanted.to_owned()))
}

fn groups_of<'a>(user: &'a str, group_file: &'a str) -> impl Iterator<Item = u32> + 'a {
    let is_member = move |members: &str| members.split(',').any(|member| member == user);
    parse_groups(group_file)
        .filter(move |(.., members)| is_member(members))
        .map(|(_, gid, _)| gid)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str =
        "root:x:0:0:root:/root:/bin/sh\nnginx:x:101:102::/var/cache/nginx:/bin/false\n";
    const GROUP: &str = "root:x:0:\nnginx:x:102:\nssl:x:110:other,nginx\nadm:x:4:\n";

    #[test]
    fn users_are_found_by_name_and_number() {
        let find = |wanted| {
            let user = find(wanted, PASSWD, GROUP).unwrap();
            (
                user.ids.uid,
                user.ids.gid,
                user.ids.additional_gids,
                user.home,
            )
        };
        let home = "/var/cache/nginx".to_owned();
        assert_eq!(find("nginx"), (101, 102, vec![102, 110], home.clone()));
        assert_eq!(find("101"), (101, 102, vec![102, 110], home.clone()));
        assert_eq!(find("nginx:adm"), (101, 4, vec![4, 110], home));
        assert_eq!(find(""), (0, 0, vec![0], "/root".to_owned()));
        assert_eq!(find("5000"), (5000, 0, vec![0], "/".to_owned()));
        assert_eq!(find("5000:6"), (5000, 6, vec![6], "/".to_owned()));
    }

    #[test]
    fn a_numeric_user_is_not_looked_up_as_a_name() {
        let user = find("1000:1000", "1000:x:0:0::/:/bin/sh\n", "1000:x:0:\n").unwrap();
        assert_eq!((user.ids.uid, user.ids.gid), (1000, 1000));
    }

    #[test]
    fn the_error_names_the_missing_user_or_group() {
        let missing = find("ngnix", PASSWD, GROUP).unwrap_err();
        assert_eq!(missing, UserError::User("ngnix".to_owned()));
        let missing = find("nginx:wheel", PASSWD, GROUP).unwrap_err();
        assert_eq!(missing, UserError::Group("wheel".to_owned()));
    }
}
