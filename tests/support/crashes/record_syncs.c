/* Record what a power loss would leave. Load this library with LD_PRELOAD; power_disk.py reads its records.
 *
 * Whenever a process syncs something below $POWER_ROOT, the file $POWER_SYNCED/INODE is replaced. For a file it gets the
 * content, and for a folder one line "INODE MODE NAME" per entry. Nothing else counts as being on disk.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static void list_folder(int source, int target) {
    DIR *folder = fdopendir(dup(source));
    struct stat status;
    for (struct dirent *entry; (entry = readdir(folder));) {
        int is_own = !strcmp(entry->d_name, ".") || !strcmp(entry->d_name, "..");
        if (!is_own && !fstatat(source, entry->d_name, &status, AT_SYMLINK_NOFOLLOW))
            dprintf(target, "%lu %u %s\n", status.st_ino, status.st_mode, entry->d_name);
    }
    closedir(folder);
}

/* Kafka's indexes are large and nearly empty, so holes are skipped. */
static void copy_file(int source, int target) {
    if (ftruncate(target, lseek(source, 0, SEEK_END))) abort();
    for (off_t at = 0; (at = lseek(source, at, SEEK_DATA)) >= 0;) {
        off_t end = lseek(source, at, SEEK_HOLE);
        lseek(target, at, SEEK_SET);
        if (end <= at || sendfile(target, source, &at, end - at) <= 0) return;
    }
}

static void *record(void *path) {
    /* Closing a file releases SQLite's locks on it, unless this thread has a table of descriptors of its own. */
    if (close_range(0, ~0U, CLOSE_RANGE_UNSHARE)) abort();
    struct stat status;
    int source = open(path, O_RDONLY);
    if (source < 0 || fstat(source, &status)) return NULL;
    char name[PATH_MAX], draft[PATH_MAX + 8], lock[PATH_MAX + 8];
    snprintf(name, sizeof name, "%s/%lu", getenv("POWER_SYNCED"), status.st_ino);
    snprintf(draft, sizeof draft, "%s.new", name);
    snprintf(lock, sizeof lock, "%s.lock", name);
    flock(open(lock, O_CREAT | O_WRONLY, 0600), LOCK_EX); /* an older copy must not replace a newer one */
    int target = open(draft, O_CREAT | O_TRUNC | O_WRONLY, 0600);
    (S_ISDIR(status.st_mode) ? list_folder : copy_file)(source, target);
    if (rename(draft, name)) abort();
    return NULL; /* the end of the thread closes its descriptors */
}

static void record_if_watched(char *link, int can_open_link) {
    char path[PATH_MAX] = "", *root = getenv("POWER_ROOT");
    if (!root || readlink(link, path, sizeof path - 1) < 0 || strncmp(path, root, strlen(root))) return;
    pthread_t thread;
    if (pthread_create(&thread, NULL, record, can_open_link ? link : path)) abort();
    pthread_join(thread, NULL);
}

int fsync(int descriptor) {
    char link[64];
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    record_if_watched(link, 1);
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) { return fsync(descriptor); }

/* Kafka always syncs a whole mapping. */
int msync(void *address, size_t length, int flags) {
    char link[80];
    size_t page = getpagesize(), start = (size_t)address;
    snprintf(link, sizeof link, "/proc/self/map_files/%zx-%zx", start, start + (length + page - 1) / page * page);
    record_if_watched(link, 0);
    return syscall(SYS_msync, address, length, flags);
}
