//! Serves clients' requests on the node that received them. That node turns a write into transactions, and the leader
//! commits the transactions.

pub mod admission;
pub mod extension;
pub mod feed;
pub mod leader_client;
pub mod logs;
pub mod nodes;
pub mod ports;
pub mod proxy;
mod status;
pub mod store_service;
pub mod streams;
mod watchers;
pub mod webhooks;
