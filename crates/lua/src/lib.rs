//! Lua 5.1.5 with Redoubt's patches, and the declarations of its C interface.
//!
//! lua.org no longer maintains Lua 5.1, which scripts for Redis need. SECURITY.md lists the published faults and their
//! answers.
//!
//! `vendor` holds unchanged files of `lua-5.1.5.tar.gz`, whose SHA-256 is
//! `2640fc56a795f29d28ef15e13c34a47e223960b0240e8cb0a82d9b0738695333`. Lua's programs are left out, and so are the
//! libraries `io`, `os`, `package` and `debug`, so no script can reach them.
//!
//! Each file in `patches` says why it exists, and changes one source file. `build.rs` applies them to a copy. To add
//! one, run `diff -u a/src/FILE b/src/FILE` on two copies that have the earlier patches.

pub use mlua_sys::*;

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    /// The SHA-256 of the same files in Lua's archive, joined in the order of their names.
    const RELEASED: &str = "c69ddd90f0871a33c034e5a97fec44e1fa5c4923a97b89f63e277c4687a29472";

    #[test]
    fn the_vendored_sources_are_unchanged() {
        let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/vendor/src")).unwrap();
        let mut files = Vec::from_iter(folder.map(|entry| entry.unwrap().path()));
        files.sort();
        let all = Vec::from_iter(files.iter().flat_map(|file| std::fs::read(file).unwrap()));
        assert_eq!(hex::encode(Sha256::digest(all)), RELEASED, "a change belongs into a patch");
    }
}
