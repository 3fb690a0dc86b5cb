/* A disk that is slow, hangs, is read-only or fails to sync, for the servers of one host, and a record of what they have synced.
 *
 * The lab compiles this and preloads it, since a real disk cannot be made to fail without root. $REDOUBT_LAB_DISK names a
 * file with a `struct state`, which the lab changes while the servers run. Only files on that device are affected, so the
 * log and /run stay well. $REDOUBT_LAB_SYNCED names a folder. It gets a file for each inode that is synced, with the
 * length that is now safe from a power cut. A second file, NAME.failed, lists the stretches whose sync has failed. As in
 * Linux, reads still find them in the cache, and no later sync writes them. $REDOUBT_LAB_SLOW has the milliseconds that a
 * sync takes, and the MB a second at which it writes. $REDOUBT_LAB_SYNCS names a file that gains a byte with each sync of
 * anything but append-only files and new snapshots. Nothing here allocates. */
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <linux/fcntl.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum health { WELL, HANGS, READ_ONLY, FAILS_TO_SYNC };

static const volatile struct state {
    uint64_t health;
    uint64_t device;
} *disk;
static int synced_folder = -1, sync_counter = -1;
static unsigned long sync_ms, mb_per_s;
/* What each descriptor's file was at its last sync. */
static struct last_sync {
    ino_t inode;
    off_t length;
} last_syncs[65536];

static int open_named(const char *variable, int flags) {
    const char *path = getenv(variable);
    return path ? syscall(SYS_openat, AT_FDCWD, path, flags | O_CLOEXEC, 0600) : -1;
}

__attribute__((constructor)) static void map_state(void) {
    const char *slow = getenv("REDOUBT_LAB_SLOW");
    if (slow) sscanf(slow, "%lu,%lu", &sync_ms, &mb_per_s);
    synced_folder = open_named("REDOUBT_LAB_SYNCED", O_RDONLY);
    sync_counter = open_named("REDOUBT_LAB_SYNCS", O_WRONLY | O_CREAT | O_APPEND);
    int file = open_named("REDOUBT_LAB_DISK", O_RDONLY);
    if (file < 0) return;
    void *mapped = mmap(NULL, sizeof *disk, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) disk = mapped;
    close(file);
}

static int is_sick(void) { return disk && disk->health != WELL; }

/* Waits while the disk of a file hangs. Returns whether the disk refuses to change it. */
static int refuses(const struct stat *about) {
    if (about->st_dev != disk->device) return 0;
    while (disk->health == HANGS) usleep(5000);
    if (disk->health != READ_ONLY) return 0;
    errno = EROFS;
    return 1;
}

static int refuses_file(int file) {
    struct stat about;
    return is_sick() && fstat(file, &about) == 0 && refuses(&about);
}

static int refuses_path(const char *path) {
    if (!is_sick()) return 0;
    char folder[PATH_MAX] = ".";
    const char *slash = strrchr(path, '/');
    if (slash) snprintf(folder, sizeof folder, "%.*s/", (int)(slash - path), path);
    struct stat about;
    return stat(folder, &about) == 0 && refuses(&about);
}

static int open_record(const struct stat *about, const char *ending, int flags) {
    char name[64];
    snprintf(name, sizeof name, "%ju-%ju%s", (uintmax_t)about->st_dev, (uintmax_t)about->st_ino, ending);
    return syscall(SYS_openat, synced_folder, name, flags | O_CLOEXEC, 0600);
}

static int write_record(int record, const uint64_t *numbers, size_t count) {
    if (record < 0) return -1;
    ssize_t written = syscall(SYS_write, record, numbers, count * sizeof *numbers);
    close(record);
    return written < 0 ? -1 : 0;
}

/* Notes that the bytes of a file since its last sync will never reach the disk. */
static void record_failure(const struct stat *about) {
    uint64_t stretch[2] = {0, about->st_size};
    int synced = open_record(about, "", O_RDONLY);
    if (synced >= 0) {
        syscall(SYS_read, synced, stretch, sizeof *stretch);
        close(synced);
    }
    write_record(open_record(about, ".failed", O_WRONLY | O_CREAT | O_APPEND), stretch, 2);
}

static void take_time(int file, const struct stat *about) {
    struct last_sync *last = &last_syncs[file % (sizeof last_syncs / sizeof *last_syncs)];
    off_t gained = about->st_size - (last->inode == about->st_ino ? last->length : 0);
    *last = (struct last_sync){about->st_ino, about->st_size};
    uint64_t us = 1000 * sync_ms + (gained > 0 ? gained / mb_per_s : 0);
    struct timespec left = {us / 1000000, us % 1000000 * 1000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) continue;
}

static void count_sync(int file) {
    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) <= 0) return;
    const char *name = strrchr(path, '/');
    int has_keys = strstr(path, "/appendonlydir") || (name && strncmp(name, "/temp-", 6) == 0 && !strstr(name, ".conf"));
    if (!has_keys) syscall(SYS_write, sync_counter, ".", 1);
}

static int sync_by(long call, int file) {
    struct stat about;
    if (fstat(file, &about) != 0 || refuses_file(file)) return -1;
    int is_recorded = synced_folder >= 0 && S_ISREG(about.st_mode);
    if (disk && disk->health == FAILS_TO_SYNC && about.st_dev == disk->device) {
        if (is_recorded) record_failure(&about);
        errno = EIO;
        return -1;
    }
    if (sync_counter >= 0) count_sync(file);
    if (mb_per_s) take_time(file, &about);
    if (syscall(call, file) != 0) return -1;
    uint64_t length = about.st_size;
    /* A sync that is not recorded has failed: the lab would drop what it wrote. */
    return is_recorded ? write_record(open_record(&about, "", O_WRONLY | O_CREAT), &length, 1) : 0;
}

int fsync(int file) { return sync_by(SYS_fsync, file); }

int fdatasync(int file) { return sync_by(SYS_fdatasync, file); }

ssize_t write(int file, const void *bytes, size_t count) {
    return refuses_file(file) ? -1 : syscall(SYS_write, file, bytes, count);
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    return refuses_file(file) ? -1 : syscall(SYS_writev, file, parts, count);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    return refuses_file(file) ? -1 : syscall(SYS_pwrite64, file, bytes, count, offset);
}

int ftruncate64(int file, off64_t length) { return refuses_file(file) ? -1 : syscall(SYS_ftruncate, file, length); }

int rename(const char *from, const char *to) {
    return refuses_path(to) ? -1 : syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int unlink(const char *path) { return refuses_path(path) ? -1 : syscall(SYS_unlinkat, AT_FDCWD, path, 0); }

int mkdir(const char *path, mode_t mode) { return refuses_path(path) ? -1 : syscall(SYS_mkdirat, AT_FDCWD, path, mode); }

int open64(const char *path, int flags, ...) {
    va_list more;
    va_start(more, flags);
    int mode = flags & (O_CREAT | __O_TMPFILE) ? va_arg(more, int) : 0;
    va_end(more);
    int changes = (flags & O_ACCMODE) != O_RDONLY;
    return changes && refuses_path(path) ? -1 : syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int open(const char *path, int flags, ...) __attribute__((alias("open64")));
