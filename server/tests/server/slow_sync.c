/* Preloaded into a member: fdatasync blocks while the file named by HANG_WHILE exists. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    while (access(getenv("HANG_WHILE"), F_OK) == 0) {
        usleep(10000);
    }
    return (int)syscall(SYS_fdatasync, fd);
}
