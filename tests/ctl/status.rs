//! `status` and `can-stop`.
