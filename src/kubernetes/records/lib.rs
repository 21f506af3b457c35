//! Kagero's own records: what a node stores or reports, and a command or another node reads. No I/O.

pub mod backup_tasks;
pub mod backups;
pub mod cert_manager;
pub mod claim_backups;
pub mod claim_requests;
pub mod devices;
pub mod found_folders;
pub mod image_facts;
pub mod last_words;
pub mod ledger;
pub mod losses;
pub mod machines;
pub mod pod_network;
pub mod problems;
pub mod settings;
pub mod site_traffic;
pub mod tenants;
pub mod traffic;
pub mod usage;
pub mod vitals;
pub mod volume_leases;
