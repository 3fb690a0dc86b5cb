//! The formats in which a node stores its data: RDB snapshots and the append-only file.
//!
//! `rdb` turns bytes into items and values into bytes. Its reader is given chunks as they arrive and can stop wherever
//! one ends, so it serves files and sockets alike. `rdb/load.rs` runs it on a thread ahead of the engine. Each value
//! type has a file in `rdb/values/`.
//!
//! In `aof`, `manifest.rs` lists the current files, `folder.rs` changes them on disk atomically, and `strays.rs` judges
//! files that the manifest does not name. `scan.rs` reads commands back and finds where a file is damaged. Annotations
//! in the file name its place in the history of writes, so a node that restarts from it can resynchronise partially.

pub mod aof;
pub mod rdb;
