//! The verbs, in the manual's groups. Each makes a plan from a survey, and then takes the steps that are still missing.

pub mod backups;
pub mod cert;
pub mod cluster;
pub mod hosts;
pub mod maintenance;
pub mod migrating;
pub mod monitoring;
pub mod recover;
