// The first process of the lab, of each node and of each pod. Ignoring SIGCHLD makes the kernel reap its orphans.
#include <signal.h>
#include <unistd.h>

static void end(int number) {
    (void)number;
    _exit(0);
}

int main(void) {
    signal(SIGCHLD, SIG_IGN);
    signal(SIGTERM, end);
    for (;;) pause();
}
