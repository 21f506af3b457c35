//! Which tenant may begin to restart its members.

pub mod failed;

use std::collections::BTreeMap;

use kagero_records::tenants::{Phase, TenantStatus};

use crate::resolve::version::are_same;

/// So many tenants change at once.
const CHANGING_MAX: usize = 3;

/// What a change needs of the other tenants.
#[derive(Clone, Copy, Debug)]
pub struct Need<'a> {
    /// Its new image, unless that is proven.
    pub unproven: Option<&'a str>,
    /// Whether members that serve will restart.
    pub restarts: bool,
}

/// Says why the tenant `name` must wait. The trial of a tenant that `stands_still` holds nobody back.
pub fn check(
    name: &str,
    need: Need<'_>,
    all: &BTreeMap<String, TenantStatus>,
    stands_still: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let others = || all.iter().filter(|(other, _)| *other != name);
    let is_changing = |it: &TenantStatus| it.phase == Some(Phase::Changing);
    if let Some(image) = need.unproven {
        let tries = |(other, it): &(&String, &TenantStatus)| {
            are_same(&it.on_trial, image) && (is_changing(it) || !stands_still(other))
                || is_changing(it) && are_same(&it.next_image, image)
        };
        if let Some((other, _)) = others().find(tries) {
            return Err(format!("{image} is on trial in the tenant {other}"));
        }
    }
    if need.restarts && others().filter(|it| is_changing(it.1)).count() >= CHANGING_MAX {
        return Err(format!("{CHANGING_MAX} other tenants are changing"));
    }
    Ok(())
}
