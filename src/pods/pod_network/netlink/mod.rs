//! A netlink client, which configures the kernel's networking without the programs `ip`, `nft` or `conntrack`.
//!
//! The same small encoder is used for routes, nftables and connection tracking. Existing crates did not fit:
//! `rtnetlink` is asynchronous and adds fifteen crates, and `netlink-packet-netfilter` 0.4 lacks the nftables
//! expressions `nat`, `masq`, `fib` and `numgen`.

mod attributes;
pub mod expression;
pub mod nftables;
mod socket;

pub use attributes::{Attributes, ReceivedAttributes, body_and_attributes};
pub use socket::{Message, NetlinkError, NetlinkFamily, Socket, flags};
