//! Tests of the rules that need every message under control, with one Sentinel on a stage, and of what one Sentinel
//! alone wants done. Whole deployments are simulated in the package of the lab, and the rules and commands that show
//! themselves there are tested with them.

mod configuration;
mod differing;
mod election;
mod forgot;
mod history;
mod lone;
mod maintenance;
mod names;
mod orders;
mod probing;
mod promotion;
mod refusals;
mod returned;
mod safety;
mod scripts;
mod solo;
mod status;
mod strangers;
mod trust;
mod vip;
mod vouch;
