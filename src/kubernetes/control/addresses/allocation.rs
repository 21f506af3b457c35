//! Decides who gets which address. Nobody loses an address to another user.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kagero_resource::cache::addresses::{ADDRESSES_MAX, Assignment, Purpose, Settings};

use super::users::{User, Wish};

/// A reason to get an address, the strongest first.
#[derive(Clone, Copy)]
enum Title {
    Lease,
    /// It outlasts a Lease that somebody has deleted.
    Status,
    Former,
    Named,
    Free,
}

struct Allocation<'a> {
    settings: &'a Settings,
    of_nodes: &'a BTreeSet<IpAddr>,
    /// Whoever takes any address gets one of these only if no other is left.
    of_strangers: &'a BTreeSet<IpAddr>,
    /// The same, but before those of strangers.
    of_deleted_tenants: &'a BTreeSet<IpAddr>,
    owners: BTreeMap<IpAddr, usize>,
}

/// Grants each wish, or gives its user a problem. Returns the addresses in use, each with the index of its first user.
pub(super) fn allocate(
    users: &mut [User],
    before: &[Assignment],
    settings: &Settings,
    of_nodes: &BTreeSet<IpAddr>,
    of_strangers: &BTreeSet<IpAddr>,
    of_deleted_tenants: &BTreeSet<IpAddr>,
) -> BTreeMap<IpAddr, usize> {
    let mut allocation = Allocation {
        settings,
        of_nodes,
        of_strangers,
        of_deleted_tenants,
        owners: BTreeMap::new(),
    };
    for title in [
        Title::Lease,
        Title::Status,
        Title::Former,
        Title::Named,
        Title::Free,
    ] {
        if matches!(title, Title::Free) {
            allocation.keep_despite_problems(users, before);
        }
        for index in 0..users.len() {
            let wishes = users[index].wishes.clone().into_iter().enumerate();
            for (position, wish) in wishes.filter(|(_, wish)| wish.granted.is_none()) {
                let user = &users[index];
                let check = |address| allocation.check(address, wish, user, users);
                let found = match title {
                    Title::Lease => allocation.leased(wish, user, before).map(Ok),
                    Title::Status => {
                        let shown = user.status.iter().flatten().copied();
                        let shown = shown.filter(|address| wish.allows(*address));
                        shown.map(check).find(Result::is_ok)
                    }
                    Title::Former => {
                        let former = user.former_addresses().find(|it| wish.allows(*it));
                        former.map(check).filter(Result::is_ok)
                    }
                    Title::Named => wish.named.map(check),
                    Title::Free => wish.named.is_none().then(|| check(allocation.free(wish)?)),
                };
                match found {
                    Some(Ok(address)) => {
                        allocation.owners.entry(address).or_insert(index);
                        users[index].wishes[position].granted = Some(address);
                    }
                    Some(Err(problem)) => users[index].problem = Some(problem),
                    None => {}
                }
            }
        }
    }
    allocation.owners
}

impl Allocation<'_> {
    fn is_meant_for(&self, user: &User, address: IpAddr) -> bool {
        user.purpose == Purpose::Api || self.settings.has_in_range(address)
    }

    fn leased(&self, wish: Wish, user: &User, before: &[Assignment]) -> Option<IpAddr> {
        let identity = (user.purpose, &user.key.namespace, &user.key.name);
        let is_own = |it: &&Assignment| (it.purpose, &it.namespace, &it.name) == identity;
        let own = before.iter().filter(is_own).filter(|it| {
            wish.allows(it.address)
                && self.is_meant_for(user, it.address)
                && !self.owners.contains_key(&it.address)
                && !self.of_strangers.contains(&it.address)
        });
        // The Lease of an address that a stranger has just left still names the user.
        own.max_by_key(|it| it.was_held).map(|it| it.address)
    }

    /// A user that names a wrong address keeps the one that it has, so that a typo gives nothing away.
    fn keep_despite_problems(&mut self, users: &mut [User], before: &[Assignment]) {
        let users = users.iter_mut().enumerate();
        for (index, user) in users.filter(|(_, user)| user.problem.is_some()) {
            for mut wish in [true, false].map(Wish::any) {
                let mut granted = user.wishes.iter().filter_map(|other| other.granted);
                if !granted.any(|address| wish.allows(address))
                    && let Some(address) = self.leased(wish, user, before)
                {
                    self.owners.insert(address, index);
                    wish.granted = Some(address);
                    user.wishes.retain(|other| other.is_ipv4 != wish.is_ipv4);
                    user.wishes.push(wish);
                }
            }
        }
    }

    fn free(&self, wish: Wish) -> Result<IpAddr, String> {
        let family = if wish.is_ipv4 { "IPv4" } else { "IPv6" };
        let ranges = self.settings.ranges.iter();
        let mut ranges = ranges.filter(|range| wish.allows(range.first())).peekable();
        if ranges.peek().is_none() {
            return Err(format!(
                "load-balancer-range has no {family} addresses: add some, or change spec.ipFamilies"
            ));
        }
        let addresses = ranges.flat_map(|range| range.addresses());
        let free =
            addresses.filter(|it| !self.owners.contains_key(it) && !self.of_nodes.contains(it));
        let avoided = [self.of_strangers, self.of_deleted_tenants];
        let free = free.take(avoided.iter().map(|it| it.len()).sum::<usize>() + 1);
        let free = free.min_by_key(|address| avoided.map(|it| it.contains(address)));
        free.ok_or_else(|| {
            format!("load-balancer-range is used up in {family}: widen it, or delete a Service or an Ingress that has an address")
        })
    }

    fn check(
        &self,
        address: IpAddr,
        wish: Wish,
        user: &User,
        users: &[User],
    ) -> Result<IpAddr, String> {
        let is_neighbour = |owner: &User| owner.key.namespace == user.key.namespace;
        let may_share = |owner: &User| {
            [owner.purpose, user.purpose] == [Purpose::Ingress; 2] && wish.named.is_some()
        };
        let reason = match self.owners.get(&address).map(|owner| &users[*owner]) {
            Some(owner) if owner.purpose == Purpose::Api => "belongs to the API".to_owned(),
            Some(owner) if !is_neighbour(owner) => "belongs to another namespace".to_owned(),
            Some(owner) if may_share(owner) => return Ok(address),
            Some(owner) => format!("belongs to the {:?} {}", owner.purpose, owner.key.name),
            None if self.of_nodes.contains(&address) => "belongs to a node".to_owned(),
            None if !self.is_meant_for(user, address) => {
                let ranges = list(&self.settings.ranges);
                format!("is not in load-balancer-range ({ranges})")
            }
            None if self.owners.len() < ADDRESSES_MAX => return Ok(address),
            None => {
                return Err(format!(
                    "the cluster has its {ADDRESSES_MAX} addresses: free one, or let Ingresses share one"
                ));
            }
        };
        Err(format!("{address} {reason}: name another address, or none"))
    }
}

/// A setting's value, for a message.
pub(super) fn list(values: &BTreeSet<impl ToString>) -> String {
    let texts: Vec<_> = values.iter().map(ToString::to_string).collect();
    if texts.is_empty() {
        return "none".to_owned();
    }
    texts.join(", ")
}
