/* Preloaded into a member: fdatasync blocks while the file named by HANG_WHILE exists, and is slow while that of DELAY_WHILE does. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
    while (access(getenv("HANG_WHILE"), F_OK) == 0) {
        usleep(10000);
    }
    if (access(getenv("DELAY_WHILE"), F_OK) == 0) {
        usleep(300000);
    }
    return (int)syscall(SYS_fdatasync, fd);
}
