//! [`Ethernet`]: the one network in which the machines hold addresses that move. A cut link also cuts its broadcasts.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use kagero_interfaces::data_plane::moving::{
    Failures, Heard, Holdings, LIFETIME_SECONDS, LocalNetwork, Said,
};

use super::EdgeBug;
use crate::world::World;

/// A full socket drops what arrives.
const QUEUED_CLAIMS_MAX: usize = 1_024;

/// A machine's network device.
#[derive(Debug, Default)]
pub struct Device {
    holdings: Holdings,
    expires_at: Duration,
    heard: Heard,
    /// When the machine last announced each address. Clients send to the one that did so last.
    pub announced_at: BTreeMap<IpAddr, Duration>,
}

impl Device {
    /// Loses the addresses. Clients still remember the announcements.
    pub fn switch_off(&mut self) {
        self.holdings.clear();
    }

    /// Whether the kernel answers for `address`.
    pub fn answers(&self, address: IpAddr, now: Duration) -> bool {
        let held = self.holdings.get(&address);
        now < self.expires_at && held.is_some_and(|held| !held.is_finishing)
    }
}

/// The network as one machine's process sees it.
pub struct Ethernet {
    /// The world of the run.
    pub world: World,
    /// The machine's name.
    pub machine: String,
}

impl Ethernet {
    fn device<T>(&self, machine: &str, f: impl FnOnce(&mut Device) -> T) -> T {
        let machine = self.world.machine(machine);
        machine.with(|contents| f(&mut contents.device))
    }

    fn number(&self, machine: &str) -> u8 {
        let earlier = self.world.machines().take_while(|name| *name != machine);
        earlier.count() as u8 + 1
    }
}

impl LocalNetwork for Ethernet {
    fn hold(&mut self, holdings: &Holdings) -> Failures {
        self.device(&self.machine, |device| {
            device.holdings.clone_from(holdings);
            device.expires_at = self.world.elapsed() + Duration::from_secs(LIFETIME_SECONDS.into());
        });
        Failures::new()
    }

    fn say(&mut self, said: &Said) -> io::Result<()> {
        let (own, now, links) = (&self.machine, self.world.elapsed(), self.world.cut_links());
        let sender = IpAddr::from([192, 0, 2, self.number(own)]);
        let mut answers = Vec::new();
        let others = self.world.other_machines(own);
        for other in others.iter().filter(|other| !links.is_cut(own, other)) {
            self.device(other, |device| {
                let claims = &mut device.heard.claims;
                claims.extend(said.claims.iter().map(|claim| (*claim, sender)));
                claims.truncate(QUEUED_CLAIMS_MAX);
                let probes = said.probes.iter().filter(|_| !links.is_cut(other, own));
                let answered = probes.filter(|address| device.answers(**address, now));
                answers.extend(answered.map(|address| (*address, [self.number(other); 6])));
            });
        }
        self.device(own, |device| {
            device.heard.answers.extend(answers);
            let announced = said.announcements.iter().map(|address| (*address, now));
            device.announced_at.extend(announced);
        });
        Ok(())
    }

    fn listen(&mut self) -> io::Result<Heard> {
        Ok(self.device(&self.machine, |device| {
            let mut heard = std::mem::take(&mut device.heard);
            if self.world.plan().edge_bug == Some(EdgeBug::HolderHearsNoRival) {
                let now = self.world.elapsed();
                heard.claims.retain(|it| !device.answers(it.0.address, now));
            }
            heard
        }))
    }
}
