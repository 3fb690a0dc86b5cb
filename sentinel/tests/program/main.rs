//! The Sentinel as a process. The tests share one test binary, since each further binary takes long to link.

mod acl;
mod failover;
mod files;
mod places;
mod program;
mod replies;
mod scripts;
mod service;
mod support;
mod tls;
