// Freezes one thread of a process, or makes one task panic. See thread_faults.rs.
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Writes the path of the file that orders a fault of the calling thread.
static const char *order(char *path, const char *fault) {
    char thread[16] = "raft";
    if (gettid() != getpid()) prctl(PR_GET_NAME, thread);
    snprintf(path, PATH_MAX, "%s.%s-%s", getenv("THREAD_FAULTS"), fault, thread);
    return path;
}

// A runtime holds no lock of the application here.
int epoll_wait(int poller, struct epoll_event *events, int room, int timeout_ms) {
    char path[PATH_MAX];
    while (access(order(path, "freeze"), F_OK) == 0) usleep(50000);
    return epoll_pwait(poller, events, room, timeout_ms, NULL);
}

// Rust panics if it cannot read the wall clock.
int clock_gettime(clockid_t clock, struct timespec *time) {
    char path[PATH_MAX];
    if (clock == CLOCK_REALTIME && unlink(order(path, "panic")) == 0) {
        errno = EINVAL;
        return -1;
    }
    return (int)syscall(SYS_clock_gettime, clock, time);
}
