//! A disk whose faults a test plays, by files in the node's folder. Otherwise its syncs take no time, so that a busy
//! machine's disk has no say. It notes how far each file is synced, so that a test can cut its power.

use std::fs;
use std::process::Command;

use redoubt_harness::scratch::Scratch;
use redoubt_harness::server::{Location, Server};

/// The source of the library that is loaded into a node. It spares the log, which is standard output.
const LIBRARY: &str = r#"
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_on(const char *fault) { return access(fault, F_OK) == 0; }

int fsync(int fd) {
    struct stat file;
    char name[32];
    if (fstat(fd, &file)) return -1;
    while (is_on("syncs-hang")) usleep(5000);
    if (S_ISREG(file.st_mode) && is_on("syncs-fail")) return errno = EIO, -1;
    if ((fcntl(fd, F_GETFL) & O_APPEND) && unlink("sync-fails-once") == 0) return errno = EIO, -1;
    snprintf(name, sizeof name, "synced/%lu", (unsigned long)file.st_ino);
    int note = open(name, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (note < 0) return 0;
    syscall(SYS_write, note, &file.st_size, sizeof file.st_size);
    return close(note);
}

int fdatasync(int fd) { return fsync(fd); }

ssize_t write(int fd, const void *bytes, size_t length) {
    struct stat file;
    if (fd > 2 && fstat(fd, &file) == 0 && S_ISREG(file.st_mode)) {
        while (is_on("writes-hang")) usleep(5000);
        if (is_on("full")) return errno = ENOSPC, -1;
    }
    return syscall(SYS_write, fd, bytes, length);
}
"#;

/// The location of a node that has such a disk.
pub(crate) fn location(scratch: &Scratch) -> Location {
    let (source, library) = (scratch.path().join("disk.c"), scratch.path().join("disk.so"));
    fs::write(&source, LIBRARY).unwrap();
    let compiler = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(compiler.expect("a C compiler, which the build needs as well").success());
    Location { prefix: vec![format!("LD_PRELOAD={}", library.display())], ..Location::default() }
}

/// Begins the fault `syncs-hang`, `syncs-fail`, `sync-fails-once`, `writes-hang` or `full`.
pub(crate) fn begin(node: &Server, fault: &str) {
    fs::write(node.dir().join(fault), "").unwrap();
}

/// Ends a fault.
pub(crate) fn end(node: &Server, fault: &str) {
    fs::remove_file(node.dir().join(fault)).unwrap();
}
