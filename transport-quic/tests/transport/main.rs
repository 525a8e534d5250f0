//! Integration tests that run transports on real loopback sockets. Every wait is for an event, and fails the
//! test after a deadline.

#![cfg(test)]

mod bulk;
mod conformance;
mod hostile;
mod links;
mod logs;
mod parts;
mod refusals;
mod renewals;
mod requests;
mod runtimes;
mod shared_certificates;
