//! Tests of the data plane and the host's configuration in real network namespaces. They need root and `ip`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::print_stdout, unreachable_pub)]

mod hosts;
mod interop;
mod kernel;
mod lab;
mod metadata;
mod peers;
mod traffic;
