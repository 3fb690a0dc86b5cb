//! The life of the process: its start and shutdown, timers, health, and its notifications to systemd.

mod check_config;
pub mod cron;
mod defrag;
pub mod facts;
pub mod health;
pub mod history;
mod script_host;
pub mod shutdown;
pub mod start;
pub mod tool;
pub mod watchdog;
