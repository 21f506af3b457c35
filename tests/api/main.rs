//! Tests the API as clients see it: the actix-web application with the real store and the real write path, without
//! consensus and controllers.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod accounts;
mod audit;
mod bounds;
mod conformance;
mod custom;
mod custom_watches;
mod extensions;
mod fixtures;
mod flows;
mod kubectl;
mod limits;
mod lists;
mod login;
mod objects;
mod old_kinds;
mod owners;
mod rights;
mod server;
mod services;
mod sets;
mod transitions;
mod webhooks;
