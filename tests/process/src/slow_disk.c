// Delays each sync of a process by as many milliseconds as the file SLOW_DISK_FILE has bytes. See slow_disk.rs.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int late(long call, int fd) {
    const char *path = getenv("SLOW_DISK_FILE");
    struct stat file;
    for (long waited_ms = 0; path && stat(path, &file) == 0 && waited_ms < file.st_size; waited_ms += 20) {
        usleep(20000);
    }
    return (int)syscall(call, fd);
}

int fsync(int fd) { return late(SYS_fsync, fd); }
int fdatasync(int fd) { return late(SYS_fdatasync, fd); }
