//! Which tenant may begin to restart its members. No I/O.

use std::collections::BTreeMap;

use kagero_records::tenants::{Phase, TenantStatus};

/// So many tenants change at once.
const CHANGING_MAX: usize = 3;

/// Says why the tenant `name` must wait. `new_image` is set if its image changes. `left` has the tenants that have just
/// stopped wanting an image, with that image.
pub fn check(
    name: &str,
    new_image: Option<&str>,
    all: &BTreeMap<String, TenantStatus>,
    left: &[(String, String)],
) -> Result<(), String> {
    let others = |phase| {
        all.iter()
            .filter(move |(other, it)| *other != name && it.phase == Some(phase))
    };
    if let Some(image) = new_image {
        let with_image = |phase| {
            others(phase)
                .find(|(_, it)| it.next_image == image)
                .map(|it| it.0)
        };
        // One that waits to try again has failed too. Two of them must not hold each other up.
        let has_tried = all.get(name).is_some_and(|own| own.next_image == image);
        if let Some(other) = with_image(Phase::Failed)
            .or_else(|| with_image(Phase::Waiting))
            .filter(|_| !has_tried)
        {
            return Err(format!(
                "{image} has not started in the tenant {other}; mend that one first, or give it another image"
            ));
        }
        let is_proven = all.values().any(|it| it.image == image);
        if let Some(other) = with_image(Phase::Changing).filter(|_| !is_proven) {
            return Err(format!("the tenant {other} tries {image} first"));
        }
        // A commit changes its Tenants one after the other, so this one's spec may be next.
        let has_left = |(other, it): &&(String, String)| other != name && it == image;
        if let Some((other, _)) = left.iter().find(has_left).filter(|_| !is_proven) {
            return Err(format!("the tenant {other} has just given up {image}"));
        }
    }
    if others(Phase::Changing).count() >= CHANGING_MAX {
        return Err(format!("{CHANGING_MAX} other tenants are changing"));
    }
    Ok(())
}
