//! Serves clients' requests on the node that received them. That node turns a write into transactions, and the leader
//! commits the transactions.

pub mod admission;
pub mod extension;
pub mod leader_client;
pub mod leader_only;
pub mod logs;
pub mod nodes;
pub mod ports;
pub mod proxy;
mod status;
pub mod store_service;
pub mod streams;
pub mod webhooks;
