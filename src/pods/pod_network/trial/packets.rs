//! Sends real packets through a copy of the machine's firewall. One temporary namespace stands for this machine, and
//! another for the sender. They have the addresses and the device's name of the originals.
#![expect(
    clippy::disallowed_types,
    reason = "no simulation has a firewall; the sockets are in namespaces that no packet leaves"
)]

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd;
use std::time::Duration;

use super::Filter;
use crate::address::gateway;
use crate::device_names::POD_DEVICE_PREFIX;
use crate::error::Step;
use crate::links::{LinkAddress, Links, Route, Veth};
use crate::namespace::Namespace;
use crate::wiring::device_index;
use crate::{DNS_SERVER_PORT, KernelError, Opening, Range};

/// How long to wait for a packet. On a veth, the kernel usually delivers it before `send` returns.
const TIMEOUT: Duration = Duration::from_millis(100);
/// A device that has just come up may drop a packet.
const ATTEMPTS: usize = 3;
/// Both ends of the veth have this Ethernet address.
const LINK_ADDRESS: LinkAddress = [0x0a, 0x58, 0, 0, 0, 1];

/// A node or a pod whose packets must reach this machine.
#[derive(Clone, Debug)]
pub struct Sender {
    /// Its address.
    pub from: IpAddr,
    /// The address of this machine to which it sends.
    pub to: IpAddr,
    /// The device at which its packets arrive.
    pub device: String,
    /// What it needs.
    pub openings: Vec<Opening>,
}

impl Sender {
    /// A pod in this range that asks the node's DNS server.
    pub fn pod(range: Range) -> Self {
        Self {
            from: range.at(2),
            to: gateway(range),
            device: format!("{POD_DEVICE_PREFIX}0"),
            openings: vec![Opening::Pods(range)],
        }
    }

    /// The openings that `filter` lacks.
    pub fn missing_openings(&self, filter: &Filter) -> io::Result<Vec<Opening>> {
        let (machine, sender) = (Namespace::create()?, Namespace::create()?);
        let links = [
            machine.run_inside(Links::open)??,
            sender.run_inside(Links::open)??,
        ];
        self.connect(links, &sender).map_err(io::Error::other)?;
        machine.run_inside(|| filter.load())??;
        let mut missing = Vec::new();
        for &opening in &self.openings {
            if !self.passes(opening, &machine, &sender)? {
                missing.push(opening);
            }
        }
        Ok(missing)
    }

    /// `links` are those of the machine and of the sender.
    fn connect(&self, mut links: [Links; 2], sender: &Namespace) -> Result<(), KernelError> {
        const STEP: &str = "connect the temporary namespaces";
        let veth = Veth {
            name: &self.device,
            address: LINK_ADDRESS,
            peer_name: &self.device,
            peer_address: LINK_ADDRESS,
            peer_namespace: sender.file().as_fd(),
            mtu: 1500,
        };
        links[0].create_veth(&veth).step(STEP)?;
        let addresses = [(self.to, self.from), (self.from, self.to)];
        for (links, (own, other)) in links.iter_mut().zip(addresses) {
            let device = device_index(links, &self.device)?;
            links.bring_up(device, None, &[]).step(STEP)?;
            links.add_address(device, own).step(STEP)?;
            links
                .add_neighbour(device, other, LINK_ADDRESS)
                .step(STEP)?;
            let route = Route::direct(Range::single(other), device);
            links.add_route(&route).step(STEP)?;
        }
        Ok(())
    }

    fn passes(
        &self,
        opening: Opening,
        machine: &Namespace,
        sender: &Namespace,
    ) -> io::Result<bool> {
        let port = match opening {
            Opening::Tcp(port) | Opening::Udp(port) => port,
            Opening::Pods(_) => DNS_SERVER_PORT,
        };
        let address = SocketAddr::new(self.to, port);
        if matches!(opening, Opening::Tcp(_)) {
            let _server = machine.run_inside(|| TcpListener::bind(address))??;
            let connects = |_| TcpStream::connect_timeout(&address, TIMEOUT).is_ok();
            return sender.run_inside(|| (0..ATTEMPTS).any(connects));
        }
        let server = machine.run_inside(|| UdpSocket::bind(address))??;
        let client = sender.run_inside(|| UdpSocket::bind((self.from, 0)))??;
        server.set_read_timeout(Some(TIMEOUT))?;
        for _ in 0..ATTEMPTS {
            client.send_to(b"?", address)?;
            if server.recv(&mut [0]).is_ok() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
